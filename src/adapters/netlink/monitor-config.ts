/** Encodes the monitor process's configuration, in a format that is easy to parse in C. */

import {
  prefixFromMapKey,
  type SerializedPrefix,
  type SerializedRoutesOfInterest,
  serializedPrefixToMapKey,
} from './relevant-route-filter.ts'
import { addressFamilyNumbers, ipVersionFromAddressFamily } from './rtnetlink.ts'

/** The monitor's complete configuration. Each one that is sent replaces the previous configuration. */
export interface NetlinkMonitorConfig {
  /**
   * The netlink port id of the socket through which the agent writes routes. Changes made through that socket are not
   * reported.
   */
  readonly ownPort: number
  /**
   * Whether to receive route notifications. False during a bulk write whose notifications would overrun the receive
   * buffer.
   */
  readonly readsRoutes: boolean
  readonly scope: SerializedRoutesOfInterest
  /** Prefixes outside `scope` whose route changes must also be reported, in the format of `prefixToMapKey`. */
  readonly watched: readonly string[]
}

/**
 * The sizes of the configuration's header and of each prefix. They must match `config` and `struct prefix` in
 * native/starling-monitor.c.
 */
const headerBytes = 24
const prefixBytes = 20

export function encodeNetlinkMonitorConfig({
  ownPort,
  readsRoutes,
  scope,
  watched,
}: NetlinkMonitorConfig): Buffer {
  const { protocol, table, interest } = scope
  const prefixes = [...interest, ...watched.map(prefixFromMapKey)]
  const bytes = Buffer.alloc(headerBytes + prefixes.length * prefixBytes)
  const numbers = [ownPort, readsRoutes ? 1 : 0, protocol, table, interest.length, watched.length]
  for (const [index, number] of numbers.entries()) bytes.writeUInt32LE(number, 4 * index)
  for (const [index, prefix] of prefixes.entries()) {
    const at = headerBytes + index * prefixBytes
    bytes[at] = addressFamilyNumbers[prefix.family]
    bytes[at + 1] = prefix.length
    bytes.set(prefix.bytes, at + 4)
  }
  return bytes
}

/** Decodes the first configuration in `bytes` and returns it with its length, or undefined if it is incomplete. */
export function decodeNetlinkMonitorConfig(
  bytes: Buffer,
): { config: NetlinkMonitorConfig; length: number } | undefined {
  if (bytes.length < headerBytes) return undefined
  const [ownPort, readsRoutes, protocol, table, interestCount, watchedCount] = [
    0, 4, 8, 12, 16, 20,
  ].map((at) => bytes.readUInt32LE(at)) as [number, number, number, number, number, number]
  const length = headerBytes + (interestCount + watchedCount) * prefixBytes
  if (bytes.length < length) return undefined
  const prefixes = Array.from(
    { length: interestCount + watchedCount },
    (_, index): SerializedPrefix => {
      const at = headerBytes + index * prefixBytes
      const family = ipVersionFromAddressFamily(bytes.readUInt8(at)) ?? 4
      const address = bytes.subarray(at + 4, at + (family === 4 ? 8 : 20))
      return { family, length: bytes.readUInt8(at + 1), bytes: [...address] }
    },
  )
  const scope = { protocol, table, interest: prefixes.slice(0, interestCount) }
  const watched = prefixes.slice(interestCount).map(serializedPrefixToMapKey)
  return { config: { ownPort, readsRoutes: readsRoutes !== 0, scope, watched }, length }
}
