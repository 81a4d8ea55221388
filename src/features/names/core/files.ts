/**
 * The files that the agent writes for the resolver. `self.json` and `docker.json` describe the askers. In all others,
 * a line has addresses, or `-` if there are none to answer with, and then the words under which they are found:
 *
 *     host-ID    - %10.48.4.0/22
 *                10.48.4.2,fd00::2 shop-db-1 db.shop @shop shop_back/db shop_back/shop-db-1
 *     services   10.63.255.7 db.shop
 *                10.63.255.8 mail.shop !idle
 */

import type { NetworkDeclaration } from '../../../core/addresses/declared-networks.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { ServiceDnsEntry } from '../../offers.ts'

export const fileNamePattern = /^(self\.json|docker\.json|services|host-\w{32,})$/

/** The first character of each word that is not a name. */
export const marks = { subnet: '%', project: '@', backend: '=' } as const
/** Marks a service that gives way to containers of its name, other than its own backends. */
export const idleWord = '!idle'

export const formatLine = (addresses: readonly Address[], words: readonly string[]): string =>
  words[0] ? `${addresses.map(({ text }) => text).join() || '-'} ${words.join(' ')}\n` : ''

export function formatServiceLine({ name, addresses, yieldsExcept }: ServiceDnsEntry): string {
  const backends = yieldsExcept?.map(({ text }) => marks.backend + text)
  return formatLine(addresses, backends ? [name, idleWord, ...backends] : [name])
}

export function addressesIn(line: string): readonly string[] {
  const first = line.slice(0, line.indexOf(' '))
  return first.includes(',') ? first.split(',') : first === '-' ? [] : [first]
}

export const projectIn = (line: string): string | undefined => / @(\S*)/.exec(line)?.[1]

export interface Upstream {
  readonly servers: readonly string[]
  readonly isTcpOnly?: boolean
  readonly timeoutMs?: number
}

export interface SelfFile {
  /** Identifies the resolver that the agent has started. Empty if a service manager runs it. */
  readonly resolver: string
  readonly upstream: Upstream
  readonly searchDomains: readonly string[]
  /** By the family. */
  readonly subnetLengths: Readonly<Record<number, number>>
  /** The prefixes that may ask. Machines `outside` get no outside names, or the host would be an open resolver. */
  readonly admitted: Readonly<Record<'host' | 'containers' | 'outside', readonly string[]>>
  /** True for the first seconds after a boot, while the names of other hosts are on their way. */
  readonly isJoining: boolean
  /** True while Docker is about to describe a container, which may ask from any address. */
  readonly isDockerPending: boolean
  /** The names in the files of this host's Compose projects, wherever and whether their services run. */
  readonly projectNames: readonly (readonly [project: string, words: readonly string[]])[]
  readonly containers: readonly LeasedContainer[]
}

export interface LeasedContainer {
  readonly addresses: readonly string[]
  readonly project?: string | undefined
  /** The domain that is searched first: the project as a DNS name. */
  readonly domain?: string | undefined
  /** Only a member has one. */
  readonly declaration?: NetworkDeclaration | undefined
  /** Set for a container of Docker: its names within its project. */
  readonly dockerAliases?: readonly string[] | undefined
  /** Set until Docker has described the container: the queries that must wait for that. */
  readonly holds?: 'all' | 'names' | undefined
}

/** The resolver does not listen on port 53, which stays free for other programs. */
export const dnsListenPort = 7853

/** Tells a resolver the value of `SelfFile.resolver` under which it is wanted. */
export const resolverIdVariable = 'STARLING_RESOLVER_ID'

/** Answered in the class CHAOS, with a `ResolverStatus` as JSON. */
export const statusName = 'status.starling'

export interface ResolverStatus {
  readonly resolver: string
  /** The host's resolvers that do not answer. */
  readonly down: readonly string[]
}
