/** Follows the agent's advice as printed: a command that names a node must be accepted, and hit that node. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { CommandResult } from '../../../src/core/vocabulary/effect.ts'
import type { AgentCommand } from '../../../src/core/vocabulary/event.ts'
import { messages } from '../../all-features.ts'
import { type NodeFixture, nodesInIdOrder } from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]

function cluster(
  testCluster: TestCluster,
  nodes: readonly NodeFixture[],
  options: TestHostOptions = {},
): TestHost[] {
  return nodes.map((node) => {
    const host = testCluster.startHost(node, { hasSeeds: node.id !== a.id, ...options })
    testCluster.connectAll()
    testCluster.advance(3_000)
    return host
  })
}

function asked(testCluster: TestCluster, host: TestHost, command: AgentCommand): CommandResult {
  const id = host.command(command)
  testCluster.advance(5_000)
  const result = host.replies.get(id)
  assert.ok(result)
  return result
}

const evictedBy = (text: string): string[] => text.match(/(?<=starling evict )[^\s,]+/g) ?? []
const members = (host: TestHost) => host.agent.view().nodes.map(({ record }) => record.origin)
const adviceOf = (host: TestHost, code: 'node-down' | 'reclaim-held'): string[] =>
  host.problems(code).flatMap((note) => evictedBy(messages.get(code)?.describe(note).fix ?? ''))

describe('the advice to evict', () => {
  it('hits the lost node, although its name has gone to another one since', () => {
    const testCluster = new TestCluster()
    const [first, lost] = cluster(testCluster, [a, b]) as [TestHost, TestHost]
    testCluster.cutLink(first, lost)
    testCluster.advance(70_000)
    lost.kill()
    const [node = ''] = adviceOf(first, 'node-down')
    testCluster.connect(first, testCluster.startHost({ ...c, name: b.name }, { hasSeeds: true }))
    testCluster.advance(3_000)
    assert.match(asked(testCluster, first, { type: 'evict', node }).message, /evicted/)
    testCluster.advance(70_000)
    assert.deepEqual(members(first).sort(), [a.id, c.id])
  })

  it('names each node whose subnet is held', () => {
    const testCluster = new TestCluster()
    const namesakes = [a, b, c].map((node) => ({ ...node, name: 'localhost' }))
    const timing = { reclaimMs: 60_000 }
    const [first, ...lost] = cluster(testCluster, namesakes, { timing }) as [
      TestHost,
      TestHost,
      TestHost,
    ]
    for (const host of lost) testCluster.cutLink(first, host)
    testCluster.advance(120_000)
    for (const node of adviceOf(first, 'reclaim-held'))
      asked(testCluster, first, { type: 'evict', node })
    testCluster.advance(70_000)
    assert.deepEqual(members(first), [a.id])
  })

  it("is not misled by a node whose name is another one's id", () => {
    const testCluster = new TestCluster()
    const [first, lost] = cluster(testCluster, [a, b, { ...c, name: b.id }]) as [TestHost, TestHost]
    lost.kill()
    testCluster.advance(70_000)
    assert.ok(asked(testCluster, first, { type: 'evict', node: b.id }).ok)
  })

  it('follows the refusal of a shared name, which tells the nodes apart', () => {
    const testCluster = new TestCluster()
    const [first, lost] = cluster(testCluster, [a, b, { ...d, name: b.name }]) as [
      TestHost,
      TestHost,
    ]
    lost.kill()
    testCluster.advance(70_000)
    const { message } = asked(testCluster, first, { type: 'evict', node: b.name })
    assert.match(message, new RegExp(`${b.id} \\(${b.name}, \\w+-down\\), ${d.id} \\(.*, alive\\)`))
  })
})

describe('the answer to leave', () => {
  it('says that the subnet is free if a peer confirmed it', () => {
    const testCluster = new TestCluster()
    const [, leaver] = cluster(testCluster, [a, b]) as [TestHost, TestHost]
    assert.deepEqual(asked(testCluster, leaver, { type: 'leave' }), {
      ok: true,
      message: 'left the cluster: subnet freed, routes removed; the agent ends',
    })
  })

  for (const peer of ['is cut off', 'does not answer']) {
    it(`says how to free the subnet if the peer ${peer}`, () => {
      const testCluster = new TestCluster()
      const [stayer, leaver] = cluster(testCluster, [a, b]) as [TestHost, TestHost]
      testCluster.cutLink(stayer, leaver)
      testCluster.advance(20_000)
      if (peer === 'does not answer')
        leaver.push({ type: 'peer-connected', peer: c.id, address: c.nextHop.text })
      const result = asked(testCluster, leaver, { type: 'leave' })
      assert.ok(result.ok && result.isUnconfirmed)
      assert.doesNotMatch(result.message, /freed/)
      assert.equal(leaver.exitCode, 0)
      const [node = ''] = evictedBy(result.message)
      assert.ok(asked(testCluster, stayer, { type: 'evict', node }).ok)
      testCluster.advance(70_000)
      assert.deepEqual(members(stayer), [a.id])
    })
  }

  it('misses no confirmation on the only node', () => {
    const testCluster = new TestCluster()
    const [only] = cluster(testCluster, [a]) as [TestHost]
    const result = asked(testCluster, only, { type: 'leave' })
    assert.ok(result.ok && !result.isUnconfirmed)
    assert.match(result.message, /knows no other/)
  })

  it('misses the confirmation on a member that has restarted alone', () => {
    const testCluster = new TestCluster()
    const [stayer, leaver] = cluster(testCluster, [a, b]) as [TestHost, TestHost]
    testCluster.advance(60_000)
    testCluster.cutLink(stayer, leaver)
    leaver.restart()
    testCluster.advance(1_000)
    const result = asked(testCluster, leaver, { type: 'leave' })
    assert.ok(result.ok && result.isUnconfirmed)
  })

  it('does not say that routes are removed if the kernel has not answered', () => {
    const testCluster = new TestCluster()
    const [, leaver] = cluster(testCluster, [a, b]) as [TestHost, TestHost]
    leaver.isKernelStalled = true
    assert.match(asked(testCluster, leaver, { type: 'leave' }).message, /routes may remain/)
  })
})
