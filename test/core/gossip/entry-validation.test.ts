/** Tests which entries of other nodes enter the record set. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { validateReceivedEntry } from '../../../src/core/gossip/entry-validation.ts'
import {
  type NodeRecord,
  type RecordOrTombstone,
  type SignedEntry,
  versionNumberLimits,
} from '../../../src/core/records/record.ts'
import {
  makeClaim,
  makePool,
  makeRecord,
  makeTombstone,
  parsePrefixOrThrow,
  testClusterName,
  testNode,
} from '../fixtures.ts'

const node = testNode(1)
const author = testNode(2)
const record = makeRecord(node, { claims: [makeClaim('172.16.4.0/22', { fence: 2 })] })

function judge(
  body: RecordOrTombstone,
  more: { known?: RecordOrTombstone; alive?: boolean; isFull?: boolean } = {},
) {
  const known: SignedEntry | undefined = more.known && node.signer(more.known)
  const admission = validateReceivedEntry(author.signer(body), {
    cluster: testClusterName,
    known,
    hasRoom: () => more.isFull !== true,
    isAlive: () => more.alive === true,
  })
  return admission.admitted ? 'admitted' : `${admission.verdict}: ${admission.why}`
}

const withClaims = (more: Partial<NodeRecord>) => judge(makeRecord(node, more))

describe('a record', () => {
  it('of a node of this cluster is admitted', () => {
    assert.equal(judge(record), 'admitted')
    assert.equal(judge(makeRecord(node)), 'admitted')
  })

  it('of another cluster is rejected', () => {
    assert.equal(judge({ ...record, cluster: 'other' }), 'reject: foreign-cluster')
  })

  it('may claim from its own pool', () => {
    const pools = [makePool('10.0.0.0/8', 20)]
    assert.equal(withClaims({ pools, claims: [makeClaim('10.16.0.0/20')] }), 'admitted')
  })

  it('that claims outside its pools, or a subnet of another size, is rejected', () => {
    for (const text of [
      '10.0.0.0/22',
      '172.16.0.0/23',
      '172.16.0.0/12',
      '0.0.0.0/0',
      'fd00::/22',
    ]) {
      assert.equal(withClaims({ claims: [makeClaim(text)] }), 'reject: claim-outside-pool', text)
    }
  })

  it('has at most one claim of each family', () => {
    const claims = [makeClaim('172.16.0.0/22'), makeClaim('172.16.4.0/22')]
    assert.equal(withClaims({ claims }), 'reject: two-claims-of-a-pool')
    const pools = [makePool('172.16.0.0/12', 22), makePool('fd00::/40', 64)]
    const both = [makeClaim('172.16.0.0/22'), makeClaim('fd00::/64')]
    assert.equal(withClaims({ pools, claims: both }), 'admitted')
  })
})

describe('an entry of an unknown node', () => {
  it('is left out if there is no room, which is no fault', () => {
    const eviction = makeTombstone(record, author.id)
    for (const body of [record, eviction]) {
      assert.equal(judge(body, { isFull: true }), 'ignore: no-room')
      assert.equal(judge(body, { isFull: true, known: record }), 'admitted')
    }
  })
})

describe('an eviction', () => {
  const eviction = makeTombstone(record, author.id)

  it('is admitted whether its victim is known or not', () => {
    assert.equal(judge(eviction, { known: record }), 'admitted')
    assert.equal(judge(eviction), 'admitted')
  })

  it('is ignored if the victim is seen alive, which is no fault', () => {
    assert.equal(judge(eviction, { known: record, alive: true }), 'ignore: evicts-the-living')
  })

  it('that was refuted may still raise fences, whether the victim is alive or not', () => {
    const refuted = { ...record, version: { incarnation: 2, seqno: 1 } }
    assert.equal(judge(eviction, { known: refuted, alive: true }), 'admitted')
  })

  it('of an invalid record is rejected', () => {
    const outside = makeRecord(node, { claims: [makeClaim('10.0.0.0/22')] })
    assert.equal(judge(makeTombstone(outside, author.id)), 'reject: claim-outside-pool')
  })

  it('may raise a fence by any amount, so that nodes that missed earlier ones end up equal', () => {
    const claims = [makeClaim('172.16.4.0/22', { fence: versionNumberLimits.fence })]
    assert.equal(judge(makeTombstone(makeRecord(node, { claims }), author.id)), 'admitted')
  })

  it('raises fences by one for what its victim held, and for nothing else', () => {
    const claims = [
      makeClaim('172.16.4.0/22', { fence: 7 }),
      makeClaim('fd00::/64', { state: 'tentative' }),
    ]
    const { fences, version } = makeTombstone(makeRecord(node, { claims }), author.id)
    assert.deepEqual(fences, [{ prefix: parsePrefixOrThrow('172.16.4.0/22'), fence: 8 }])
    assert.deepEqual(version, record.version)
  })

  it('of another cluster is rejected', () => {
    assert.equal(judge({ ...eviction, cluster: 'other' }), 'reject: foreign-cluster')
  })
})

describe('a leave', () => {
  it('is admitted although its node is still connected', () => {
    assert.equal(judge(makeTombstone(record), { known: record, alive: true }), 'admitted')
  })
})
