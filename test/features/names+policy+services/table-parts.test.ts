/** Tests that comparing only the new parts of a table gives the same changes as comparing all of it. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '../../../simulations/sim/random.ts'
import { scriptToApplyTableDiff } from '../../../src/adapters/firewall/table-script.ts'
import { flattenTableParts, prepareTablesForDiff } from '../../../src/core/kernel/tables/parts.ts'
import type { NftTableContents, NftTableObjects } from '../../../src/core/kernel/tables/table.ts'
import { policyTable } from '../../../src/features/policy/core/table.ts'
import { servicesTable } from '../../../src/features/services/core/table.ts'
import { makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import { TestCluster } from '../../core/agent/harness.ts'
import { testNode } from '../../core/fixtures.ts'
import { fakeBridgeAndPortsEvent } from '../policy/fake-bridge.ts'
import {
  factoriesOfFeaturesUnderTest,
  nftTablesOfFeatures,
  serviceBackendFixture,
} from './state-machines.ts'

/** Returns the commands of a script, one for each element, in any order. */
const commandsIn = (script: string): string[] =>
  script
    .split('\n')
    .flatMap((line) => {
      const [, command, elements] =
        /^(.*(?:element \S+ \S+|elements =)) \{ (.*?) \}/.exec(line) ?? []
      return elements?.split(', ').map((element) => `${command} ${element}`) ?? line
    })
    .sort()

function assertSameChanges(before: NftTableObjects, after: NftTableObjects): void {
  const whole = flattenTableParts(after)
  for (const { name, elements } of whole.sets)
    assert.equal(new Set(elements).size, elements.length, `${name} has no element twice`)
  assert.equal(new Set(whole.chains.map(({ name }) => name)).size, whole.chains.length)
  assert.deepEqual(
    commandsIn(scriptToApplyTableDiff('t', ...prepareTablesForDiff(before, after))),
    commandsIn(scriptToApplyTableDiff('t', flattenTableParts(before), whole)),
  )
}

test('while containers come and go, the changed parts give all changes, and most parts stay', () => {
  const cluster = new TestCluster()
  const random = new Random(1)
  const host = cluster.startHost(testNode(1), {
    stateMachines: factoriesOfFeaturesUnderTest,
    featureTables: nftTablesOfFeatures,
  })
  cluster.advance(5_000)
  const running = new Map<string, string>()
  for (let step = 0; step < 200; step += 1) {
    const [ended] = step > 100 && random.chance(0.6) ? random.sample([...running.keys()], 1) : []
    const id = ended ?? `c${step}`
    const request = makeLeaseRequest(id, {})
    const mac = `02:00:00:00:00:${step.toString(16).padStart(2, '0')}`
    if (running.delete(id))
      host.command({ type: 'release', attachment: request.attachment, address: undefined })
    else {
      running.set(id, mac)
      host.command({
        type: 'allocate',
        request: { ...request, mac, ...serviceBackendFixture(`job${random.below(60)}`) },
      })
    }
    cluster.advance(50)
    const ports = [...running].map(([name, each]) => ({
      name,
      mac: each,
      isVeth: true,
      siblings: [],
    }))
    host.push(fakeBridgeAndPortsEvent({ ports }))
    cluster.advance(50)
  }
  for (const kept of [policyTable, servicesTable]) {
    const all = host.desiredStates(kept).flatMap((state) => state?.contents ?? [])
    assert.ok(all.length >= 200)
    all.reduce((before: NftTableContents, after) => {
      assertSameChanges(before, after)
      if (before.frames && after.frames) assertSameChanges(before.frames, after.frames)
      const fresh = after.parts?.filter((part) => !before.parts?.includes(part)) ?? []
      assert.ok(fresh.length <= 6, `${fresh.length} new parts`)
      return after
    })
  }
})
