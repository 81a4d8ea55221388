/** Turns the RIB and the chosen paths into the routes that the kernel should have. */

import { contains, containsAddress, type Prefix } from '../ip/prefix.ts'
import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import type { WantedRoute } from '../kernel/reconcile-route.ts'
import { dockerReservationMetric, type RouteKey } from '../kernel/route.ts'
import { diagnoseOffLinkNextHop } from '../paths/diagnosis.ts'
import type { PathTable } from '../paths/path-table.ts'
import type { OffLinkNextHopDiagnosis } from '../paths/path-view.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { Rib } from './rib.ts'

/**
 * Which changes the agent may make to the kernel's routes.
 * - `held`: it adds routes but removes none, because this node is not in sync with the cluster yet.
 * - `active`: it adds and removes routes.
 * - `purged`: it must remove all of its routes.
 */
export type RouteWritingMode = 'held' | 'active' | 'purged'

/**
 * The metric of the `unreachable` route for a whole pool, which rejects packets to unclaimed addresses. It is so high
 * that every other route to the pool takes precedence.
 */
const unreachablePoolMetric = 0xff00_0000
const reservedMetric = unreachablePoolMetric - 1

/**
 * The default metric of routes outside the pools. Such a prefix is usually a LAN, and this host may be plugged into it
 * at any time. The connected route must then win without the agent's help, and DHCP clients give it a metric of up to
 * about 3,000.
 */
const announcedLanMetric = 4_096

export function routeMetricFor(prefix: Prefix, { metric, pools }: CoreConfig): number {
  const isDefault = metric[4] === 0
  return isDefault && !pools.some((pool) => contains(pool.prefix, prefix))
    ? announcedLanMetric
    : metric[prefix.family]
}

export interface WantedFibDeps {
  readonly rib: Rib
  readonly host: HostInterfaces
  readonly paths: PathTable
}

export class WantedFib {
  mode: RouteWritingMode = 'held'
  /**
   * Parts of the address pools that a feature has reserved, for example for service addresses. They are routed to the
   * bridge, so that the host's own processes can reach them.
   */
  reservedPrefixes: readonly Prefix[] = []
  /**
   * True from startup until `reservedPrefixes` (such as the service address ranges) is first set. While true, the
   * agent keeps the routes that its previous run installed for reserved prefixes.
   */
  isAwaitingReserved = false
  /** The subnets that get a second route, so that Docker avoids them. */
  shownToDocker: readonly Prefix[] = []
  readonly #config: CoreConfig
  readonly #deps: WantedFibDeps

  constructor(config: CoreConfig, deps: WantedFibDeps) {
    this.#config = config
    this.#deps = deps
  }

  keyOf = (prefix: Prefix): RouteKey => ({ prefix, metric: routeMetricFor(prefix, this.#config) })

  /**
   * The keys of the catch-all routes. Each address pool gets an `unreachable` route if `refusesUnclaimed` is set. Each
   * reserved prefix, such as a range of service addresses, gets a route to the bridge.
   */
  get catchAllKeys(): RouteKey[] {
    const { refusesUnclaimed, pools } = this.#config
    return [
      ...(refusesUnclaimed ? pools : []).map(({ prefix }) => ({
        prefix,
        metric: unreachablePoolMetric,
      })),
      ...this.reservedPrefixes.map((prefix) => ({ prefix, metric: reservedMetric })),
      ...this.shownToDocker.map((prefix) => ({ prefix, metric: dockerReservationMetric })),
    ]
  }

  isCatchAll({ prefix, metric }: RouteKey): boolean {
    const isThis = (key: RouteKey) => key.metric === metric && key.prefix.text === prefix.text
    if (metric === reservedMetric && this.isAwaitingReserved) return true
    return metric >= reservedMetric && this.catchAllKeys.some(isThis)
  }

  /**
   * True if the route should exist. We want routes to other nodes' prefixes, temporary routes for testing a path, and
   * catch-all routes for the cluster's address ranges.
   */
  isWanted(key: RouteKey): boolean {
    if (this.isCatchAll(key)) return true
    const { rib, paths } = this.#deps
    const isThere = rib.get(key.prefix) !== undefined || paths.isTestRoute(key.prefix)
    return isThere && this.#hasConfiguredMetric(key)
  }

  routeFor = (key: RouteKey): WantedRoute | undefined => {
    const { rib, paths } = this.#deps
    if (this.mode === 'purged') return undefined
    // It must not take packets that would have followed the default route.
    if (key.metric === dockerReservationMetric && !this.routeFor(this.keyOf(key.prefix)))
      return undefined
    if (this.isCatchAll(key))
      return key.metric === reservedMetric
        ? this.#routeToBridge(key)
        : { ...key, target: { type: 'unreachable' } }
    if (!this.#hasConfiguredMetric(key)) return undefined
    const outcome = rib.get(key.prefix)?.outcome
    if (!outcome || ('hop' in outcome && !outcome.isHostDown)) {
      const target = paths.routeTargetFor(key.prefix)
      return target && { ...key, target }
    }
    if ('refusal' in outcome) return undefined
    return 'onBridge' in outcome
      ? this.#routeToBridge(key)
      : { ...key, target: { type: 'unreachable' } }
  }

  #routeToBridge(key: RouteKey): WantedRoute | undefined {
    const bridge = this.#deps.host.linkNamed(this.#config.bridge)
    return bridge && { ...key, target: { type: 'on-link', ifindex: bridge.ifindex } }
  }

  /**
   * If the prefix's next hop is behind a router and no tunnel reaches it, returns that next hop and why there is no
   * tunnel. Otherwise returns undefined.
   */
  diagnoseOffLink = (prefix: Prefix): OffLinkNextHopDiagnosis | undefined => {
    const { rib, paths } = this.#deps
    const outcome = rib.get(prefix)?.outcome
    const path = paths.forPrefix(prefix)
    if (!path || !outcome || !('hop' in outcome) || path.current?.kind === 'direct')
      return undefined
    const nextHop = outcome.hop.address.text
    // The tunnel's remote endpoint is unusable if it lies inside the prefix that we route through the tunnel:
    // encapsulated packets would loop back into the tunnel. Report this case as `no-address`.
    if (path.current && containsAddress(prefix, path.current.far))
      return { nextHop, lack: 'no-address' }
    const found = diagnoseOffLinkNextHop(path, paths.ownUnderlay)
    return found && { nextHop, ...found }
  }

  /**
   * True if the existing kernel route should be left alone for now, because the path is not chosen yet or the tunnel
   * device is not up yet.
   */
  isAwaitingPath({ prefix }: RouteKey): boolean {
    const { paths } = this.#deps
    const path = paths.forPrefix(prefix)
    if (this.mode === 'purged' || !path) return false
    const lacksDevice = path.current?.kind === 'vxlan' && !paths.tunnelDevice?.up
    return path.isUndecided || (lacksDevice && path.tunnelReason !== 'behind-router')
  }

  /** True if the route has the currently configured metric, rather than one left over from earlier settings. */
  #hasConfiguredMetric({ prefix, metric }: RouteKey): boolean {
    return metric === routeMetricFor(prefix, this.#config)
  }
}
