/**
 * Encodes a container's project and names as single words (tokens), such as `@shop` for the project `shop`. Names keep
 * the container runtime's spelling. Each node publishes these tokens to tell other nodes which projects its containers
 * belong to.
 */

import {
  maxDnsNameLength,
  maxDnsNamesPerContainer,
} from '../../../../../core/addresses/dns-names.ts'
import type { Workload } from '../../../../../core/addresses/workload.ts'
import { fnv1a } from '../../../../../core/text/fnv1a.ts'
import { toPrintable } from '../../../../../core/text/printable.ts'

/** Matches any character that is not allowed in a name in a `starling.allow` label. */
const disallowedCharacter = /[^\p{L}\p{N}\p{M}_.-]/gu
const disallowedRunPattern = new RegExp(`(?:-*${disallowedCharacter.source})+-*`, 'u')

/**
 * Encodes a project as a unique word, such as `@shop`, `@shop/prod` or `@my%20;job`. Undefined if there is no project.
 */
export function encodeProjectName({ project, namespace }: Workload): string | undefined {
  if (project === undefined) return undefined
  const word = [project, ...(namespace ? [namespace] : [])].map(escapeName).join('/')
  if (word.length <= maxDnsNameLength) return `@${word}`
  return `@${[...word].slice(0, maxDnsNameLength).join('')}~${fnv1a(word).toString(16)}`
}

/** Encodes a declared network, as in `+shop_back`. */
export const encodeNetworkName = (name: string): string =>
  `+${escapeName(name).replaceAll('%', '+')}`

/**
 * Returns the names by which a `starling.allow` label can refer to the container. The project's name is not included.
 */
export function encodeContainerNames(workload: Workload): string[] {
  const { name = '', aliases = [], project = '', namespace = '', service } = workload
  // Detect a Nomad job's container by its name. For such a container, `project` is the job's id, and `name` is either
  // `JOB_ID` or `JOB_ID/SUFFIX`, where the suffix identifies one launch of the job.
  const isJob = project !== '' && (name === project || name.startsWith(`${project}/`))
  const shortNames = [...(service ? [service] : []), ...aliases.slice(0, maxDnsNamesPerContainer)]
  const qualifiedWith = (place: string) =>
    shortNames.map((each) => (place ? `${each}.${place}` : each))
  // Turn a Nomad child job's name `JOB_ID/SUFFIX` into `JOB_ID-SUFFIX`. The job's DNS name has the hyphen too, so we
  // need to publish only one spelling.
  const own = isJob ? project + name.slice(project.length).replaceAll('/', '-') : name
  const texts = [...(isJob ? qualifiedWith(own) : []), own, ...qualifiedWith(project)]
  const full = texts.map((text) => [text, namespace].filter(Boolean).join('.'))
  return [...new Set(full)]
    .filter((text) => text && text.length <= maxDnsNameLength)
    .map(escapeName)
}

/**
 * Converts an encoded container or project name to its spelling in a `starling.allow` label. This is lossy, because
 * labels allow fewer characters.
 */
export const toAllowlistName = (encodedName: string): string =>
  needsNoUnescaping(encodedName)
    ? encodedName.replace(/^@/, '')
    : replaceDisallowed(decodeNameParts(encodedName).join('.'))

/**
 * True if a published container or project name needs no unescaping. Nearly all names take this fast path. Unescaping
 * every name would dominate the time spent reading the list of containers from a node.
 */
const needsNoUnescaping = (word: string): boolean =>
  !/^@|%/.test(word) || /^@[\w-]{1,200}$/.test(word)

/** True if a published project or container name equals `name` from a `starling.allow` label, including its case. */
export const encodedNameEquals = (encodedName: string, name: string): boolean =>
  encodedName.replace(/^@/, '').replace('/', '.') === name

/** Formats an encoded project name for display. For example, `@shop/prod` becomes "shop in the namespace prod". */
export const decodeProjectNameForDisplay = (encodedProject: string): string =>
  toPrintable(decodeNameParts(encodedProject).join(' in the namespace '))

export const isValidAllowlistName = (name: string): boolean =>
  name.length <= maxDnsNameLength &&
  name.search(disallowedCharacter) < 0 &&
  !name.split('.').includes('')

const escapeName = (text: string): string =>
  text.replace(disallowedCharacter, (each) => `%${each.codePointAt(0)?.toString(16)};`)

const decodeNameParts = (word: string): string[] =>
  word
    .replace(/^@/, '')
    .split('/', 2)
    .map((part) =>
      part.replace(/%([0-9a-f]{1,5});/g, (_, hex) =>
        String.fromCodePoint(Number.parseInt(hex, 16)),
      ),
    )

/**
 * Replaces each run of disallowed characters with a hyphen. A run next to a dot, or at either end, is removed instead.
 */
const replaceDisallowed = (text: string): string =>
  text
    .slice(0, 3 * maxDnsNameLength)
    .split('.')
    .map((part) => part.split(disallowedRunPattern).filter(Boolean).join('-'))
    .filter(Boolean)
    .join('.')
