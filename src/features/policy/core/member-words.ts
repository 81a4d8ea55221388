/** The words by which hosts tell each other, exactly, which project a container is in and what labels may call it. */

import { nameLengthMax, namesMax } from '../../../core/addresses/naming.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import { printable } from '../../../core/text/printable.ts'
import { hashOf } from './object-names.ts'

/** A character that a name in a label cannot have. */
const foreign = /[^\p{L}\p{N}\p{M}_.-]/gu
const foreignRun = new RegExp(`(?:-*${foreign.source})+-*`, 'u')

/** Different for different projects: `@shop`, `@shop/prod` or `@my%20;job`. Undefined without a project. */
export function projectWord({ project, namespace }: Workload): string | undefined {
  if (project === undefined) return undefined
  const word = [project, ...(namespace ? [namespace] : [])]
    .map((part) => part.replace(foreign, (each) => `%${each.codePointAt(0)?.toString(16)};`))
    .join('/')
  if (word.length <= nameLengthMax) return `@${word}`
  return `@${[...word].slice(0, nameLengthMax).join('')}~${hashOf(word).toString(16)}`
}

/** Returns the names by which a label admits the container, apart from that of its project. The first is shown. */
export function nameWords(workload: Workload): string[] {
  const { name = '', aliases = [], project = '', namespace = '', service } = workload
  // A launch of a Nomad job is called like the job, with more after a slash. No container of Compose has a slash.
  const isJob = project !== '' && (name === project || name.startsWith(`${project}/`))
  const inside = [...(service ? [service] : []), ...aliases.slice(0, namesMax)]
  const within = (place: string) => inside.map((each) => `${each}.${place}`)
  const texts = [...(isJob ? within(name) : []), name, ...within(project)]
  const words = texts.map((text) => spelled(`${text.slice(0, 2 * nameLengthMax)}.${namespace}`))
  return [...new Set(words)].filter(isWritable)
}

/** Returns how a label writes the word. Several projects may be written alike. */
export const spellingOf = (word: string): string =>
  word.startsWith('@') ? spelled(partsOf(word).join('.')) : word

/** Describes a project to people. */
export const projectText = (word: string): string =>
  printable(partsOf(word).join(' in the namespace '))

export const isWritable = (name: string): boolean =>
  name.length <= nameLengthMax && name.search(foreign) < 0 && !name.split('.').includes('')

const partsOf = (word: string): string[] =>
  word
    .slice(1)
    .split('/', 2)
    .map((part) =>
      part.replace(/%([0-9a-f]{1,5});/g, (_, hex) =>
        String.fromCodePoint(Number.parseInt(hex, 16)),
      ),
    )

/** Other characters become one hyphen, or are dropped beside a dot and at the ends. */
const spelled = (text: string): string =>
  text
    .slice(0, 3 * nameLengthMax)
    .split('.')
    .map((part) => part.split(foreignRun).filter(Boolean).join('-'))
    .filter(Boolean)
    .join('.')
