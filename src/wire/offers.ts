/** Encodes and decodes the record fields that tell peers how to reach a host. */

import {
  type NatPlace,
  type NodeId,
  type NodeRecord,
  type PathOffer,
  recordLimits,
  type TunnelOffer,
  type WireguardOffer,
} from '../core/records/record.ts'
import { bounded, bytes, fail, flag, list, natural, type Parsed, row, text } from './shape.ts'

type Offers = Pick<NodeRecord, 'tunnel' | 'paths' | 'nat' | 'wireguard'>

export const packedOffers = ({ tunnel, paths, nat, wireguard }: Offers): object => ({
  ...(tunnel && { tunnel: packedTunnel(tunnel) }),
  ...(paths && { paths: packedPaths(paths) }),
  ...(nat && { nat: packedNat(nat) }),
  ...(wireguard && { wireguard: packedWireguard(wireguard) }),
})

/** Throws on malformed input. */
export const offersFrom = (
  { tunnel, paths, nat, wireguard }: Record<string, unknown>,
  parsed: Parsed,
): Offers => ({
  ...(tunnel !== undefined && { tunnel: tunnelFrom(tunnel) }),
  ...(paths !== undefined && { paths: pathsFrom(paths, parsed) }),
  ...(nat !== undefined && { nat: natFrom(nat, parsed) }),
  ...(wireguard !== undefined && { wireguard: wireguardFrom(wireguard) }),
})

const packedTunnel = ({ port, isAlways, hasGateway }: TunnelOffer) => [port, isAlways, hasGateway]

const packedPaths = ({ probePort, mtu, publicAddresses, alternates }: PathOffer) => [
  probePort,
  mtu,
  ...[publicAddresses, alternates].map((all) => all.map((one) => one.text)),
]

const packedWireguard = (offer: WireguardOffer) => [
  offer.port,
  Buffer.from(offer.publicKey, 'base64'),
  Buffer.from(offer.proof, 'base64'),
  offer.isRequired,
  offer.isRelay,
  offer.isUserspace,
  offer.relays,
]

function tunnelFrom(value: unknown): TunnelOffer {
  // Later versions may append fields.
  const [port, isAlways, hasGateway] = row(value, 16, 'a tunnel')
  return {
    port: bounded(port, 65_535, 'a port'),
    isAlways: flag(isAlways, 'isAlways'),
    hasGateway: flag(hasGateway, 'hasGateway'),
  }
}

function pathsFrom(value: unknown, parsed: Parsed): PathOffer {
  const [probePort, mtu, publicAddresses, alternates] = row(value, 16, 'paths')
  const endpoint = (each: unknown) => parsed.address(each, 'an endpoint')
  return {
    probePort: bounded(probePort, 65_535, 'a port'),
    mtu: natural(mtu, 'an MTU'),
    publicAddresses: list(publicAddresses, recordLimits.nextHops, 'public addresses', endpoint),
    alternates: list(alternates, recordLimits.alternates, 'alternates', endpoint),
  }
}

function packedNat({ outside, site, isSeen, former }: NatPlace): unknown[] {
  return [outside.text, site, ...(former ? [!!isSeen, former] : isSeen ? [true] : [])]
}

function natFrom(value: unknown, parsed: Parsed): NatPlace {
  const [outside, site, isSeen, former] = row(value, 16, 'nat')
  const siteFrom = (one: unknown) => natural(one, 'a site')
  return {
    outside: parsed.address(outside, 'an outside address'),
    site: siteFrom(site),
    ...(isSeen === true && { isSeen }),
    ...(former !== undefined && {
      former: list(former, recordLimits.formerSites, 'sites', siteFrom),
    }),
  }
}

function wireguardFrom(value: unknown): WireguardOffer {
  const [port, publicKey, proof, isRequired, isRelay, isUserspace, relays] = row(
    value,
    16,
    'wireguard',
  )
  return {
    port: bounded(port, 65_535, 'a port'),
    publicKey: base64From(publicKey, 32, 'a WireGuard key'),
    proof: base64From(proof, 96, 'a proof'),
    isRequired: flag(isRequired, 'isRequired'),
    isRelay: flag(isRelay, 'isRelay'),
    isUserspace: flag(isUserspace, 'isUserspace'),
    relays: list(
      relays,
      recordLimits.relays,
      'relays',
      (one) => text(one, 64, 'a relay') as NodeId,
    ),
  }
}

function base64From(value: unknown, length: number, what: string): string {
  const found = bytes(value, length, what)
  return found.length === length
    ? Buffer.from(found).toString('base64')
    : fail(`${what} is too short`)
}
