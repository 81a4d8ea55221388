/** Decides which services share a LAN address. The oldest owns it, and younger ones may use its other ports. */

import type { PortRange } from '../../../../core/addresses/label-text.ts'
import { compareTexts } from '../../../../core/text/order.ts'
import type { LanRequest } from '../listing.ts'

/** One service's request for the address, on one node or on all. */
export interface Applicant extends Pick<LanRequest, 'since' | 'ports' | 'behind'> {
  readonly service: string
  /** It has a container, ready or not, and that container's agent runs. */
  readonly isRunning: boolean
}

export interface Sharing {
  /** The owner comes first. */
  readonly admitted: readonly Applicant[]
  /** For each of the other services: an older one that has one of its ports. */
  readonly clashes: ReadonlyMap<string, Applicant>
}

/**
 * A service without containers keeps its place against those that have already waited for it, as during its restart. It
 * gives way to a newcomer, which is probably the same service under another name.
 */
export function sharingOf(requests: readonly Applicant[]): Sharing {
  const all = byAge(requests)
  const isAwaited = ({ since, ports }: Applicant, at: number): boolean => {
    const younger = all.slice(at + 1).filter(({ isRunning }) => isRunning)
    const isReplaced = younger.some((each) => each.behind > since && sharePort(ports, each.ports))
    return !isReplaced && younger.some(({ behind }) => behind <= since)
  }
  const admitted: Applicant[] = []
  const clashes = new Map<string, Applicant>()
  for (const each of all.filter((one, at) => one.isRunning || isAwaited(one, at))) {
    const older = admitted.find(({ ports }) => sharePort(ports, each.ports))
    if (older) clashes.set(each.service, older)
    else admitted.push(each)
  }
  return { admitted, clashes }
}

/** Returns the place in line for a request of this service. A new one comes last, whatever the clocks say. */
export function seniorityOf(
  service: string,
  requests: readonly Applicant[],
  seconds: number,
): Pick<Applicant, 'since' | 'behind'> {
  const all = byAge(requests)
  const own = all.find((each) => each.service === service)
  const since = own?.since ?? Math.max(seconds, ...all.map((each) => each.since + 1))
  const oldest = all.find(({ isRunning }) => isRunning)
  return { since, behind: Math.min(own?.behind ?? since, oldest?.since ?? since) }
}

/** Compares what two hosts would serve. Negative if `a` has the oldest service that only one of them has. */
export function compareServed(
  { admitted }: Sharing,
  { a, b }: Record<'a' | 'b', readonly string[]>,
): number {
  const differing = admitted.find(({ service }) => a.includes(service) !== b.includes(service))
  if (!differing) return 0
  return a.includes(differing.service) ? -1 : 1
}

const byAge = (requests: readonly Applicant[]): Applicant[] =>
  [...Map.groupBy(requests, ({ service }) => service)]
    .map(([service, all]) => {
      const running = all.filter(({ isRunning }) => isRunning)
      return {
        service,
        since: Math.min(...all.map(({ since }) => since)),
        ports: (running.length > 0 ? running : all).flatMap(({ ports }) => ports),
        behind: Math.min(...all.map(({ behind }) => behind)),
        isRunning: running.length > 0,
      }
    })
    .sort((a, b) => a.since - b.since || compareTexts(a.service, b.service))

const sharePort = (these: readonly PortRange[], those: readonly PortRange[]): boolean =>
  these.some((a) =>
    those.some((b) => a.protocol === b.protocol && a.first <= b.last && b.first <= a.last),
  )
