/**
 * Decides which services share a LAN address. The oldest service owns the address, and younger services may use the
 * remaining ports.
 */

import type { PortRange } from '../../../../core/addresses/label-text.ts'
import { compareStrings } from '../../../../core/text/compare-strings.ts'
import type { LanAddressRequest } from '../listing.ts'

/** A service that wants to use a floating IP address, as reported by one node or merged from several. */
export interface LanAddressRequester extends Pick<LanAddressRequest, 'since' | 'ports' | 'behind'> {
  readonly service: string
  /** True if the service has a container, ready or not, on a node whose agent is running. */
  readonly isRunning: boolean
}

export interface LanPortAllocation {
  /** The services that may share the LAN address. The service that owns the address comes first. */
  readonly admitted: readonly LanAddressRequester[]
  /**
   * The services that may not share the LAN address because of a port conflict. Maps each to the older service that
   * uses the port.
   */
  readonly portConflicts: ReadonlyMap<string, LanAddressRequester>
}

/**
 * Decides which services may share a LAN address. If two services want the same port, the service that asked first
 * wins.
 *
 * A service that has just stopped keeps its ports for a while, in case it is restarting. Only a newly created service
 * may take the ports early, because the new service is probably the stopped service under a new name.
 */
export function allocateLanPorts(requests: readonly LanAddressRequester[]): LanPortAllocation {
  const all = mergeRequestsOldestFirst(requests)
  const mayBeRestarting = ({ since, ports }: LanAddressRequester, at: number): boolean => {
    const younger = all.slice(at + 1).filter(({ isRunning }) => isRunning)
    const isReplaced = younger.some(
      (each) => each.behind > since && portsOverlap(ports, each.ports),
    )
    return !isReplaced && younger.some(({ behind }) => behind <= since)
  }
  const admitted: LanAddressRequester[] = []
  const portConflicts = new Map<string, LanAddressRequester>()
  for (const each of all.filter((one, at) => one.isRunning || mayBeRestarting(one, at))) {
    const older = admitted.find(({ ports }) => portsOverlap(ports, each.ports))
    if (older) portConflicts.set(each.service, older)
    else admitted.push(each)
  }
  return { admitted, portConflicts }
}

/**
 * Timestamps a service's request for a floating IP address. Older requests have priority. A new request is dated after
 * all existing ones, even if our clock is slow.
 */
export function computeSeniorityTimestamps(
  service: string,
  requests: readonly LanAddressRequester[],
  nowSeconds: number,
): Pick<LanAddressRequester, 'since' | 'behind'> {
  const all = mergeRequestsOldestFirst(requests)
  const own = all.find((each) => each.service === service)
  const since = own?.since ?? Math.max(nowSeconds, ...all.map((each) => each.since + 1))
  const oldest = all.find(({ isRunning }) => isRunning)
  return { since, behind: Math.min(own?.behind ?? since, oldest?.since ?? since) }
}

/**
 * Decides which of two hosts should hold a floating IP address. `a` and `b` list each host's services. We find the
 * oldest service that runs on only one of the hosts, and that host wins. The result is negative if `a` wins.
 */
export function compareHostsByOldestService(
  { admitted }: LanPortAllocation,
  { a, b }: Record<'a' | 'b', readonly string[]>,
): number {
  const differing = admitted.find(({ service }) => a.includes(service) !== b.includes(service))
  if (!differing) return 0
  return a.includes(differing.service) ? -1 : 1
}

const mergeRequestsOldestFirst = (
  requests: readonly LanAddressRequester[],
): LanAddressRequester[] =>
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
    .sort((a, b) => a.since - b.since || compareStrings(a.service, b.service))

const portsOverlap = (these: readonly PortRange[], those: readonly PortRange[]): boolean =>
  these.some((a) =>
    those.some((b) => a.protocol === b.protocol && a.first <= b.last && b.first <= a.last),
  )
