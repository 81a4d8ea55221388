/**
 * Tests real hosts that die, freeze, are cut off, move and return. `npm run failures` runs the same with more hosts.
 */

import { after, before, describe, it } from 'node:test'
import { failureScenarios } from '../../simulations/lab/failure-scenarios.ts'
import { requireRootAndIproute } from '../../simulations/lab/iproute.ts'
import { ScenarioCluster } from '../../simulations/lab/stage.ts'
import { Lab } from '../../simulations/lab/topology.ts'

describe('four hosts with failures', () => {
  const lab = new Lab({ name: 'starling-staged' })
  let cluster: ScenarioCluster | undefined

  before(async () => {
    requireRootAndIproute()
    await lab.up()
    cluster = await ScenarioCluster.create(lab, 4)
  })
  after(() => lab.down())

  for (const { name, guarantee, run } of failureScenarios) {
    it(`${name}: ${guarantee}`, async () => {
      // Each scenario continues with the hosts of the one before.
      const set = cluster
      cluster = undefined
      if (!set) throw new Error('the scenario before this one failed')
      await set.expectNoPacketLoss(() => run(set, 0))
      cluster = set
    })
  }
})
