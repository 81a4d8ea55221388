/**
 * Creates a `SeedDialler` for each host through which this node may join the cluster: configured seeds, hosts found by
 * LAN discovery, and hosts from an inventory.
 */

import { invariant } from '../../core/step/invariant.ts'
import type { DiscoveredHost } from '../../core/vocabulary/event.ts'
import type { TransportEvent } from '../../ports/transport.ts'
import type { DialAllowlist } from './dial-allowlist.ts'
import type { Dialler } from './dialler.ts'
import type { Libp2pOptions } from './options.ts'
import type { PeerLinks } from './peer-links.ts'
import { isOwnListenAddress, SeedDialler, type SeedDiallerDeps } from './seed-dialler.ts'
import { parseSeed, type Seed, SeedResolver } from './seed-resolver.ts'

export interface DiallerFactoryDeps {
  readonly dialler: Dialler
  readonly links: PeerLinks
  readonly networks: DialAllowlist
  readonly deliver: (event: TransportEvent) => void
}

type SeedDiallerFactory = (
  seed: Seed,
  overrides: Pick<SeedDiallerDeps, 'onResolved' | 'mayDial' | 'onSeedIsSelf'> &
    Partial<SeedDiallerDeps>,
) => SeedDialler

/**
 * Returns a function that creates a `SeedDialler`. The function accepts overrides, because configured seeds and
 * discovered hosts need different callbacks.
 */
export function createSeedDiallerFactory(
  options: Libp2pOptions,
  { dialler, links, deliver }: DiallerFactoryDeps,
): SeedDiallerFactory {
  const { clock, listen, port, isDialableMember, publicAddresses = [] } = options
  const resolver = new SeedResolver(options.lookUp)
  return (seed, special) =>
    new SeedDialler(seed, {
      clock,
      resolver,
      dialler,
      // Dial a seed only if it is not connected yet. If the seed is a known cluster member, dial it only when this
      // node has no connections at all. Without that limit, every node would stay connected to the seed.
      needsConnection: (peer) => !links.has(peer) && !(isDialableMember(peer) && links.hasAnyPeer),
      isOwnAddress: (ip, at) =>
        at === port && (publicAddresses.includes(ip) || isOwnListenAddress(ip, listen)),
      report: (report) => deliver({ type: 'problem-reported', report }),
      ...special,
    })
}

export function createSeedDiallers(
  { seeds, defaultPort, memberAt }: Libp2pOptions,
  { networks, deliver }: DiallerFactoryDeps,
  createSeedDialler: SeedDiallerFactory,
): SeedDialler[] {
  const seedDiallers: SeedDialler[] = []
  let isReported = false
  for (const text of new Set(seeds)) {
    const seed = parseSeed(text, defaultPort)
    invariant(seed !== undefined, 'the settings have only valid seeds')
    const seedDialler = createSeedDialler(seed, {
      onResolved: (ip) => networks.allowSeedNetwork(ip),
      mayDial: () => true,
      memberAt,
      onSeedIsSelf() {
        if (isReported || !seedDiallers.every(({ isSelf }) => isSelf)) return
        isReported = true
        deliver({ type: 'seeds-are-self' })
      },
    })
    seedDiallers.push(seedDialler)
  }
  return seedDiallers
}

/**
 * Creates a dialler for a host from LAN discovery or an inventory. Unlike a configured seed, such a host does not get
 * its network added to the dial allowlist.
 */
export function createDiallerForDiscoveredHost(
  { address, port, isListed }: DiscoveredHost,
  { networks, deliver }: DiallerFactoryDeps,
  createSeedDialler: SeedDiallerFactory,
): SeedDialler {
  const [plain = ''] = address.split('%')
  const place = address.includes(':') ? `[${address}]` : address
  const text = isListed ? address : `${place}:${port} (heard on the LAN)`
  const seed = { text, host: address, port, family: undefined, peer: undefined }
  return createSeedDialler(seed, {
    onResolved: () => undefined,
    mayDial: () => networks.allows(plain),
    onSeedIsSelf: () => undefined,
    report: (report) =>
      deliver({
        type: 'problem-reported',
        report: isListed ? report : { ...report, heard: true },
      }),
  })
}
