/** Tests when an agent asks the kernel which paths carry traffic. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { activityTable } from '../../../src/core/kernel/tables/activity.ts'
import { claimOf, nodeOf, prefixOf, recordOf, tombstoneOf } from '../specimens.ts'
import { Table } from './harness.ts'

const recordNumber = (number: number) =>
  recordOf(nodeOf(number), {
    addresses: [],
    claims: [claimOf(`172.${16 + number}.0.0/22`)],
    extras: number === 2 ? [prefixOf('192.168.7.0/24')] : [],
  })

function amongFour() {
  const table = new Table()
  const host = table.running(nodeOf(1), {})
  const join = (number: number) => {
    host.hear(nodeOf(number).seal(recordNumber(number)))
    table.pass(20_000)
  }
  for (const number of [2, 3, 4]) join(number)
  return { table, host, join }
}

it('the activity table exists only from five nodes on, and covers announced prefixes', () => {
  const { table, host, join } = amongFour()
  assert.deepEqual([host.desired(activityTable), host.of('read-activity')], [[undefined], []])
  join(5)
  assert.deepEqual(host.desired(activityTable).at(-1)?.groups, [
    { within: [prefixOf('172.16.0.0/12')], length: 22 },
    { within: [prefixOf('192.168.7.0/24')], length: 24 },
  ])
  host.hear(nodeOf(5).seal(tombstoneOf(recordNumber(5))))
  table.pass(60_000)
  assert.equal(host.desired(activityTable).at(-1), undefined)
  assert.equal(host.of('read-activity').length, 5)
})

it('a host without nft logs that once, and has no problem', () => {
  const { host, join } = amongFour()
  host.firewallAnswers.activity = { error: 'nft is not there', isProgramMissing: true }
  join(5)
  assert.equal(host.notes('firewall-failed').length, 1)
  assert.deepEqual([host.problems('firewall-failed'), host.of('read-activity')], [[], []])
})
