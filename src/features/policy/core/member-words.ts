/** The words by which hosts publish exactly which project a container is in and what labels may call it. */

import { nameLengthMax, namesMax } from '../../../core/addresses/naming.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import { fnv1a } from '../../../core/text/fnv1a.ts'
import { printable } from '../../../core/text/printable.ts'

/** A character that a name in a label cannot have. */
const foreign = /[^\p{L}\p{N}\p{M}_.-]/gu
const foreignRun = new RegExp(`(?:-*${foreign.source})+-*`, 'u')

/** Different for different projects: `@shop`, `@shop/prod` or `@my%20;job`. Undefined without a project. */
export function projectWord({ project, namespace }: Workload): string | undefined {
  if (project === undefined) return undefined
  const word = [project, ...(namespace ? [namespace] : [])].map(escaped).join('/')
  if (word.length <= nameLengthMax) return `@${word}`
  return `@${[...word].slice(0, nameLengthMax).join('')}~${fnv1a(word).toString(16)}`
}

/** Returns the names by which a label admits the container, apart from that of its project. */
export function nameWords(workload: Workload): string[] {
  const { name = '', aliases = [], project = '', namespace = '', service } = workload
  // A launch of a Nomad job is called like the job, with more after a slash. No container of Compose has a slash.
  const isJob = project !== '' && (name === project || name.startsWith(`${project}/`))
  const inside = [...(service ? [service] : []), ...aliases.slice(0, namesMax)]
  const within = (place: string) => inside.map((each) => (place ? `${each}.${place}` : each))
  // With a hyphen, as in DNS, the launch needs no exact lines of its own.
  const own = isJob ? project + name.slice(project.length).replaceAll('/', '-') : name
  const texts = [...(isJob ? within(own) : []), own, ...within(project)]
  const full = texts.map((text) => [text, namespace].filter(Boolean).join('.'))
  return [...new Set(full)].filter((text) => text && text.length <= nameLengthMax).map(escaped)
}

/** Returns how a label writes the word. Several words may be written alike. */
export const spellingOf = (word: string): string =>
  isPlain(word) ? word.replace(/^@/, '') : spelled(partsOf(word).join('.'))

/** Nearly all words are, and spelling them would take most of the time in which a list is read. */
const isPlain = (word: string): boolean => !/^@|%/.test(word) || /^@[\w-]{1,200}$/.test(word)

/** True if the name in a label has the word's own characters, and in the same letter case. */
export const isExactly = (word: string, name: string): boolean =>
  word.replace(/^@/, '').replace('/', '.') === name

/** Describes a project to people. */
export const projectText = (word: string): string =>
  printable(partsOf(word).join(' in the namespace '))

export const isWritable = (name: string): boolean =>
  name.length <= nameLengthMax && name.search(foreign) < 0 && !name.split('.').includes('')

const escaped = (text: string): string =>
  text.replace(foreign, (each) => `%${each.codePointAt(0)?.toString(16)};`)

const partsOf = (word: string): string[] =>
  word
    .replace(/^@/, '')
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
