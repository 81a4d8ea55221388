/** Parses seeds, the peers through which a node joins the cluster, and resolves them to IP addresses. */

import { lookup } from 'node:dns/promises'
import { isIP, isIPv4 } from 'node:net'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import type { NodeId } from '../../core/records/record.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import { parseSeedEndpoint } from '../../wire/seed.ts'

export interface Seed {
  /** The seed as the operator wrote it. Shown in problem reports. */
  readonly text: string
  /** A name or an address. */
  readonly host: string
  readonly port: number
  /** If set, only addresses of this family are used. */
  readonly family: 4 | 6 | undefined
  /** If set, the seed must have this node id. */
  readonly peer: NodeId | undefined
}

export type SeedResolution =
  | { readonly ok: true; readonly addresses: readonly string[] }
  | { readonly ok: false; readonly reason: string }

export type HostnameLookup = (name: string) => Promise<readonly string[]>

/**
 * Limit on the addresses used per seed. A DNS name may resolve to every node of a cluster; the remaining nodes are
 * found through gossip.
 */
const addressesPerSeedMax = 64

export function parseSeed(text: string, defaultPort: number): Seed | undefined {
  const place = parseSeedEndpoint(text)
  // Only a seed written as a multiaddr has a family and a peer id: /dns6/HOST/tcp/PORT/p2p/PEER.
  const [, kind = '', , , , , peer] = text.split('/')
  const family = ([4, 6] as const).find((each) => kind.endsWith(`${each}`))
  return (
    place && {
      text,
      ...place,
      port: place.port ?? defaultPort,
      family,
      peer: peer as NodeId | undefined,
    }
  )
}

/** Resolves one seed at a time. */
export class SeedResolver {
  readonly #lookUp: HostnameLookup
  readonly #lookups = new SerialQueue()

  constructor(lookUp: HostnameLookup = lookUpBySystem) {
    this.#lookUp = lookUp
  }

  /** Resolves the seed to IP addresses. Never rejects: a failure is returned as a result. */
  resolve(seed: Seed): Promise<SeedResolution> {
    if (isIP(seed.host)) return Promise.resolve({ ok: true, addresses: [seed.host] })
    // Run one lookup at a time. If the name server is dead, getaddrinfo blocks a thread of libuv's small pool until it
    // times out. Concurrent lookups could fill the pool and block disk writes.
    return this.#lookups.run(() => this.#resolveName(seed))
  }

  async #resolveName(seed: Seed): Promise<SeedResolution> {
    try {
      const all = new Set(await this.#lookUp(seed.host))
      const matching = [...all].filter((ip) => !seed.family || isIP(ip) === seed.family)
      return matching.length > 0
        ? { ok: true, addresses: matching.slice(0, addressesPerSeedMax) }
        : { ok: false, reason: `${seed.host} has no IPv${seed.family} address` }
    } catch (thrown) {
      return { ok: false, reason: describeLookupFailure(seed.host, thrown) }
    }
  }
}

export function tcpMultiaddr(ip: string, port: number, peer?: NodeId): Multiaddr {
  const [plain, zone] = ip.split('%')
  const network = isIPv4(ip) ? `/ip4/${ip}` : `${zone ? `/ip6zone/${zone}` : ''}/ip6/${plain}`
  return multiaddr(`${network}/tcp/${port}${peer ? `/p2p/${peer}` : ''}`)
}

async function lookUpBySystem(name: string): Promise<string[]> {
  const found = await lookup(name, { all: true })
  return found.map(({ address }) => address)
}

function describeLookupFailure(name: string, thrown: unknown): string {
  const code = errorCodeOf(thrown)
  if (code === 'ENOTFOUND' || code === 'ENODATA') return `the name ${name} does not exist`
  if (code === 'EAI_AGAIN') return `no name server answers for ${name}`
  return `looking up ${name} failed: ${code}`
}

/** Resolves all seeds to addresses, skipping seeds that cannot be resolved. Never rejects. */
export async function resolveSeedAddresses(
  seeds: readonly string[],
  defaultPort: number,
): Promise<readonly Address[]> {
  const resolver = new SeedResolver()
  const addresses: Address[] = []
  for (const text of seeds) {
    const seed = parseSeed(text, defaultPort)
    const resolution = seed && (await resolver.resolve(seed))
    if (!resolution?.ok) continue
    addresses.push(...resolution.addresses.flatMap((text) => parseAddress(text) ?? []))
  }
  return addresses
}
