/** Starts to follow the Nodes, and reports this one's network as ready. */

import { servesAll } from '../../core/addresses/readiness.ts'
import type { DaemonContext, Running } from '../../daemon/hooks.ts'
import { startNodeAgent } from './node-agent.ts'

export { fetchSharedSettings as prepare } from './shared-settings.ts'

export const core = { hasInventory: true }

export const start = async ({
  config,
  operator,
  clock,
  deliver,
  tell,
}: DaemonContext): Promise<Running> =>
  startNodeAgent({
    ...{ name: config.name, clock, tell },
    families: config.pools.map(({ prefix }) => prefix.family),
    serves: () => servesAll(operator.view()),
    listed: (hosts) => deliver({ type: 'hosts-listed', hosts }),
  })
