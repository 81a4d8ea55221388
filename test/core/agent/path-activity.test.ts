/** Tests when an agent asks the kernel which paths carry traffic. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { trafficActivityTable } from '../../../src/core/kernel/tables/activity.ts'
import { makeClaim, makeRecord, makeTombstone, parsePrefixOrThrow, testNode } from '../fixtures.ts'
import { TestCluster } from './harness.ts'

const recordNumber = (number: number) =>
  makeRecord(testNode(number), {
    addresses: [],
    claims: [makeClaim(`172.${16 + number}.0.0/22`)],
    extras: number === 2 ? [parsePrefixOrThrow('192.168.7.0/24')] : [],
  })

function amongFour() {
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(1), {})
  const join = (number: number) => {
    host.receive(testNode(number).signer(recordNumber(number)))
    cluster.advance(20_000)
  }
  for (const number of [2, 3, 4]) join(number)
  return { cluster, host, join }
}

it('the activity table exists only from five nodes on, and covers announced prefixes', () => {
  const { cluster, host, join } = amongFour()
  assert.deepEqual(
    [host.desiredStates(trafficActivityTable), host.effectsOfType('read-activity')],
    [[undefined], []],
  )
  join(5)
  assert.deepEqual(host.desiredStates(trafficActivityTable).at(-1)?.groups, [
    { within: [parsePrefixOrThrow('172.16.0.0/12')], length: 22 },
    { within: [parsePrefixOrThrow('192.168.7.0/24')], length: 24 },
  ])
  host.receive(testNode(5).signer(makeTombstone(recordNumber(5))))
  cluster.advance(60_000)
  assert.equal(host.desiredStates(trafficActivityTable).at(-1), undefined)
  assert.equal(host.effectsOfType('read-activity').length, 5)
})

for (const failure of [
  { error: 'nft is not there', isProgramMissing: true },
  { error: 'nft did not end' },
]) {
  it(`the table is a problem while ${failure.error}`, () => {
    const { cluster, host, join } = amongFour()
    host.firewallResults.activity = failure
    join(5)
    assert.deepEqual(host.problems('firewall-failed'), [
      { code: 'firewall-failed', part: 'paths', ...failure },
    ])
    assert.deepEqual(host.effectsOfType('read-activity'), [])
    host.firewallResults = {}
    cluster.advance(60_000)
    assert.deepEqual(host.problems('firewall-failed'), [])
  })
}

it('sets that cannot be read twice in a row are a problem, until they can or the table goes', () => {
  const { cluster, host, join } = amongFour()
  join(5)
  const problemsAfter = (reads: number, state: 'fail' | 'work') => {
    Object.defineProperty(host.kernel, 'recentTraffic', {
      get: () => (state === 'work' ? { sent: [], heard: [] } : assert.fail('ENOENT')),
    })
    cluster.advance(reads * 4_000)
    return host.problems('firewall-failed').length
  }
  assert.deepEqual(
    [
      problemsAfter(1, 'fail'),
      problemsAfter(1, 'fail'),
      problemsAfter(1, 'work'),
      problemsAfter(2, 'fail'),
    ],
    [0, 1, 0, 1],
  )
  host.receive(testNode(5).signer(makeTombstone(recordNumber(5))))
  assert.equal(problemsAfter(1, 'fail'), 0)
})
