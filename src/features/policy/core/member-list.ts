/**
 * The format of a node's member list, which gives each container's project and names. Each container has one line, with
 * its addresses followed by words:
 *
 *     172.16.8.2,fd00::a =@Shop @shop db.shop
 *
 * A word that starts with `@` is the project, and any other word is a name. Both are spelled as in DNS. If the
 * runtime's exact spelling differs, it is added with a leading `=`, and takes precedence.
 */

import type { Lease } from '../../../core/addresses/lease.ts'
import { isDnsName } from '../../../core/addresses/naming.ts'
import { memoized } from '../../../core/step/memoized.ts'
import { encodeContainerNames, encodeProjectName, toAllowlistName } from './member-tokens.ts'

/**
 * Marks a line of the member list that came from an older agent. Older agents publish only the DNS form of project and
 * container names, not the originals.
 */
export const legacyNameMarker = '~'

export interface ProjectMember {
  /** The container's IP addresses. They are kept as strings, and parsed only when needed. */
  readonly addresses: readonly string[]
  /** False if the project is known only by its DNS name, which several projects may share. */
  readonly isExact: boolean
  /**
   * The container's project and names, spelled exactly as in the container runtime. Falls back to the DNS spelling if
   * the exact one is unknown. In the published list an exact spelling starts with `=`, which is removed here.
   */
  readonly exactNames: readonly string[]
  /** The container's project and names, in the form used in DNS: for example, `@shop` for the project `Shop`. */
  readonly dnsNames: readonly string[]
}

/**
 * Formats one container's lines in the published list of project members. Each line holds addresses, followed by the
 * container's project and names.
 */
export const serializeProjectMember = memoized((leases: readonly Lease[]): string[] => {
  const named = leases.filter(({ naming, workload }) => naming ?? workload?.name)
  return [...Map.groupBy(named, (lease) => encodeProjectAndContainerNames(lease).join(' '))].map(
    ([words, all]) => `${all.map(({ address }) => address.text).join()} ${words}`,
  )
})

export function parseProjectMember(line: string): ProjectMember {
  const [addresses = '', ...all] = line.split(' ')
  const dnsNames = all.filter((word) => !word.startsWith('=') && word !== legacyNameMarker)
  const exact = all.flatMap((word) => (word.startsWith('=') ? word.slice(1) : []))
  const isReplaced = (word: string) =>
    exact.some((each) => isEncodedProjectName(each) === isEncodedProjectName(word))
  return {
    addresses: addresses.split(','),
    isExact: all[0] !== legacyNameMarker,
    exactNames:
      exact.length === 0 ? dnsNames : [...exact, ...dnsNames.filter((word) => !isReplaced(word))],
    dnsNames,
  }
}

export const isEncodedProjectName = (word: string): boolean => word.startsWith('@')

/**
 * Returns the search index key for a project name. If `isExact` is false, the name comes from an older agent, which
 * publishes only DNS-normalized names. Such a name may stand for several projects, so its key is prefixed to keep it
 * apart from exact names.
 */
export const searchKeyForProject = (
  encodedProject: string,
  { isExact }: Pick<ProjectMember, 'isExact'>,
): string => (isExact ? encodedProject : `${legacyNameMarker}${encodedProject}`)

/**
 * Returns the case-insensitive index key of a container or project name, for looking up the names in `starling.allow`
 * labels.
 */
export const searchKeyForName = (encodedName: string): string =>
  toAllowlistName(encodedName).toLowerCase()

/** Returns the index keys of all projects and names on a page (one chunk of a node's member list). */
export function extractSearchKeys(page: string): string[] {
  const keys: string[] = []
  for (const line of page.split('\n')) {
    const [, ...words] = line.split(' ')
    const isExact = words[0] !== legacyNameMarker
    for (const each of words) {
      const word = each.startsWith('=') ? each.slice(1) : each
      if (isEncodedProjectName(word)) keys.push(searchKeyForProject(word, { isExact }))
      keys.push(searchKeyForName(word))
    }
  }
  return keys
}

/** Returns the container's project in its DNS spelling, such as `@shop`. Older agents know only this form. */
export const formatProjectForOlderAgents = ({ naming }: Lease): string | undefined =>
  naming?.project ? `@${naming.project}` : undefined

export const encodeProjectAndContainerNames = memoized((lease: Lease): readonly string[] => [
  ...encodeProjectSpellings(lease),
  ...encodeNameSpellings(lease),
])

function encodeProjectSpellings(lease: Lease): string[] {
  const exact = encodeProjectName(lease.workload ?? {})
  const plain = formatProjectForOlderAgents(lease)
  return [...(exact && exact !== plain ? [`=${exact}`] : []), ...(plain ? [plain] : [])]
}

/**
 * Returns a container's names, encoded for the member list that this node publishes. A manually allocated lease has no
 * runtime metadata (`workload`), so only its DNS names are used.
 */
function encodeNameSpellings({ workload, naming }: Lease): readonly string[] {
  const plain = naming?.names ?? []
  const exact = workload?.name ? encodeContainerNames(workload) : plain
  if (exact.every(isDnsName) && plain.every((name) => exact.includes(name))) return exact
  // The container's names differ from their DNS forms, so list both. The runtime's exact names come first, each
  // prefixed with `=`. A node that reads a `=` entry ignores the DNS names. If there are no exact names, emit a bare
  // `=` for the same effect.
  return [...(exact.length > 0 ? exact : ['']).map((name) => `=${name}`), ...plain]
}
