/**
 * The format in which a node publishes each container's project and names, with one line per container:
 *
 *     172.16.8.2,fd00::a =@Shop @shop db.shop
 *
 * - The line starts with the container's addresses.
 * - `@shop` is its project and `db.shop` is its name, both spelled as in DNS.
 * - `=` marks an original spelling, as in `=@Shop`. It appears only if it differs, and then takes precedence.
 * - `+` marks a network that a Compose file has given the container, as in `+shop_back`.
 */

import {
  declarationOf,
  spanningNetworksOf,
} from '../../../../../core/addresses/declared-networks.ts'
import { isDnsName } from '../../../../../core/addresses/dns-names.ts'
import type { Lease } from '../../../../../core/addresses/lease.ts'
import { memoized } from '../../../../../core/step/memoized.ts'
import {
  encodeContainerNames,
  encodeNetworkName,
  encodeProjectName,
  toAllowlistName,
} from './encoded-names.ts'

export interface ProjectMember {
  /** The container's IP addresses. They are kept as strings, and parsed only when needed. */
  readonly addresses: readonly string[]
  /** The container's project and names, spelled exactly as in the container runtime. */
  readonly exactNames: readonly string[]
  /** The container's names, normalized for DNS. Its project is included with an `@` prefix, such as `@shop`. */
  readonly dnsNames: readonly string[]
  /** The container's declared networks, encoded. */
  readonly networks: readonly string[]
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
  const dnsNames = all.filter((word) => !word.startsWith('=') && !isEncodedNetwork(word))
  const exact = all.flatMap((word) => (word.startsWith('=') ? word.slice(1) : []))
  const isReplaced = (word: string) =>
    exact.some((each) => isEncodedProjectName(each) === isEncodedProjectName(word))
  return {
    addresses: addresses.split(','),
    exactNames:
      exact.length === 0 ? dnsNames : [...exact, ...dnsNames.filter((word) => !isReplaced(word))],
    dnsNames,
    networks: all.filter(isEncodedNetwork),
  }
}

export const isEncodedNetwork = (word: string): boolean => word.startsWith('+')

export const isEncodedProjectName = (word: string): boolean => word.startsWith('@')

/**
 * Returns the case-insensitive index key of a container or project name, for looking up the names in `starling.allow`
 * labels.
 */
export const searchKeyForName = (encodedName: string): string =>
  toAllowlistName(encodedName).toLowerCase()

/** Returns a search key for every project and container name in a chunk of a node's container list. */
export function extractSearchKeys(page: string): string[] {
  const keys: string[] = []
  for (const line of page.split('\n')) {
    const [, ...words] = line.split(' ')
    for (const each of words) {
      const word = each.startsWith('=') ? each.slice(1) : each
      if (isEncodedProjectName(word)) keys.push(word)
      keys.push(isEncodedNetwork(word) ? word : searchKeyForName(word))
    }
  }
  return keys
}

export const encodeProjectAndContainerNames = memoized((lease: Lease): readonly string[] => [
  ...encodeProjectSpellings(lease),
  ...encodeNameSpellings(lease),
  ...encodeNetworks(lease),
])

function encodeNetworks({ workload }: Lease): string[] {
  const declaration = workload && declarationOf(workload)
  return declaration
    ? spanningNetworksOf(declaration).map(({ name }) => encodeNetworkName(name))
    : []
}

function encodeProjectSpellings(lease: Lease): string[] {
  const exact = encodeProjectName(lease.workload ?? {})
  const plain = lease.naming?.project && `@${lease.naming.project}`
  return [...(exact && exact !== plain ? [`=${exact}`] : []), ...(plain ? [plain] : [])]
}

/**
 * Returns a container's names, encoded for publishing. A manually allocated lease has no names from a container
 * runtime, so its DNS names are used.
 */
function encodeNameSpellings({ attachment, name, workload, naming }: Lease): readonly string[] {
  const plain = naming?.names ?? []
  // Docker 29 tells the driver a container's name before it describes the container.
  const isNamedByDriver = attachment.door === 'docker' && plain.length === 1
  const known = workload ?? (isNamedByDriver ? { name } : {})
  const exact = known.name ? encodeContainerNames(known) : plain
  if (exact.every(isDnsName) && plain.every((name) => exact.includes(name))) return exact
  // List the exact spellings, each marked with `=`, followed by the DNS spellings. If `exact` is empty, write a lone
  // `=`, because a parser that sees no `=` treats the DNS spellings as exact.
  return [...(exact.length > 0 ? exact : ['']).map((name) => `=${name}`), ...plain]
}
