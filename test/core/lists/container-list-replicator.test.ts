/** Tests how lists travel between whole agents, with a feature that only sets and reads lines. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type {
  Base,
  FeatureStateMachineFactory,
} from '../../../src/core/agent/feature-state-machine.ts'
import { allLinesOfList, type PagedList } from '../../../src/core/lists/pages.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import type { AgentEvent } from '../../../src/core/vocabulary/event.ts'
import { encodeSyncMessage } from '../../../src/wire/codec.ts'
import { TestCluster, type TestHost, type TestHostOptions } from '../agent/harness.ts'
import { makeRecord, type NodeFixture, nodesInIdOrder, testNode } from '../fixtures.ts'
import { readStoredListLines } from './stored-lines.ts'

const listName = 'test'

interface Feature {
  readonly lists: Base['lists']
  readonly known: Map<NodeId, PagedList>
  /** The size of every version of a list that it was shown. */
  readonly sizes: number[]
}

const features = new Map<NodeId, Feature>()

const createStateMachine: FeatureStateMachineFactory = ({ config }, { lists }) => {
  const feature: Feature = { lists, known: new Map(), sizes: [] }
  features.set(config.self, feature)
  lists.openOwnList(listName)
  lists.subscribe(listName, ({ node, after }) => {
    feature.known.set(node, after)
    feature.sizes.push(allLinesOfList(after).length)
  })
  const ignore = () => undefined
  return {
    view: {},
    handle: ignore,
    handleRecordChange: ignore,
    handleTopologyChange: ignore,
    flush: ignore,
  }
}

const featureOf = (host: TestHost): Feature => features.get(host.node.id) ?? assert.fail()

/** Each host is connected only to the one before it. */
function chain(
  ...options: readonly TestHostOptions[]
): [TestCluster, TestHost, TestHost, TestHost] {
  const cluster = new TestCluster()
  const hosts: TestHost[] = []
  for (const [at, node] of nodesInIdOrder(options.length).entries()) {
    const host = cluster.startHost(node, {
      stateMachines: [createStateMachine],
      hasSeeds: at > 0,
      ...options[at],
    })
    const before = hosts.at(-1)
    if (before) cluster.connect(before, host)
    hosts.push(host)
    cluster.advance(3_000)
  }
  return [cluster, ...hosts] as [TestCluster, TestHost, TestHost, TestHost]
}

const linesFrom = (first: number, count: number): string[] =>
  Array.from({ length: count }, (_, at) => `key${first + at} ${'x'.repeat(60)}`)

function set(cluster: TestCluster, host: TestHost, lines: readonly string[], waitMs = 50): void {
  // A step tells the agent the time, and another lets it act.
  host.push({ type: 'deadline' })
  cluster.settle()
  const list = featureOf(host).lists.openOwnList(listName)
  list.set(lines)
  list.publish('urgent')
  host.push({ type: 'deadline' })
  cluster.advance(waitMs)
}

function known(host: TestHost, origin: TestHost): string[] {
  const list = featureOf(host).known.get(origin.node.id)
  return list ? allLinesOfList(list).sort() : []
}

const isPages = (event: AgentEvent): boolean =>
  event.type === 'sync-received' && event.message.type === 'pages'

const requestsOf = (host: TestHost): number =>
  host.effectsOfType('send').filter(({ message }) => message.type === 'want-pages').length

/** Returns the bytes of records and pages that the host sends for one more line. */
function bytesOfOneMore(count: number): number {
  const [cluster, a, b] = chain({}, {})
  set(cluster, a, linesFrom(0, count), 10_000)
  const from = a.effects.length
  set(cluster, a, linesFrom(0, count + 1), 1_000)
  assert.equal(known(b, a).length, count + 1)
  return a.effects.slice(from).reduce((sum, effect) => {
    if (effect.type === 'publish') return sum + effect.entry.envelope.length
    const isOfPages = effect.type === 'send' && effect.message.type === 'pages'
    return isOfPages ? sum + encodeSyncMessage(effect.message).length : sum
  }, 0)
}

describe('a list', () => {
  it('costs as many bytes for one more line among 4,093 as among 20', () => {
    assert.ok(bytesOfOneMore(4_093) < bytesOfOneMore(20) + 10)
  })

  it('passes through a node that has no such feature, however long it is', () => {
    const [cluster, a, , c] = chain({}, { stateMachines: [] }, {})
    set(cluster, a, linesFrom(0, 4_093), 500)
    assert.deepEqual(known(c, a), linesFrom(0, 4_093).sort())
    assert.deepEqual(featureOf(c).sizes, [4_093], 'it is never shown in part')
  })

  it('needs no request if a record is missed and the next follows soon', () => {
    const [cluster, a, b] = chain({}, {})
    b.shouldDropEvent = ({ type }) => type === 'gossip-received'
    set(cluster, a, linesFrom(0, 2))
    b.shouldDropEvent = () => false
    set(cluster, a, linesFrom(1, 2))
    assert.deepEqual([known(b, a), requestsOf(b)], [linesFrom(1, 2), 0])
  })

  it('stays whole while its pages are lost, is reported after 30 s, and is then repaired', () => {
    const [cluster, a, b] = chain({}, {})
    set(cluster, a, linesFrom(0, 1_000))
    b.shouldDropEvent = isPages
    set(cluster, a, linesFrom(500, 1_000), 1_000)
    assert.equal(b.agent.view().convergence.converged, false)
    cluster.advance(30_000)
    assert.deepEqual(known(b, a), linesFrom(0, 1_000).sort())
    assert.deepEqual(b.problems('lists-missing'), [
      { code: 'lists-missing', nodes: [a.node.name], why: 'not-sent' },
    ])
    assert.ok(requestsOf(b) < 20, `${requestsOf(b)} requests`)
    b.shouldDropEvent = () => false
    cluster.advance(40_000)
    assert.deepEqual(known(b, a), linesFrom(500, 1_000).sort())
    assert.deepEqual(b.problems('lists-missing'), [])
  })

  it('is asked for again when its only source, which was overdue, answers', () => {
    const [cluster, a, b] = chain({}, {})
    set(cluster, a, linesFrom(0, 1_000), 5_000)
    b.shouldDropEvent = ({ type }) => type === 'sync-received' || type === 'digest-received'
    set(cluster, a, linesFrom(500, 1_000), 100)
    b.push({ type: 'peer-overdue', peer: a.node.id })
    b.shouldDropEvent = ({ type }) => type.endsWith('-received') || type === 'peer-probed'
    cluster.advance(1_200)
    b.shouldDropEvent = () => false
    cluster.advance(10_000)
    assert.deepEqual(known(b, a), linesFrom(500, 1_000).sort())
  })

  it('cannot be forged by the peer that passes it on', () => {
    const [cluster, a, b, c] = chain({}, {}, {})
    c.shouldDropEvent = (event) => {
      if (event.type !== 'sync-received' || event.message.type !== 'pages') return false
      for (const page of event.message.lists.flat()) Object.assign(page, { 1: `${page[1]}!` })
      return false
    }
    set(cluster, a, linesFrom(0, 500), 5_000)
    assert.deepEqual([known(b, a).length, featureOf(c).sizes], [500, []])
    cluster.connect(a, c)
    c.shouldDropEvent = () => false
    cluster.advance(100)
    assert.deepEqual(known(c, a), linesFrom(0, 500).sort())
  })

  it('loses the lines that ended during a quick restart that a distant node never saw', () => {
    const [cluster, a, b, c] = chain({}, {}, {})
    set(cluster, a, linesFrom(0, 3), 5_000)
    cluster.disconnect(b, c)
    a.restart()
    cluster.connect(a, b)
    set(cluster, a, linesFrom(1, 2), 10_000)
    a.restart()
    cluster.connect(a, b)
    cluster.connect(b, c)
    cluster.advance(2_000)
    assert.deepEqual(known(c, a), linesFrom(1, 2))
  })

  it('costs no record if it is set again unchanged, or changes back before it is published', () => {
    const [cluster, a] = chain({}, {})
    set(cluster, a, linesFrom(0, 3))
    const { length } = a.effectsOfType('publish')
    set(cluster, a, linesFrom(0, 4), 1)
    set(cluster, a, linesFrom(0, 3).reverse(), 5_000)
    assert.equal(a.effectsOfType('publish').length, length)
  })

  it("ends with its node's record, also on the disk", () => {
    const [cluster, a, b] = chain({}, {})
    set(cluster, a, linesFrom(0, 3), 5_000)
    assert.deepEqual(readStoredListLines(b, a, 'test'), linesFrom(0, 3))
    a.command({ type: 'leave' })
    cluster.advance(5_000)
    assert.deepEqual([known(b, a), readStoredListLines(b, a, 'test')], [[], []])
  })

  it('outlasts a crash of every host, although its own stays down', () => {
    const [cluster, a, b] = chain({}, {})
    set(cluster, a, linesFrom(0, 1_000), 5_000)
    a.kill()
    b.restart()
    cluster.advance(100)
    assert.deepEqual(known(b, a), linesFrom(0, 1_000).sort())
  })

  it('outlasts a crash of its host right after a change', () => {
    const [cluster, a] = chain({})
    set(cluster, a, linesFrom(0, 1_000), 5_000)
    set(cluster, a, linesFrom(1, 1_000))
    a.restart()
    assert.deepEqual(
      allLinesOfList(featureOf(a).lists.openOwnList(listName).current).sort(),
      linesFrom(1, 1_000).sort(),
    )
  })

  it('is refused beyond the limit on all lists, unless it is small', () => {
    const [cluster, a, b, c] = chain({}, {}, { limits: { listsSize: 50_000 } })
    set(cluster, a, linesFrom(0, 700))
    set(cluster, a, linesFrom(0, 1_000), 31_000)
    set(cluster, b, linesFrom(0, 400), 1_000)
    assert.deepEqual([known(c, a).length, known(c, b).length], [700, 400])
    assert.deepEqual(c.problems('lists-missing'), [
      { code: 'lists-missing', nodes: [a.node.name], why: 'no-room' },
    ])
  })

  it('that changes wholly all the time is fetched at a limited rate, and in the end whole', () => {
    const [cluster, a, b] = chain({}, {})
    for (let round = 0; round < 100; round += 1)
      set(cluster, a, linesFrom(round * 4_000, 4_000), 200)
    const pages = a.effectsOfType('send').filter(({ message }) => message.type === 'pages')
    const bytes = pages.reduce((sum, { message }) => sum + encodeSyncMessage(message).length, 0)
    assert.ok(bytes < 12 * 2 ** 20, `${bytes} of 28 MB`)
    cluster.advance(5_000)
    assert.deepEqual(known(b, a), linesFrom(99 * 4_000, 4_000).sort())
  })

  it('whose short changes touch all of its long pages is read at a limited rate, and in the end whole', () => {
    const [cluster, a, b] = chain({}, {})
    const long = Array.from({ length: 1_000 }, (_, at) => `long${at} ${'x'.repeat(1_000)}`)
    const linesOf = (round: number) => [
      ...long,
      ...Array.from({ length: 200 }, (_, at) => `${at} ${round}`),
    ]
    for (let round = 0; round < 100; round += 1) set(cluster, a, linesOf(round), 200)
    const { length } = featureOf(b).sizes
    assert.ok(length < 55, `${length} of 100 versions, each of a megabyte`)
    cluster.advance(15_000)
    assert.deepEqual(known(b, a), linesOf(99).sort())
  })
})

it('a member that floods is not forwarded, and takes nothing from the share of the others', () => {
  const [cluster, host] = chain({})
  const others = Array.from({ length: 40 }, (_, at) => testNode(100 + at))
  const [hostile = assert.fail(), ...honest] = others
  const forwarded = (changes: readonly (readonly [NodeFixture, number])[]): number => {
    for (const [node, seqno] of changes) {
      const lists = [{ name: 'test', root: `root${seqno}`, added: '', removed: '' }]
      host.receive(node.signer(makeRecord(node, { lists, version: { incarnation: 1, seqno } })))
    }
    cluster.settle()
    const verdicts = host.effectsOfType('verdict').slice(-changes.length)
    return verdicts.filter(({ verdict }) => verdict === 'accept').length
  }
  forwarded(others.map((node) => [node, 1]))
  let ofHostile = 0
  for (let second = 1; second <= 10; second += 1) {
    cluster.advance(1_000)
    ofHostile = forwarded(Array.from({ length: 200 }, (_, at) => [hostile, 200 * second + at]))
  }
  assert.deepEqual([ofHostile, forwarded(honest.map((node) => [node, 2]))], [16, 39])
})

describe('a joining node', () => {
  it('has its routes before it asks for pages, and is in sync only once it has them', () => {
    const [cluster, a] = chain({})
    set(cluster, a, linesFrom(0, 1_000))
    const b = cluster.startHost(testNode(50), {
      stateMachines: [createStateMachine],
      hasSeeds: true,
    })
    b.shouldDropEvent = isPages
    cluster.connect(a, b)
    cluster.advance(500)
    const first = (type: string) =>
      b.effects.findIndex((each) => (each.type === 'send' ? each.message.type : each.type) === type)
    assert.ok(first('apply-routes') >= 0 && first('apply-routes') < first('want-pages'))
    assert.equal(featureOf(b).lists.isInSync, false)
    b.shouldDropEvent = () => false
    cluster.advance(1_000)
    assert.deepEqual([featureOf(b).lists.isInSync, known(b, a).length], [true, 1_000])
  })

  it('does not wait for ever for a list that no peer has', () => {
    const [cluster, a] = chain({})
    const dead = testNode(51)
    const lists = [{ name: 'test', root: 'unknown', added: '', removed: '' }]
    a.receive(dead.signer(makeRecord(dead, { lists })))
    const b = cluster.startHost(testNode(50), {
      stateMachines: [createStateMachine],
      hasSeeds: true,
    })
    cluster.connect(a, b)
    cluster.advance(4_000)
    assert.ok(!featureOf(b).lists.isInSync)
    cluster.advance(2_000)
    assert.ok(featureOf(b).lists.isInSync)
  })
})
