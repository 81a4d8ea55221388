/** Creates a seeker for each seed and for each neighbour that discovery or an inventory names. */

import type { Neighbour } from '../../core/event.ts'
import { invariant } from '../../core/step/invariant.ts'
import type { TransportEvent } from '../../ports/transport.ts'
import type { Dialler } from './dial.ts'
import type { DialNetworks } from './dial-networks.ts'
import type { Links } from './links.ts'
import type { Libp2pOptions } from './options.ts'
import { isListening, SeedSeeker, type SeekerHost } from './seed-seeker.ts'
import { parseSeed, type Seed, SeedResolver } from './seeds.ts'

export interface SeekerParts {
  readonly dialler: Dialler
  readonly links: Links
  readonly networks: DialNetworks
  readonly deliver: (event: TransportEvent) => void
}

type SeekerOf = (
  seed: Seed,
  special: Pick<SeekerHost, 'resolved' | 'mayDial' | 'isSelf'> & Partial<SeekerHost>,
) => SeedSeeker

/** `special`: the differences between seeds and neighbours on the LAN. */
export function seekerMaker(
  setting: Libp2pOptions,
  { dialler, links, deliver }: SeekerParts,
): SeekerOf {
  const { clock, listen, port, hasMember, publicAddresses = [] } = setting
  const resolver = new SeedResolver(setting.lookUp)
  return (seed, special) =>
    new SeedSeeker(seed, {
      clock,
      resolver,
      dialler,
      // The watchers of a member dial it. The seed of a large cluster must not be connected to every node.
      needs: (peer) => !links.has(peer) && !(hasMember(peer) && links.any),
      isOwn: (ip, at) => at === port && (publicAddresses.includes(ip) || isListening(ip, listen)),
      report: (report) => deliver({ type: 'problem-reported', report }),
      ...special,
    })
}

export function seedSeekers(
  { seeds, defaultPort, memberAt }: Libp2pOptions,
  { networks, deliver }: SeekerParts,
  seekerOf: SeekerOf,
): SeedSeeker[] {
  const seekers: SeedSeeker[] = []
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

/** A discovered neighbour is treated like a seed, but its network does not become trusted. */
export function neighbourSeeker(
  { address, port, isListed }: Neighbour,
  { networks, deliver }: SeekerParts,
  seekerOf: SeekerOf,
): SeedSeeker {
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
