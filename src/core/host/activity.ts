/** Finds the paths that carry traffic, in a cluster that is too large to test all of them often. */

import type { Address } from '../ip/address.ts'
import { isSubnet } from '../ip/pool.ts'
import { comparePrefixes } from '../ip/prefix.ts'
import type { ResourceOutcome } from '../kernel/resources.ts'
import {
  type Activity,
  type ActivityWatch,
  activitySeconds,
  activityTable,
} from '../kernel/tables/activity.ts'
import type { Path } from '../paths/path.ts'
import type { PathFinder } from '../paths/path-finder.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { Context } from '../step/context.ts'
import type { Timer } from '../step/timer.ts'
import { follower, tableResource } from './firewall.ts'
import type { Resource } from './reconciler.ts'
import type { Router } from './router.ts'

/** Among fewer nodes, the routine tests reach each path soon enough. */
const nodesMin = 5
/** Every packet is seen by at least one read. */
const readMs = (activitySeconds - 1) * 1_000
/** A start has more urgent work than running nft. */
const startMs = 10_000
/** Minimum time between two updates for announced prefixes. Subnets need none. */
const followMs = 30_000

interface ActivityWorld {
  readonly router: Router
  readonly records: RecordMap
  readonly finder: PathFinder
  readonly recheck: Timer
}

export class PathActivity {
  readonly resource: Resource<ActivityWatch | undefined>
  readonly #context: Context
  readonly #world: ActivityWorld
  readonly #timer: Timer
  #error = ''

  constructor(context: Context, world: ActivityWorld) {
    const { router, records, recheck } = world
    const { bridge, pools } = context.config
    const follow = follower<ActivityWatch>(context, recheck, followMs)
    this.#context = context
    this.#world = world
    this.#timer = context.timer('activity', () => {
      context.emit({ type: 'read-activity', families: pools.map(({ prefix }) => prefix.family) })
      this.#timer.dueIn(readMs)
    })
    const resource = tableResource(context, activityTable, () => {
      if (bridge === '' || records.size < nodesMin || router.mode === 'purged') return undefined
      if (context.now >= context.startedAt + startMs)
        return follow({ own: [], revision: router.reachableRevision }, () => this.#watch())
      recheck.dueBy(context.startedAt + startMs)
      return 'undecided'
    })
    this.resource = {
      ...resource,
      applied: (desired, outcome) => this.#applied(desired, outcome),
      // Routes need no nft, so a host without it stays OK and keeps to the routine tests.
      problem: () => undefined,
    }
  }

  read({ sent, heard }: Activity): void {
    const answering = this.#pathsTo(heard)
    for (const path of this.#pathsTo(sent))
      this.#world.finder.prober.carries(path, answering.has(path) ? 'both-ways' : 'one-way')
  }

  #watch(): ActivityWatch {
    const { bridge, pools, port: probePort } = this.#context.config
    const others = this.#world.router.reachable
      .filter((prefix) => !pools.some((pool) => isSubnet(pool, prefix)))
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

  #applied(desired: ActivityWatch | undefined, { error, isProgramMissing }: ResourceOutcome): void {
    if (!desired) return this.#timer.dueAt(Number.POSITIVE_INFINITY)
    const { part } = activityTable
    if (error === '') this.#timer.dueIn(readMs)
    else if (error !== this.#error)
      this.#context.note({
        ...{ code: 'firewall-failed', part, error },
        ...(isProgramMissing && { isProgramMissing }),
      })
    this.#error = error
  }

  #pathsTo(addresses: readonly Address[]): Set<Path> {
    const { announced, paths } = this.#world.router
    return new Set(
      addresses.flatMap((address) =>
        announced.covering(address).flatMap((prefix) => paths.of(prefix) ?? []),
      ),
    )
  }
}
