/** Encodes and decodes the record fields that tell peers how to reach a host. */

import {
  type AdvertisedProbeSettings,
  type AdvertisedTunnelSettings,
  type AdvertisedWireguardSettings,
  type LocationBehindNat,
  type NodeId,
  type NodeRecord,
  recordLimits,
} from '../core/records/record.ts'
import type { AddressParseCache } from './address-parse-cache.ts'
import {
  expectBoolean,
  expectBytes,
  expectIntegerAtMost,
  expectList,
  expectNonNegativeInteger,
  expectString,
  expectTuple,
  throwMalformed,
} from './shape.ts'

type ReachabilityFields = Pick<NodeRecord, 'tunnel' | 'paths' | 'nat' | 'wireguard'>

export const packReachabilityFields = ({
  tunnel,
  paths,
  nat,
  wireguard,
}: ReachabilityFields): object => ({
  ...(tunnel && { tunnel: packTunnelSettings(tunnel) }),
  ...(paths && { paths: packProbeSettings(paths) }),
  ...(nat && { nat: packNatLocation(nat) }),
  ...(wireguard && { wireguard: packWireguardSettings(wireguard) }),
})

/** Decodes the fields of a node record that say how to reach the node's host. Throws on malformed input. */
export const decodeReachabilityFields = (
  { tunnel, paths, nat, wireguard }: Record<string, unknown>,
  parseCache: AddressParseCache,
): ReachabilityFields => ({
  ...(tunnel !== undefined && { tunnel: decodeTunnelSettings(tunnel) }),
  ...(paths !== undefined && { paths: decodeProbeSettings(paths, parseCache) }),
  ...(nat !== undefined && { nat: decodeNatLocation(nat, parseCache) }),
  ...(wireguard !== undefined && { wireguard: decodeWireguardSettings(wireguard) }),
})

const packTunnelSettings = ({ port, isUsedOnLan, hasGateway }: AdvertisedTunnelSettings) => [
  port,
  isUsedOnLan,
  hasGateway,
]

const packProbeSettings = ({
  probePort,
  mtu,
  publicAddresses,
  alternates,
}: AdvertisedProbeSettings) => [
  probePort,
  mtu,
  ...[publicAddresses, alternates].map((all) => all.map((one) => one.text)),
]

const packWireguardSettings = (settings: AdvertisedWireguardSettings) => [
  settings.port,
  Buffer.from(settings.publicKey, 'base64'),
  Buffer.from(settings.proof, 'base64'),
  settings.isRequired,
  settings.isRelay,
  settings.isUserspace,
  settings.relays,
]

function decodeTunnelSettings(value: unknown): AdvertisedTunnelSettings {
  // Allow extra elements in the tuple, because later versions may append fields.
  const [port, isAlways, hasGateway] = expectTuple(value, 16, 'a tunnel')
  return {
    port: expectIntegerAtMost(port, 65_535, 'a port'),
    isUsedOnLan: expectBoolean(isAlways, 'isAlways'),
    hasGateway: expectBoolean(hasGateway, 'hasGateway'),
  }
}

function decodeProbeSettings(
  value: unknown,
  parseCache: AddressParseCache,
): AdvertisedProbeSettings {
  const [probePort, mtu, publicAddresses, alternates] = expectTuple(value, 16, 'paths')
  const endpoint = (each: unknown) => parseCache.address(each, 'an endpoint')
  return {
    probePort: expectIntegerAtMost(probePort, 65_535, 'a port'),
    mtu: expectNonNegativeInteger(mtu, 'an MTU'),
    publicAddresses: expectList(
      publicAddresses,
      recordLimits.nextHops,
      'public addresses',
      endpoint,
    ),
    alternates: expectList(alternates, recordLimits.alternates, 'alternates', endpoint),
  }
}

function packNatLocation({ outside, site, isSeen, former }: LocationBehindNat): unknown[] {
  return [outside.text, site, ...(former ? [!!isSeen, former] : isSeen ? [true] : [])]
}

function decodeNatLocation(value: unknown, parseCache: AddressParseCache): LocationBehindNat {
  const [outside, site, isSeen, former] = expectTuple(value, 16, 'nat')
  const siteFrom = (one: unknown) => expectNonNegativeInteger(one, 'a site')
  return {
    outside: parseCache.address(outside, 'an outside address'),
    site: siteFrom(site),
    ...(isSeen === true && { isSeen }),
    ...(former !== undefined && {
      former: expectList(former, recordLimits.formerSites, 'sites', siteFrom),
    }),
  }
}

function decodeWireguardSettings(value: unknown): AdvertisedWireguardSettings {
  const [port, publicKey, proof, isRequired, isRelay, isUserspace, relays] = expectTuple(
    value,
    16,
    'wireguard',
  )
  return {
    port: expectIntegerAtMost(port, 65_535, 'a port'),
    publicKey: expectBytesAsBase64(publicKey, 32, 'a WireGuard key'),
    proof: expectBytesAsBase64(proof, 96, 'a proof'),
    isRequired: expectBoolean(isRequired, 'isRequired'),
    isRelay: expectBoolean(isRelay, 'isRelay'),
    isUserspace: expectBoolean(isUserspace, 'isUserspace'),
    relays: expectList(
      relays,
      recordLimits.relays,
      'relays',
      (one) => expectString(one, 64, 'a relay') as NodeId,
    ),
  }
}

function expectBytesAsBase64(value: unknown, length: number, what: string): string {
  const found = expectBytes(value, length, what)
  return found.length === length
    ? Buffer.from(found).toString('base64')
    : throwMalformed(`${what} is too short`)
}
