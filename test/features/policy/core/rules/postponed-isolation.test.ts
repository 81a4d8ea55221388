/** Tests how an agent takes over a table that leaves some of its running containers open. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { flattenTableParts } from '../../../../../src/core/kernel/tables/parts.ts'
import type { NftTableContents } from '../../../../../src/core/kernel/tables/table.ts'
import { postponeIsolation } from '../../../../../src/features/policy/core/rules/postponed-isolation.ts'
import { policyTable } from '../../../../../src/features/policy/core/table.ts'
import { fakeBridgeAndPortsEvent } from '../../fake-bridge.ts'
import { findContainerInAppliedPolicy, runContainer, startHost } from '../hosts.ts'

const isolated = 'ingress_isolated4'

const elementsOf = (table: NftTableContents | undefined, set: string): string[] =>
  (table && flattenTableParts(table).sets.find(({ name }) => name === set)?.elements)?.toSorted() ??
  []

function startTwoContainers() {
  const started = startHost()
  const [cluster, host] = started
  const web = runContainer(started, 'web.shop')
  const db = runContainer(started, 'db.shop')
  cluster.advance(1_000)
  const table = host.desiredStates(policyTable).at(-1)?.contents ?? assert.fail('no table')
  return { cluster, host, web, db, table }
}

test('an open container gets its rules in one write, and is isolated by the next', () => {
  const { cluster, host, web, db, table } = startTwoContainers()
  const withWebOpen = postponeIsolation(
    table,
    new Map([
      ['leased4', new Set([web, db])],
      [isolated, new Set([db])],
    ]),
  )
  Object.assign(host.kernel.firewall, { [policyTable.name]: { contents: withWebOpen } })
  const before = host.desiredStates(policyTable).length
  host.restart().push(fakeBridgeAndPortsEvent())
  cluster.advance(5_000)

  const [first, ...later] = host.desiredStates(policyTable).slice(before)
  assert.deepEqual(elementsOf(first?.contents, isolated), [db])
  assert.deepEqual(elementsOf(first?.contents, 'ingress4'), elementsOf(table, 'ingress4'))
  assert.deepEqual(elementsOf(later[0]?.contents, isolated), [web, db].sort())
  assert.ok(findContainerInAppliedPolicy(host, web))
})

test('nothing that may be closed is opened', () => {
  const { web, db, table } = startTwoContainers()
  for (const [reason, sets] of Object.entries({
    'both are isolated': { leased4: [web, db], [isolated]: [`${web} counter`, `${db} counter`] },
    'the table drops unleased addresses': { leased4: [], [isolated]: [] },
    'the set could not be read': { leased4: [web, db] },
  })) {
    const inKernel = new Map(Object.entries(sets).map(([name, all]) => [name, new Set(all)]))
    assert.equal(postponeIsolation(table, inKernel), undefined, reason)
  }
})
