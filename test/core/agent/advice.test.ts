/** Follows the agent's advice as printed: a command that names a node must be accepted, and hit that node. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { CommandResult } from '../../../src/core/effect.ts'
import type { Command } from '../../../src/core/event.ts'
import { messages } from '../../product.ts'
import { nodesInOrder, type Specimen } from '../specimens.ts'
import { type Host, type HostOptions, Table } from './harness.ts'

const [a, b, c, d] = nodesInOrder(4) as [Specimen, Specimen, Specimen, Specimen]

function cluster(table: Table, nodes: readonly Specimen[], options: HostOptions = {}): Host[] {
  return nodes.map((node) => {
    const host = table.running(node, { seeded: node.id !== a.id, ...options })
    table.connectAll()
    table.pass(3_000)
    return host
  })
}

function asked(table: Table, host: Host, command: Command): CommandResult {
  const id = host.command(command)
  table.pass(5_000)
  const result = host.replies.get(id)
  assert.ok(result)
  return result
}

const evictedBy = (text: string): string[] => text.match(/(?<=starling evict )[^\s,]+/g) ?? []
const members = (host: Host) => host.agent.view().nodes.map(({ record }) => record.origin)
const adviceOf = (host: Host, code: 'node-down' | 'reclaim-held'): string[] =>
  host.problems(code).flatMap((note) => evictedBy(messages.get(code)?.describe(note).fix ?? ''))

describe('the advice to evict', () => {
  it('hits the lost node, although its name has gone to another one since', () => {
    const table = new Table()
    const [first, lost] = cluster(table, [a, b]) as [Host, Host]
    table.cut(first, lost)
    table.pass(70_000)
    lost.end()
    const [node = ''] = adviceOf(first, 'node-down')
    table.connect(first, table.running({ ...c, name: b.name }, { seeded: true }))
    table.pass(3_000)
    assert.match(asked(table, first, { type: 'evict', node }).message, /evicted/)
    table.pass(70_000)
    assert.deepEqual(members(first).sort(), [a.id, c.id])
  })

  it('names each node whose subnet is held', () => {
    const table = new Table()
    const namesakes = [a, b, c].map((node) => ({ ...node, name: 'localhost' }))
    const timing = { reclaimMs: 60_000 }
    const [first, ...lost] = cluster(table, namesakes, { timing }) as [Host, Host, Host]
    for (const host of lost) table.cut(first, host)
    table.pass(120_000)
    for (const node of adviceOf(first, 'reclaim-held')) asked(table, first, { type: 'evict', node })
    table.pass(70_000)
    assert.deepEqual(members(first), [a.id])
  })

  it("is not misled by a node whose name is another one's id", () => {
    const table = new Table()
    const [first, lost] = cluster(table, [a, b, { ...c, name: b.id }]) as [Host, Host]
    lost.end()
    table.pass(70_000)
    assert.ok(asked(table, first, { type: 'evict', node: b.id }).ok)
  })

  it('follows the refusal of a shared name, which tells the nodes apart', () => {
    const table = new Table()
    const [first, lost] = cluster(table, [a, b, { ...d, name: b.name }]) as [Host, Host]
    lost.end()
    table.pass(70_000)
    const { message } = asked(table, first, { type: 'evict', node: b.name })
    assert.match(message, new RegExp(`${b.id} \\(${b.name}, \\w+-down\\), ${d.id} \\(.*, alive\\)`))
  })
})

describe('the answer to leave', () => {
  it('says that the subnet is free if a peer confirmed it', () => {
    const table = new Table()
    const [, leaver] = cluster(table, [a, b]) as [Host, Host]
    assert.deepEqual(asked(table, leaver, { type: 'leave' }), {
      ok: true,
      message: 'left the cluster: subnet freed, routes removed; the agent ends',
    })
  })

  for (const peer of ['is cut off', 'does not answer']) {
    it(`says how to free the subnet if the peer ${peer}`, () => {
      const table = new Table()
      const [stayer, leaver] = cluster(table, [a, b]) as [Host, Host]
      table.cut(stayer, leaver)
      table.pass(20_000)
      if (peer === 'does not answer')
        leaver.push({ type: 'peer-connected', peer: c.id, address: c.nextHop.text })
      const result = asked(table, leaver, { type: 'leave' })
      assert.ok(result.ok && result.isUnconfirmed)
      assert.doesNotMatch(result.message, /freed/)
      assert.equal(leaver.exitCode, 0)
      const [node = ''] = evictedBy(result.message)
      assert.ok(asked(table, stayer, { type: 'evict', node }).ok)
      table.pass(70_000)
      assert.deepEqual(members(stayer), [a.id])
    })
  }

  it('misses no confirmation on the only node', () => {
    const table = new Table()
    const [only] = cluster(table, [a]) as [Host]
    const result = asked(table, only, { type: 'leave' })
    assert.ok(result.ok && !result.isUnconfirmed)
    assert.match(result.message, /knows no other/)
  })

  it('misses the confirmation on a member that has restarted alone', () => {
    const table = new Table()
    const [stayer, leaver] = cluster(table, [a, b]) as [Host, Host]
    table.pass(60_000)
    table.cut(stayer, leaver)
    leaver.restart()
    table.pass(1_000)
    const result = asked(table, leaver, { type: 'leave' })
    assert.ok(result.ok && result.isUnconfirmed)
  })

  it('does not say that routes are removed if the kernel has not answered', () => {
    const table = new Table()
    const [, leaver] = cluster(table, [a, b]) as [Host, Host]
    leaver.kernelIsSlow = true
    assert.match(asked(table, leaver, { type: 'leave' }).message, /routes may remain/)
  })
})
