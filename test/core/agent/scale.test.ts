/** Checks that the work for one change does not grow with the cluster. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { NodeId, NodeRecord, SignedEntry } from '../../../src/core/records/record.ts'
import { countExecutedBasicBlocks } from '../../count-basic-blocks.ts'
import {
  makeClaim,
  makePool,
  makeRecord,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const count = 4_095
const pools = [makePool('172.16.0.0/12', 24)]

/** Entries are not signed, because that would cost more than what is measured. Ids look like real ones. */
function entryOf(index: number, seqno: number): SignedEntry {
  const number = (index * 2_654_435_761) >>> 0
  const origin = `12D3KooW${number.toString(36).padStart(44, 'x')}` as NodeId
  const hash = (number ^ (seqno << 8)).toString(16).replace('-', '').padStart(64, '7')
  const body = makeRecord(testNode(1), {
    name: `node ${index}`,
    version: { incarnation: 1, seqno },
    nextHops: [parseAddressOrThrow(`10.0.${1 + (index >> 8)}.${index & 255}`)],
    pools,
    claims: [makeClaim(`172.${16 + (index >> 8)}.${index & 255}.0/24`)],
    draining: seqno % 2 === 0,
  })
  return { body: { ...body, origin }, envelope: new Uint8Array(), hash }
}

describe(`an agent among ${count} others`, () => {
  const cluster = new TestCluster()
  const host: TestHost = cluster.startHost(testNode(9_000), { pools, hasSeeds: true })
  // The invented nodes have no hosts that could be dialled.
  cluster.dialOutcome = () => 'unknown'
  let id = 0
  const receive = (entry: SignedEntry): void => {
    id += 1
    host.agent.step({ type: 'gossip-received', id, from: entry.body.origin, entry }, cluster.now)
  }
  // The remaining free subnet becomes its own. The table steps deadlines and answers of the kernel.
  const stepsByThird = [0, 1, 2].map((third) =>
    countExecutedBasicBlocks(() => {
      for (let at = 0; at < count / 3; at += 1) receive(entryOf((third * count) / 3 + at, 1))
    }),
  )
  const filling = stepsByThird.reduce(
    (sum, steps) => sum + steps,
    countExecutedBasicBlocks(() => {
      host.push({ type: 'seeds-are-self' })
      cluster.settle()
    }),
  )
  cluster.advance(5_000)

  it('has a route to each of them and a subnet of its own', () => {
    assert.equal(host.routes.length, count)
    assert.deepEqual(host.claims, ['172.31.255.0/24'])
  })

  it('learns of the last nodes in about as many steps as of the first', () => {
    assert.ok(Math.max(...stepsByThird) < 1.5 * Math.min(...stepsByThird), `${stepsByThird}`)
  })

  it('shows Docker the lowest subnet in each network that Docker could create', () => {
    const lowest = Array.from({ length: 15 }, (_, at) => `172.${17 + at}.0.0/24`)
    assert.deepEqual(host.subnetsShownToDocker, lowest)
    const entry = entryOf(256, 2)
    host.receive({ ...entry, body: { ...entry.body, claims: [] } as NodeRecord })
    cluster.advance(2_000)
    assert.deepEqual(host.subnetsShownToDocker, lowest.with(0, '172.17.1.0/24'))
    host.receive(entryOf(256, 3))
    cluster.advance(2_000)
    assert.deepEqual(host.subnetsShownToDocker, lowest)
  })

  it('asks the kernel only about a new route and the subnet around it', () => {
    const before = host.effectsOfType('look-up-usage').length
    const entry = entryOf(7, 3)
    const extras = [parsePrefixOrThrow('172.16.7.9/32')]
    host.receive({ ...entry, body: { ...entry.body, extras } as NodeRecord })
    cluster.advance(2_000)
    const questions = host
      .effectsOfType('look-up-usage')
      .slice(before)
      .flatMap((each) => each.questions)
    assert.deepEqual(questions.map(({ key }) => key.prefix.text).sort(), [
      '172.16.7.0/24',
      '172.16.7.9/32',
    ])
  })

  it('answers a resync in one step, and checks every route and next hop in small batches', () => {
    const before = host.effects.length
    const asked = host.command({ type: 'resync' })
    cluster.settle()
    assert.ok(host.replies.get(asked)?.ok)
    cluster.advance(2_000)
    const sizesOf = (type: 'look-up-usage' | 'look-up-next-hops') =>
      host.effects
        .slice(before)
        .flatMap((each) => (each.type === type ? each.questions.length : []))
    for (const sizes of [sizesOf('look-up-usage'), sizesOf('look-up-next-hops')]) {
      assert.ok(sizes.reduce((sum, size) => sum + size) >= count)
      assert.ok(Math.max(...sizes) < 140, `${sizes}`)
    }
  })

  it('judges its routes in batches after a change of the host, and has not converged before the last', () => {
    const held = { ifindex: 2, address: parseAddressOrThrow('10.0.16.254'), length: 16 }
    host.kernel.addAddress(held)
    cluster.settle()
    assert.equal(host.problems('route-refused').length, 0)
    assert.equal(host.agent.view().convergence.kernelEqual, false)
    cluster.advance(40)
    assert.equal(host.problems('route-refused').length, 1)
    host.kernel.removeAddress(held)
    cluster.advance(3_000)
    assert.equal(host.problems('route-refused').length, 0)
    assert.equal(host.agent.view().convergence.kernelEqual, true)
  })

  it('processes a changed record in less than a five-hundredth of the steps for all', (t) => {
    const changes = Array.from({ length: 200 }, (_, index) => entryOf(index * 20, 2))
    const each = countExecutedBasicBlocks(() => changes.forEach(receive)) / changes.length
    t.diagnostic(`${filling} steps for ${count} records, ${each.toFixed(0)} steps for one more`)
    assert.ok(each < filling / 500, `${each} steps for one, ${filling} steps for all`)
  })

  it('that has no subnet searches the full pool once for a burst of news', () => {
    const cluster = new TestCluster()
    const waiting = cluster.startHost(testNode(9_001), { pools, hasSeeds: true })
    waiting.receive(...Array.from({ length: count + 1 }, (_, index) => entryOf(index, 1)))
    waiting.push({ type: 'seeds-are-self' })
    cluster.settle()
    assert.equal(waiting.notes('pool-full').length, 1)
    const each = countExecutedBasicBlocks(() => {
      for (let index = 0; index < 200; index += 1) {
        const entry = entryOf(index * 20, 2)
        const gossip = {
          type: 'gossip-received' as const,
          id: index,
          from: entry.body.origin,
          entry,
        }
        waiting.agent.step(gossip, cluster.now)
      }
    })
    assert.ok(each < filling / 2, `${each} steps for 200, ${filling} steps for all`)
  })

  it('restores a deleted route without looking at the others', () => {
    const [route] = host.kernel.routes.filter(({ owned }) => owned)
    assert.ok(route)
    const writes = host.routeChanges.length
    host.kernel.removeRoute(route)
    cluster.settle()
    assert.equal(host.routeChanges.length, writes + 1)
  })
})

it('leaves a seed to its watchers only among more than 32 nodes', () => {
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(9_000), { pools })
  const address = '/ip4/10.0.1.0/tcp/7871'
  const seed = entryOf(0, 1)
  host.receive({ ...seed, body: { ...seed.body, addresses: [address] } as NodeRecord })
  for (let index = 1; index < 31; index += 1) host.receive(entryOf(index, 1))
  cluster.settle()
  assert.equal(host.agent.transportView.memberAt(address), undefined)
  host.receive(entryOf(31, 1))
  cluster.settle()
  assert.equal(host.agent.transportView.memberAt(address), seed.body.origin)
})
