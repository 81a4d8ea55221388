/** Tests which nodes a node dials, and what it reports about those that do not answer. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  type PeerProbeResult,
  RingFailureDetector,
} from '../../../src/core/liveness/ring-failure-detector.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import { nodesInIdOrder } from '../fixtures.ts'

const [self, a, b, c] = nodesInIdOrder(4).map(({ id }) => id) as [NodeId, NodeId, NodeId, NodeId]

/** A node among three others, all connected at first, and any number of unconnected ones. */
class Surroundings {
  readonly incarnations = new Map<NodeId, number>([a, b, c].map((node) => [node, 1]))
  readonly connected = new Set<NodeId>([a, b, c])
  readonly overdue = new Set<NodeId>()
  readonly missedBy = new Map<NodeId, number>()
  readonly ending: NodeId[] = []
  own = 1
  isLost = true
  readonly strangers = new Set<NodeId>()
  isDialable = true
  now = 1_000
  readonly members: NodeId[] = [self, a, b, c]
  readonly failureDetector = new RingFailureDetector(
    {
      self,
      sites: {
        rings: [this.members],
        isBehindNat: () => false,
        canDial: () => true,
        canConnect: () => true,
      },
      isResponsive: (node) => this.connected.has(node) && !this.overdue.has(node),
      hasLostContact: (node) => this.isLost && !this.strangers.has(node),
      hasNextHop: () => true,
      isDialable: () => this.isDialable,
      hasMissedHeartbeat: (node) => this.overdue.has(node),
      nodesPendingEviction: () => this.ending,
      countOtherReporters: (node) => this.missedBy.get(node) ?? 0,
      incarnationOf: (node) => this.incarnations.get(node),
      onUnreachableFromHere: () => undefined,
      incarnation: () => this.own,
    },
    () => 0.5,
  )

  constructor({ isDeaf = false, strangers = 0 } = {}) {
    for (const { id } of nodesInIdOrder(400)
      .filter((node) => node.id > c)
      .slice(0, strangers)) {
      this.strangers.add(id)
      this.members.push(id)
      this.incarnations.set(id, 1)
    }
    if (!isDeaf) this.failureDetector.recordMessageReceived()
    this.failureDetector.updateMonitoredNodes(this.now)
  }

  /** Returns the nodes dialled within `ms`. Every dial has the same answer. */
  pass(ms: number, answer: PeerProbeResult['type']): NodeId[] {
    const dialled: NodeId[] = []
    const end = this.now + ms
    for (;;) {
      this.failureDetector.updateMonitoredNodes(this.now)
      for (const node of this.failureDetector.takeNodesToProbe(this.now)) {
        dialled.push(node)
        this.failureDetector.handleProbeResult(node, { type: answer }, this.now)
      }
      const next = this.failureDetector.nextDeadline()
      if (next > end) break
      this.now = Math.max(this.now, next)
    }
    this.now = end
    return dialled
  }

  get observed(): string[] {
    return this.failureDetector.ownFailureReports.map(
      ({ node, state }) => `${node === a ? 'a' : node} ${state}`,
    )
  }
}

describe('a watching node', () => {
  it('dials nobody whom it hears', () => {
    assert.deepEqual(new Surroundings().pass(60_000, 'silent'), [])
  })

  it('reports a host as gone at the first silent dial if its connection fell silent', () => {
    const around = new Surroundings()
    around.overdue.add(a)
    assert.deepEqual(around.pass(0, 'silent'), [a])
    assert.deepEqual(around.observed, ['a host-down'])
  })

  it('dials twice if the connection was closed', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    around.pass(0, 'silent')
    assert.deepEqual(around.observed, [])
    around.pass(100, 'silent')
    assert.deepEqual(around.observed, ['a host-down'])
  })

  it('reports a lost node without usable addresses as gone, and no other', () => {
    const observedBy = (more: Partial<Surroundings>) => {
      const around = Object.assign(new Surroundings(), more)
      around.connected.delete(a)
      around.pass(60_000, 'unknown')
      return around.observed
    }
    assert.deepEqual(observedBy({ isDialable: false }), ['a host-down'])
    assert.deepEqual(observedBy({ isDialable: false, isLost: false }), [])
    assert.deepEqual(observedBy({}), [])
  })

  it('asks the nearest present neighbour on each side, and those before it', () => {
    const around = new Surroundings()
    assert.deepEqual([...around.failureDetector.heartbeatNeighbours].sort(), [a, c])
    around.overdue.add(a)
    around.failureDetector.updateMonitoredNodes(around.now)
    assert.deepEqual([...around.failureDetector.heartbeatNeighbours].sort(), [a, b, c])
  })

  it('gives an agent a second to return before it reports it as down', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    around.pass(900, 'refused')
    assert.deepEqual(around.observed, [])
    around.pass(200, 'refused')
    assert.deepEqual(around.observed, ['a agent-down'])
  })

  it('waits a minute for an agent that hangs, while others keep refuting reports', () => {
    const observedAfter = (
      seconds: number,
      answer: PeerProbeResult['type'],
      refutedEvery: number,
    ) => {
      const around = new Surroundings()
      around.failureDetector.recordRefutation(around.now)
      around.connected.delete(a)
      for (let at = 0; at < seconds; at += 1) {
        if (at % refutedEvery === 0) around.failureDetector.recordRefutation(around.now)
        around.pass(1_000, answer)
      }
      return around.observed
    }
    assert.deepEqual(observedAfter(59, 'hung', 5), [])
    assert.deepEqual(observedAfter(62, 'hung', 5), ['a agent-down'])
    assert.deepEqual(observedAfter(12, 'hung', 30), ['a agent-down'])
    assert.deepEqual(observedAfter(2, 'refused', 5), ['a agent-down'])
    assert.deepEqual(observedAfter(1, 'silent', 5), ['a host-down'])
  })

  it('begins again with its evidence after it was starved', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    around.pass(0, 'hung')
    around.failureDetector.handleCpuStarvation(around.now)
    around.pass(1_000, 'hung')
    assert.deepEqual(around.observed, [])
    around.pass(1_000, 'hung')
    assert.deepEqual(around.observed, ['a agent-down'])
  })

  it('needs two answers that agree', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    for (const answer of ['refused', 'silent', 'displaced', 'hung', 'unknown'] as const) {
      around.failureDetector.updateMonitoredNodes(around.now)
      around.now = Math.max(around.now, around.failureDetector.nextDeadline())
      for (const node of around.failureDetector.takeNodesToProbe(around.now)) {
        around.failureDetector.handleProbeResult(node, { type: answer }, around.now)
      }
    }
    assert.deepEqual(around.observed, [])
  })

  it('dials for ever, less and less often, at least every ten seconds', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    around.pass(60_000, 'silent')
    const dials = around.pass(600_000, 'silent').length
    assert.ok(dials >= 60 && dials <= 120, `${dials}`)
  })

  it('says nothing before it has heard anybody, or after it was suspended itself', () => {
    const around = new Surroundings({ isDeaf: true })
    around.connected.delete(a)
    around.pass(20_000, 'silent')
    assert.deepEqual(around.observed, [])
    around.failureDetector.recordMessageReceived()
    around.pass(20_000, 'silent')
    assert.deepEqual(around.observed, ['a host-down'])
    const paused = new Surroundings()
    paused.overdue.add(a)
    paused.failureDetector.discardFailureEvidence(paused.now)
    paused.pass(20_000, 'silent')
    assert.deepEqual(paused.observed, [])
  })

  it('looks past nodes that are gone', () => {
    const around = new Surroundings()
    around.connected.clear()
    around.pass(60_000, 'silent')
    assert.equal(around.failureDetector.ownFailureReports.length, 3)
  })

  it('soon checks the next nodes if its neighbours are gone, a few of them at once', () => {
    const around = new Surroundings({ strangers: 60 })
    around.connected.clear()
    const isStranger = (node: NodeId) => around.strangers.has(node)
    assert.ok(new Set(around.pass(2_000, 'silent').filter(isStranger)).size >= 2)
    around.pass(28_000, 'silent')
    const known = around.failureDetector.ownFailureReports.length
    assert.ok(known >= 3 + 8 && known < 30, `${known} of 60 after half a minute`)
  })

  it('goes on watching beyond a silent neighbour whose connection closes before its dial ends', () => {
    const { overdue, connected, failureDetector, now } = new Surroundings({ strangers: 5 })
    overdue.add(a)
    failureDetector.updateMonitoredNodes(now)
    overdue.delete(a)
    connected.delete(a)
    failureDetector.updateMonitoredNodes(now)
    assert.ok(failureDetector.monitoredNodes.has(c))
  })

  it('takes back what was refuted, and does not repeat it soon while others reach the node', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    around.pass(1_000, 'silent')
    around.incarnations.set(a, 2)
    around.pass(4_000, 'silent')
    assert.deepEqual(around.observed, [])
    around.missedBy.set(a, 1)
    around.pass(10_000, 'silent')
    assert.deepEqual(around.observed, ['a host-down'], 'another one misses it, too')
  })

  it('repeats it at once for a node that it had heard in between', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    around.pass(1_000, 'silent')
    around.incarnations.set(a, 2)
    around.pass(100, 'silent')
    around.connected.add(a)
    around.pass(100, 'silent')
    around.overdue.add(a)
    around.pass(0, 'silent')
    assert.deepEqual(around.observed, ['a host-down'])
  })

  it('keeps its report about a returned node until that has refuted it, but not for ever', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    around.pass(1_000, 'silent')
    around.connected.add(a)
    around.pass(5_000, 'silent')
    assert.deepEqual(around.observed, ['a host-down'])
    around.pass(6_000, 'silent')
    assert.deepEqual(around.observed, [])
  })

  it('checks again before its reports count under its own new incarnation', () => {
    const around = new Surroundings()
    around.connected.delete(a)
    around.pass(1_000, 'silent')
    const [before] = around.failureDetector.ownFailureReports
    around.own = 2
    around.failureDetector.probeAgain(around.now)
    around.pass(1_000, 'silent')
    const [after] = around.failureDetector.ownFailureReports
    assert.deepEqual([before?.observer, after?.observer], [1, 2])
  })

  it('dials nodes that others evict, wherever they are on the ring', () => {
    const around = new Surroundings()
    around.pass(0, 'silent')
    around.connected.delete(c)
    around.ending.push(c)
    around.pass(1_000, 'silent')
    assert.ok(around.failureDetector.hasDetectedFailure(c))
  })
})
