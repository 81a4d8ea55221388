/** The type of a scenario. */

import type { CoreTiming } from '../../src/core/config.ts'
import type { Pool } from '../../src/core/ip/pool.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import { prefixOf } from '../literal.ts'
import type { Host } from './host.ts'
import type { Swarm } from './swarm.ts'

export interface Scenario {
  readonly name: string
  readonly promise: string
  readonly nodesMin: number
  /** Indexes of the hosts that are everybody's seeds. */
  readonly seeds: (nodes: number) => readonly number[]
  readonly pool: (nodes: number) => Pool
  readonly timing?: Partial<CoreTiming>
  /** Nodes need certificates. */
  readonly isSigned?: boolean
  /** The options of `npm run sim` that select it, if not just its name. */
  readonly chosenBy?: string
  /** `times`: a factor for the length of the story, if it supports one. */
  readonly play: (swarm: Swarm, times: number) => void
}

export const wide = (): Pool => ({ prefix: prefixOf('172.16.0.0/12'), subnetLength: 22 })

export const onlyFirst = (): readonly number[] => [0]

export const ownedBy = (host: Host): KernelRoute[] =>
  host.kernel.routes.filter(({ owned }) => owned)
