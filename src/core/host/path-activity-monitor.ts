/**
 * Detects which paths to other hosts currently carry traffic, so that those paths can be probed more often. A large
 * cluster has too many paths to probe all of them frequently.
 */

import type { Address } from '../ip/address.ts'
import { isSubnetOfPool } from '../ip/pool.ts'
import { comparePrefixes } from '../ip/prefix.ts'
import {
  type RecentTraffic,
  recentTrafficWindowSeconds,
  type TrafficTrackingConfig,
  trafficActivityTable,
} from '../kernel/tables/activity.ts'
import type { PathFinder } from '../paths/path-finder.ts'
import type { PathToPeer } from '../paths/path-to-peer.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { Router } from '../routing/router.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Timer } from '../step/timer.ts'
import { createThrottledCache, nftTableResource } from './firewall-resource.ts'
import type { KernelResource } from './reconciler.ts'

/**
 * Traffic is tracked only in clusters with at least this many nodes. In smaller clusters, routine probing covers the
 * path to each host often enough.
 */
const trackingClusterSizeMin = 5
/**
 * How often to read the nftables sets of addresses with recent traffic. The kernel expires each address after
 * `recentTrafficWindowSeconds`, so the interval is slightly shorter in order not to miss any.
 */
const readIntervalMs = (recentTrafficWindowSeconds - 1) * 1_000
/**
 * Delay before traffic tracking starts, so that setting up its nftables table does not compete with more urgent startup
 * work.
 */
const startDelayMs = 10_000
/** When nodes announce or withdraw prefixes, the nftables table that tracks traffic is updated at most this often. */
const updateThrottleMs = 30_000

interface PathActivityDeps {
  readonly router: Router
  readonly records: RecordMap
  readonly finder: PathFinder
  readonly recheck: Timer
}

export class PathActivityMonitor {
  readonly resource: KernelResource<TrafficTrackingConfig | undefined>
  readonly #context: AgentContext
  readonly #deps: PathActivityDeps
  readonly #timer: Timer
  #failedReads = 0

  constructor(context: AgentContext, deps: PathActivityDeps) {
    const { router, records, recheck } = deps
    const { bridge, pools } = context.config
    const throttledCache = createThrottledCache<TrafficTrackingConfig>(
      context,
      recheck,
      updateThrottleMs,
    )
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('activity', () => {
      context.emit({ type: 'read-activity', families: pools.map(({ prefix }) => prefix.family) })
      this.#timer.dueIn(readIntervalMs)
    })
    const resource = nftTableResource(context, trafficActivityTable, () => {
      if (bridge === '' || records.size < trackingClusterSizeMin || router.mode === 'purged')
        return undefined
      if (context.now >= context.startedAt + startDelayMs)
        return throttledCache({ localState: [], revision: router.reachableRevision }, () =>
          this.#buildTableConfig(),
        )
      recheck.dueBy(context.startedAt + startDelayMs)
      return 'undecided'
    })
    this.resource = {
      ...resource,
      handleOutcome: (desired, { error }) => this.#handleApplied(desired, error),
    }
  }

  handleActivityRead(read: RecentTraffic & { readonly error?: string }): void {
    this.#trackReadFailures(this.#timer.isSet ? read.error : undefined)
    this.handleTraffic(read)
  }

  handleTraffic({ sent, heard }: RecentTraffic): void {
    const answering = this.#pathsTo(heard)
    for (const path of this.#pathsTo(sent))
      this.#deps.finder.prober.handleTraffic(path, answering.has(path) ? 'both-ways' : 'one-way')
  }

  #buildTableConfig(): TrafficTrackingConfig {
    const { bridge, pools, port: probePort } = this.#context.config
    const others = this.#deps.router.reachablePrefixes
      .filter((prefix) => !pools.some((pool) => isSubnetOfPool(pool, prefix)))
      .sort(comparePrefixes)
    const groups = pools.flatMap(({ prefix, subnetLength }) => {
      const ofFamily = others.filter(({ family }) => family === prefix.family)
      const byLength = [...Map.groupBy(ofFamily, ({ length }) => length)]
      return [
        { within: [prefix], length: subnetLength },
        ...byLength.map(([length, within]) => ({ within, length })),
      ]
    })
    return { groups, bridge, probePort }
  }

  #handleApplied(desired: TrafficTrackingConfig | undefined, error: string | undefined): void {
    if (desired && error === undefined) this.#timer.dueIn(readIntervalMs)
    if (desired) return
    this.#timer.dueAt(Number.POSITIVE_INFINITY)
    this.#trackReadFailures(undefined)
  }

  /**
   * Counts consecutive failures to read the nftables table that tracks traffic, and reports a problem after two. One
   * failure is tolerated, because the table may be missing just before the agent restores it.
   */
  #trackReadFailures(error: string | undefined): void {
    this.#failedReads = error === undefined ? 0 : this.#failedReads + 1
    this.#context.reportProblems(
      'activity',
      error !== undefined &&
        this.#failedReads > 1 && {
          code: 'firewall-failed',
          part: trafficActivityTable.part,
          error,
        },
    )
  }

  #pathsTo(addresses: readonly Address[]): Set<PathToPeer> {
    const { announced, paths } = this.#deps.router
    return new Set(
      addresses.flatMap((address) =>
        announced.covering(address).flatMap((prefix) => paths.forPrefix(prefix) ?? []),
      ),
    )
  }
}
