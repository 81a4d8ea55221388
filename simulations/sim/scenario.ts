/** Defines a simulation scenario, and helpers that scenarios share. */

import type { Pool } from '../../src/core/ip/pool.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { CoreTiming } from '../../src/core/vocabulary/config.ts'
import { parsePrefixOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'

export interface Scenario {
  readonly name: string
  readonly guarantee: string
  readonly nodesMin: number
  /** Returns the indexes of the hosts that all hosts use as seeds. */
  readonly seeds: (nodes: number) => readonly number[]
  readonly pool: (nodes: number) => Pool
  readonly timing?: Partial<CoreTiming>
  /** True if nodes need certificates to join. */
  readonly requiresCertificates?: boolean
  /** The `npm run sim` options that select this scenario, if its name is not enough. */
  readonly selectionFlags?: string
  /** Runs the scenario. `times` scales its length, if the scenario supports that. */
  readonly run: (cluster: SimulatedCluster, times: number) => void
}

export const defaultScenarioPool = (): Pool => ({
  prefix: parsePrefixOrThrow('172.16.0.0/12'),
  subnetLength: 22,
})

export const firstHostAsSeed = (): readonly number[] => [0]

export const ownedRoutesOf = (host: SimulatedHost): KernelRoute[] =>
  host.kernel.routes.filter(({ owned }) => owned)
