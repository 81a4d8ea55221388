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
import {
  type AddressParseCache,
  expectBoolean,
  expectBytes,
  expectIntegerAtMost,
  expectList,
  expectNonNegativeInteger,
  expectString,
  expectTuple,
  throwMalformed,
} from './shape.ts'

type Offers = Pick<NodeRecord, 'tunnel' | 'paths' | 'nat' | 'wireguard'>

export const packReachabilityFields = ({ tunnel, paths, nat, wireguard }: Offers): object => ({
  ...(tunnel && { tunnel: packedTunnel(tunnel) }),
  ...(paths && { paths: packedPaths(paths) }),
  ...(nat && { nat: packedNat(nat) }),
  ...(wireguard && { wireguard: packedWireguard(wireguard) }),
})

/** Decodes the fields of a node record that say how to reach the node's host. Throws on malformed input. */
export const decodeReachabilityFields = (
  { tunnel, paths, nat, wireguard }: Record<string, unknown>,
  parsed: AddressParseCache,
): Offers => ({
  ...(tunnel !== undefined && { tunnel: tunnelFrom(tunnel) }),
  ...(paths !== undefined && { paths: pathsFrom(paths, parsed) }),
  ...(nat !== undefined && { nat: natFrom(nat, parsed) }),
  ...(wireguard !== undefined && { wireguard: wireguardFrom(wireguard) }),
})

const packedTunnel = ({ port, isAlways, hasGateway }: AdvertisedTunnelSettings) => [
  port,
  isAlways,
  hasGateway,
]

const packedPaths = ({ probePort, mtu, publicAddresses, alternates }: AdvertisedProbeSettings) => [
  probePort,
  mtu,
  ...[publicAddresses, alternates].map((all) => all.map((one) => one.text)),
]

const packedWireguard = (offer: AdvertisedWireguardSettings) => [
  offer.port,
  Buffer.from(offer.publicKey, 'base64'),
  Buffer.from(offer.proof, 'base64'),
  offer.isRequired,
  offer.isRelay,
  offer.isUserspace,
  offer.relays,
]

function tunnelFrom(value: unknown): AdvertisedTunnelSettings {
  // Allow extra elements in the tuple, because later versions may append fields.
  const [port, isAlways, hasGateway] = expectTuple(value, 16, 'a tunnel')
  return {
    port: expectIntegerAtMost(port, 65_535, 'a port'),
    isAlways: expectBoolean(isAlways, 'isAlways'),
    hasGateway: expectBoolean(hasGateway, 'hasGateway'),
  }
}

function pathsFrom(value: unknown, parsed: AddressParseCache): AdvertisedProbeSettings {
  const [probePort, mtu, publicAddresses, alternates] = expectTuple(value, 16, 'paths')
  const endpoint = (each: unknown) => parsed.address(each, 'an endpoint')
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

function packedNat({ outside, site, isSeen, former }: LocationBehindNat): unknown[] {
  return [outside.text, site, ...(former ? [!!isSeen, former] : isSeen ? [true] : [])]
}

function natFrom(value: unknown, parsed: AddressParseCache): LocationBehindNat {
  const [outside, site, isSeen, former] = expectTuple(value, 16, 'nat')
  const siteFrom = (one: unknown) => expectNonNegativeInteger(one, 'a site')
  return {
    outside: parsed.address(outside, 'an outside address'),
    site: siteFrom(site),
    ...(isSeen === true && { isSeen }),
    ...(former !== undefined && {
      former: expectList(former, recordLimits.formerSites, 'sites', siteFrom),
    }),
  }
}

function wireguardFrom(value: unknown): AdvertisedWireguardSettings {
  const [port, publicKey, proof, isRequired, isRelay, isUserspace, relays] = expectTuple(
    value,
    16,
    'wireguard',
  )
  return {
    port: expectIntegerAtMost(port, 65_535, 'a port'),
    publicKey: base64From(publicKey, 32, 'a WireGuard key'),
    proof: base64From(proof, 96, 'a proof'),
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

function base64From(value: unknown, length: number, what: string): string {
  const found = expectBytes(value, length, what)
  return found.length === length
    ? Buffer.from(found).toString('base64')
    : throwMalformed(`${what} is too short`)
}
