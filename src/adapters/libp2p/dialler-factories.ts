/**
 * Creates a `SeedDialler` for each host through which this node may join the cluster: configured seeds, hosts found by
 * LAN discovery, and hosts from an inventory.
 */

import type { DiscoveredHost } from '../../core/event.ts'
import { invariant } from '../../core/step/invariant.ts'
import type { TransportEvent } from '../../ports/transport.ts'
import type { Dialler } from './dial.ts'
import type { DialAllowlist } from './dial-networks.ts'
import type { PeerLinks } from './links.ts'
import type { Libp2pOptions } from './options.ts'
import { isOwnListenAddress, SeedDialler, type SeedDiallerDeps } from './seed-dialler.ts'
import { parseSeed, type Seed, SeedResolver } from './seeds.ts'

export interface DiallerFactoryDeps {
  readonly dialler: Dialler
  readonly links: PeerLinks
  readonly networks: DialAllowlist
  readonly deliver: (event: TransportEvent) => void
}

type SeedDiallerFactory = (
  seed: Seed,
  special: Pick<SeedDiallerDeps, 'resolved' | 'mayDial' | 'isSelf'> & Partial<SeedDiallerDeps>,
) => SeedDialler

/**
 * Returns a function that creates a `SeedDialler`. That class dials both configured seeds and discovered hosts, so the
 * caller passes the callbacks that differ between the two in `special`.
 */
export function createSeedDiallerFactory(
  setting: Libp2pOptions,
  { dialler, links, deliver }: DiallerFactoryDeps,
): SeedDiallerFactory {
  const { clock, listen, port, hasMember, publicAddresses = [] } = setting
  const resolver = new SeedResolver(setting.lookUp)
  return (seed, special) =>
    new SeedDialler(seed, {
      clock,
      resolver,
      dialler,
      // Dial a seed only if it is not connected yet. If the seed is a known cluster member, dial it only when this
      // node has no connections at all. Without that limit, every node would stay connected to the seed.
      needs: (peer) => !links.has(peer) && !(hasMember(peer) && links.any),
      isOwn: (ip, at) =>
        at === port && (publicAddresses.includes(ip) || isOwnListenAddress(ip, listen)),
      report: (report) => deliver({ type: 'problem-reported', report }),
      ...special,
    })
}

export function createSeedDiallers(
  { seeds, defaultPort, memberAt }: Libp2pOptions,
  { networks, deliver }: DiallerFactoryDeps,
  seekerOf: SeedDiallerFactory,
): SeedDialler[] {
  const seekers: SeedDialler[] = []
  let isReported = false
  for (const text of new Set(seeds)) {
    const seed = parseSeed(text, defaultPort)
    invariant(seed !== undefined, 'the settings have only valid seeds')
    const seeker = seekerOf(seed, {
      resolved: (ip) => networks.seedAt(ip),
      mayDial: () => true,
      memberAt,
      isSelf() {
        if (isReported || !seekers.every(({ self }) => self)) return
        isReported = true
        deliver({ type: 'seeds-are-self' })
      },
    })
    seekers.push(seeker)
  }
  return seekers
}

/**
 * Creates a dialler for a host from LAN discovery or an inventory. Unlike a configured seed, such a host does not get
 * its network added to the dial allowlist.
 */
export function createDiallerForDiscoveredHost(
  { address, port, isListed }: DiscoveredHost,
  { networks, deliver }: DiallerFactoryDeps,
  seekerOf: SeedDiallerFactory,
): SeedDialler {
  const [plain = ''] = address.split('%')
  const place = address.includes(':') ? `[${address}]` : address
  const text = isListed ? address : `${place}:${port} (heard on the LAN)`
  const seed = { text, host: address, port, family: undefined, peer: undefined }
  return seekerOf(seed, {
    resolved: () => undefined,
    mayDial: () => networks.allows(plain),
    isSelf: () => undefined,
    report: (report) =>
      deliver({
        type: 'problem-reported',
        report: isListed ? report : { ...report, heard: true },
      }),
  })
}
