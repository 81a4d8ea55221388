/** Tests several cluster keys at once: which key a node offers, and which ones it accepts. */

import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { clusterKeyFromHex } from '../../../src/wire/cluster-key.ts'
import { keyPairsInIdOrder, startTestNode, type TestNode } from './test-nodes.ts'

const [before, after, foreign] = [1, 2, 3].map((byte) => new Uint8Array(32).fill(byte)) as [
  Uint8Array,
  Uint8Array,
  Uint8Array,
]
// The node with the lower id dials.
const [low, high] = keyPairsInIdOrder(2) as [
  ReturnType<typeof keyPairsInIdOrder>[0],
  ReturnType<typeof keyPairsInIdOrder>[0],
]

async function pair(
  t: TestContext,
  dialler: readonly Uint8Array[],
  listener: readonly Uint8Array[],
): Promise<[TestNode, TestNode]> {
  const b = await startTestNode(t, high, { clusterKeys: () => listener })
  const a = await startTestNode(t, low, {
    clusterKeys: () => dialler,
    seeds: [`127.0.0.1:${b.port}`],
  })
  return [a, b]
}

describe('two nodes', () => {
  for (const [name, dialler, listener] of [
    ['one that accepts the new key dials one that knows the old alone', [before, after], [before]],
    ['one that knows the old key alone dials one that accepts the new', [before], [before, after]],
    ['one that offers the new key dials one that accepts it', [after, before], [before, after]],
    ['one that offers the old key dials one that accepts it', [before, after], [after, before]],
    ['one that accepts the old key dials one that knows the new alone', [after, before], [after]],
    ['one that knows the new key alone dials one that accepts the old', [after], [after, before]],
    ['one that offers the new key dials one that knows the old alone', [after, before], [before]],
    ['one that offers the old key dials one that knows the new alone', [before, after], [after]],
    ['one with a third key', [foreign, after, before], [before]],
  ] as const) {
    it(`connect: ${name}`, async (t) => {
      const [a, b] = await pair(t, dialler, listener)
      await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
    })
  }

  it('do not connect if the one that dials refuses the key that the other has', async (t) => {
    const b = await startTestNode(t, high, { clusterKeys: () => [before] })
    const oldId = clusterKeyFromHex(Buffer.from(before).toString('hex')).id
    const a = await startTestNode(t, low, {
      clusterKeys: () => [after, before],
      admitsKey: (_peer, keyId) => keyId !== oldId,
      seeds: [`127.0.0.1:${b.port}`],
    })
    assert.match(JSON.stringify(await a.waitForEvent('problem-reported')), /is locked out/)
    assert.deepEqual(a.eventsOfType('peer-connected'), [])
  })

  it('do not connect without a common key, and the one that dials says so', async (t) => {
    const [a, b] = await pair(t, [before], [after, foreign])
    const { report } = await a.waitForEvent('problem-reported')
    assert.equal(report.code, 'handshake-failed')
    assert.deepEqual([...a.eventsOfType('peer-connected'), ...b.eventsOfType('peer-connected')], [])
  })
})
