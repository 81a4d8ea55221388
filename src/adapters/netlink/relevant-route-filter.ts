/** Filters route messages by their raw bytes, so that irrelevant ones cost little. */

import type { Prefix } from '../../core/ip/prefix.ts'
import type { RoutesOfInterest } from '../../ports/kernel.ts'
import type { DecodedRouteMessage } from './route-message.ts'

/** A prefix as plain data, which can be sent to the monitor process. */
export interface SerializedPrefix {
  readonly family: 4 | 6
  readonly length: number
  /** The prefix's network address. It always has 4 bytes for IPv4 and 16 for IPv6, whatever the prefix length. */
  readonly bytes: readonly number[]
}

export interface SerializedRoutesOfInterest {
  readonly table: number
  readonly protocol: number
  readonly interest: readonly SerializedPrefix[]
}

export const serializeRoutesOfInterest = ({
  table,
  protocol,
  interest,
}: RoutesOfInterest): SerializedRoutesOfInterest => ({
  table,
  protocol,
  interest: interest.map(serializePrefix),
})

/**
 * The maximum number of prefixes that the agent watches for route changes, in addition to its configured scope. At the
 * limit, the oldest prefix stops being watched. If a route to that prefix is later removed, the agent does not notice
 * until it next rereads all routes.
 */
const maxWatchedPrefixes = 4_096

export class RelevantRouteFilter {
  readonly #scope: SerializedRoutesOfInterest
  /**
   * The routing tables that `ip rule` entries refer to. Until we have read the rules, this is undefined and we watch
   * all tables.
   */
  #tables: ReadonlySet<number> | undefined
  /**
   * Prefixes outside `#scope` whose routes are reported anyway. A prefix is added when another program's route
   * prevents us from writing ours.
   */
  readonly #watchedPrefixKeys = new Set<string>()

  constructor(scope: SerializedRoutesOfInterest) {
    this.#scope = scope
  }

  set tables(tables: ReadonlySet<number>) {
    this.#tables = tables
  }

  isRelevant(facts: DecodedRouteMessage): boolean {
    if (this.isOwned(facts)) return true
    const isTableInScope =
      facts.table === this.#scope.table || (this.#tables?.has(facts.table) ?? true)
    if (!isTableInScope) return false
    const { data } = facts.message
    const { family, length, destinationOffset } = facts
    for (const prefix of this.#scope.interest) {
      if (
        prefix.family === family &&
        containsEncodedPrefix(prefix, data, destinationOffset, length)
      )
        return true
    }
    return this.#watchedPrefixKeys.size > 0 && this.#watchedPrefixKeys.has(routeToMapKey(facts))
  }

  isOwned(facts: DecodedRouteMessage): boolean {
    return facts.protocol === this.#scope.protocol && facts.table === this.#scope.table
  }

  /** Returns the id of the route's routing table. Returns undefined for the agent's own table. */
  foreignTableId({ table }: DecodedRouteMessage): number | undefined {
    return table === this.#scope.table ? undefined : table
  }

  /**
   * Makes the filter accept routes to the prefix `key`, even outside the configured scope. Returns false if the prefix
   * was already being watched.
   */
  watch(key: string): boolean {
    if (this.#watchedPrefixKeys.has(key)) return false
    const [oldest] = this.#watchedPrefixKeys
    if (this.#watchedPrefixKeys.size >= maxWatchedPrefixes && oldest !== undefined)
      this.#watchedPrefixKeys.delete(oldest)
    this.#watchedPrefixKeys.add(key)
    return true
  }

  get watchedPrefixKeys(): readonly string[] {
    return [...this.#watchedPrefixKeys]
  }
}

export function prefixToMapKey(prefix: Prefix): string {
  return formatMapKey(Buffer.from(networkAddressBytes(prefix)), prefix.length)
}

export function prefixFromMapKey(key: string): SerializedPrefix {
  const [address = '', length] = key.split('/')
  const bytes = Buffer.from(address, 'hex')
  return { family: bytes.length === 4 ? 4 : 6, length: Number(length), bytes: [...bytes] }
}

export const serializedPrefixToMapKey = ({ bytes, length }: SerializedPrefix): string =>
  formatMapKey(Buffer.from(bytes), length)

function routeToMapKey({
  message,
  family,
  length,
  destinationOffset,
}: DecodedRouteMessage): string {
  const bytes = family === 4 ? 4 : 16
  const address = destinationOffset === 0 ? Buffer.alloc(bytes) : message.data
  return formatMapKey(address.subarray(destinationOffset, destinationOffset + bytes), length)
}

const formatMapKey = (address: Buffer, length: number): string =>
  `${address.toString('hex')}/${length}`

/** Whether the prefix at offset `offset` of `data` lies inside `outer` or equals it. */
function containsEncodedPrefix(
  outer: SerializedPrefix,
  data: Buffer,
  offset: number,
  length: number,
): boolean {
  if (length < outer.length) return false
  if (offset === 0) return outer.length === 0
  const wholeBytes = outer.length >> 3
  for (let index = 0; index < wholeBytes; index += 1) {
    if (data[offset + index] !== outer.bytes[index]) return false
  }
  const remainingBits = outer.length & 7
  if (remainingBits === 0) return true
  const difference = (data[offset + wholeBytes] ?? 0) ^ (outer.bytes[wholeBytes] ?? 0)
  return difference >> (8 - remainingBits) === 0
}

const serializePrefix = (prefix: Prefix): SerializedPrefix => ({
  family: prefix.family,
  length: prefix.length,
  bytes: networkAddressBytes(prefix),
})

function networkAddressBytes({ family, first }: Prefix): number[] {
  const bytes: number[] = []
  for (let shift = family === 4 ? 24n : 120n; shift >= 0n; shift -= 8n) {
    bytes.push(Number((first >> shift) & 0xffn))
  }
  return bytes
}
