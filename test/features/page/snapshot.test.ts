/** Checks that the page shows what the agent reports, although it receives only changes. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { explainPrefix } from '../../../src/api/explain-node.ts'
import {
  buildPoolMapCells,
  describePoolMapCell,
  prefixOfPoolMapCell,
} from '../../../src/features/page/browser/cells.ts'
import {
  applySnapshotChange,
  type ClientSnapshot,
  emptySnapshot,
  type SnapshotChange,
} from '../../../src/features/page/browser/snapshot.ts'
import { layOutPoolMap, poolMapCellsForPrefix } from '../../../src/features/page/pool-map.ts'
import { createSnapshotBuilder } from '../../../src/features/page/snapshot.ts'
import {
  diffSnapshots,
  formatFullSnapshot,
  serializeSnapshot,
  toPrintableJson,
} from '../../../src/features/page/snapshot-diff.ts'
import { summarizeStatus } from '../../../src/messages/status/summary.ts'
import { messageCatalogue } from '../../all-features.ts'
import { defaultPool, makeClusterView } from '../../cli/cluster-view.ts'
import {
  fakeContainerNamesView,
  nodeB,
  parseAddressOrThrow,
  parsePrefixOrThrow,
} from '../../cli/fake-agent.ts'

type View = ReturnType<typeof makeClusterView>

const textOf = (view: View) =>
  serializeSnapshot(
    createSnapshotBuilder(messageCatalogue.describe)(view, {
      links: new Map([[1, 'eth0']]),
      inabilities: [],
    }),
  )
const parsed = (json: string | undefined): SnapshotChange =>
  JSON.parse(json ?? '{}') as SnapshotChange
const pageOf = (view: View): ClientSnapshot =>
  applySnapshotChange(emptySnapshot, parsed(formatFullSnapshot(textOf(view))))
/** The cells of the first pool. */
const cellsIn = (page: ClientSnapshot) =>
  buildPoolMapCells(0, { ...page, pools: page.head?.pools ?? [] })

describe('names', () => {
  const view = makeClusterView({ nodes: 3 })

  test('are sent only with dns', () => {
    assert.equal(pageOf(view).lists.names.size, 0)
    const { head, lists } = pageOf({ ...view, names: fakeContainerNamesView })
    assert.deepEqual(
      [...lists.names.values()],
      [{ names: ['db'], addresses: ['172.16.4.7'], node: nodeB }],
    )
    assert.equal(head?.hasMoreNames, false)
  })

  test('cost no more in a large cluster than the rows that are sent', () => {
    let read = 0
    function* all() {
      for (; read < 100_000; read += 1) {
        const addresses = [
          parseAddressOrThrow(`172.${16 + (read >> 16)}.${(read >> 8) & 255}.${read & 255}`),
        ]
        yield { names: [`web-${read}`], addresses, node: nodeB }
      }
    }
    const { head, lists } = pageOf({ ...view, names: { ...fakeContainerNamesView, all } })
    assert.deepEqual([lists.names.size, head?.hasMoreNames, read], [1_000, true, 1_000])
  })
})

describe('changes', () => {
  const before = makeClusterView({ nodes: 40 })
  const after = makeClusterView({
    nodes: 38,
    liveness: new Map([[3, 'host-down']]),
    tentative: [5],
    leaving: [6],
    excluded: ['172.17.0.0/16'],
  })

  test('lead a viewer to the state that a new viewer gets', () => {
    const followed = applySnapshotChange(
      pageOf(before),
      parsed(diffSnapshots(textOf(before), textOf(after))),
    )
    const { head, lists } = pageOf(after)
    assert.deepEqual(followed.head, head)
    assert.deepEqual(followed.lists, lists)
  })

  test('contain only differences', () => {
    const { lists } = parsed(diffSnapshots(textOf(before), textOf(after)))
    assert.deepEqual(lists.nodes?.gone.length, 2)
    // One node is down, one leaves, and one is tentative.
    assert.deepEqual(
      lists.nodes?.set.map(([, { name }]) => name),
      ['node-3', 'node-6'],
    )
    assert.deepEqual(lists.leases, undefined)
  })

  test('are empty if nothing has changed', () => {
    assert.equal(diffSnapshots(textOf(before), textOf(makeClusterView({ nodes: 40 }))), undefined)
  })

  test('leave unaffected lists alone, so that nothing is drawn again', () => {
    const page = pageOf(before)
    const next = applySnapshotChange(page, { lists: { routes: { set: [], gone: ['x'] } } })
    assert.equal(next.lists.nodes, page.lists.nodes)
    assert.notEqual(next.lists.routes, page.lists.routes)
  })
})

test('contain no names with characters that move the cursor, reverse the text or hide a part', () => {
  const hostile = 'a\u0007b\u202ec\u2028d\u0085e\u200bf\\u0041\\ng\n"h'
  const snapshot = pageOf(makeClusterView({ nodes: 2, name: () => hostile }))
  const [node] = snapshot.lists.nodes.values()
  const shown = 'a?b?c?d?e?f\\u0041\\ng?"h'
  assert.equal(node?.name, shown)
  assert.equal(snapshot.head?.name, shown)
  assert.deepEqual(JSON.parse(toPrintableJson({ name: hostile })), { name: shown })
})

describe('the map', () => {
  const view = makeClusterView({
    nodes: 12,
    liveness: new Map([
      [1, 'host-down'],
      [2, 'agent-down'],
      [3, 'suspect'],
      [4, 'displaced'],
    ]),
    tentative: [5],
    contested: [6],
    leaving: [7],
    excluded: ['172.16.64.0/20', '172.17.0.0/16'],
  })

  test('shows the state of each subnet', () => {
    const states = cellsIn(pageOf(view)).map(({ state }) => state)
    assert.deepEqual(states.slice(0, 10), [
      ...['own', 'host-down', 'agent-down', 'suspect', 'host-down'],
      ...['tentative', 'contested', 'left', 'confirmed', 'confirmed'],
    ])
    assert.equal(states.length, 32)
    assert.equal(states.filter((state) => state === 'excluded').length, 4)
    assert.equal(states[16], 'excluded')
    assert.equal(states[31], 'free')
  })

  test('describes each cell in words', () => {
    const page = pageOf(view)
    const cells = cellsIn(page)
    const pool = page.head?.pools[0]
    const text = (at: number) => pool && cells[at] && describePoolMapCell(pool, at, cells[at])
    assert.equal(text(1), '172.16.4.0/22, host down, node-1')
    assert.equal(text(6), '172.16.24.0/22, contested, node-6, and 1 more')
    assert.equal(text(16), '172.16.64.0/22, excluded, by node-0')
    assert.equal(text(31), '172.16.124.0/22, free')
  })

  test('remembers nodes that left while it was open, until the subnet is claimed again', () => {
    const three = makeClusterView({ nodes: 3 })
    const two = makeClusterView({ nodes: 2 })
    const left = applySnapshotChange(
      pageOf(three),
      parsed(diffSnapshots(textOf(three), textOf(two))),
    )
    assert.deepEqual(cellsIn(left)[2], {
      state: 'left',
      claims: [],
      excluded: undefined,
      former: 'node-2',
    })
    const back = applySnapshotChange(left, parsed(diffSnapshots(textOf(two), textOf(three))))
    assert.equal(cellsIn(back)[2]?.state, 'confirmed')
    assert.equal(back.formerHolders.size, 0)
  })

  test('shows the used part wherever it lies, and moves its cells when that grows', () => {
    const all = makeClusterView({ nodes: 34 })
    const snapshot = createSnapshotBuilder(messageCatalogue.describe)
    const placeOfLast = (claims: View['claims']) => {
      const { head, lists } = snapshot({ ...all, claims }, { links: new Map(), inabilities: [] })
      return [
        head.pools.map((pool) => prefixOfPoolMapCell(pool, 0)).join(),
        [...lists.claims.values()].at(-1)?.at,
      ]
    }
    assert.deepEqual(placeOfLast(all.claims.slice(32)), ['172.16.128.0/22', 1])
    assert.deepEqual(placeOfLast(all.claims), ['172.16.0.0/22', 33])
  })

  test('of a huge pool has at most 4096 cells', () => {
    const pool = { prefix: parsePrefixOrThrow('fd00::/40'), subnetLength: 64 }
    const near = layOutPoolMap(pool, [parsePrefixOrThrow('fd00:0:0:7::/64')])
    assert.deepEqual([near.cellBits, near.cellLength, near.subnets], [5, 64, '16777216'])
    assert.equal(prefixOfPoolMapCell(near, 7), 'fd00:0:0:7::/64')
    const far = layOutPoolMap(pool, ['fd00::/64', 'fd00:0:0:ffff::/64'].map(parsePrefixOrThrow))
    assert.deepEqual([far.cellBits, far.cellLength], [12, 60])
    const last = poolMapCellsForPrefix([far], parsePrefixOrThrow('fd00:0:0:ffff::/64'))
    assert.deepEqual(last, { pool: 0, at: 4_095, span: 1 })
    assert.equal(prefixOfPoolMapCell(far, 4_095), 'fd00:0:0:fff0::/60')
  })

  test('clips what lies partly outside all pools, and leaves out the rest', () => {
    const pools = [layOutPoolMap(defaultPool, [])]
    assert.deepEqual(poolMapCellsForPrefix(pools, parsePrefixOrThrow('172.0.0.0/8')), {
      pool: 0,
      at: 0,
      span: 32,
    })
    assert.deepEqual(poolMapCellsForPrefix(pools, parsePrefixOrThrow('10.0.0.0/8')).pool, -1)
    assert.deepEqual(poolMapCellsForPrefix(pools, parsePrefixOrThrow('172.32.0.0/22')).pool, -1)
  })
})

test('explains a prefix by what overlaps it', () => {
  const view = makeClusterView({ nodes: 9, excluded: ['172.17.0.0/16'] })
  const links = new Map([[1, 'eth0']])
  const inside = explainPrefix(view, parsePrefixOrThrow('172.16.5.0/24'), links)
  assert.deepEqual(
    [inside.claims, inside.routes].map((rows) =>
      rows.map(({ name, prefix }) => `${name} ${prefix}`),
    ),
    [['node-1 172.16.4.0/22'], ['node-1 172.16.4.0/22']],
  )
  assert.deepEqual(explainPrefix(view, parsePrefixOrThrow('172.17.4.0/22'), links).excludedBy, [
    { prefix: '172.17.0.0/16', name: 'node-0', node: view.self },
  ])
})

describe('the status line', () => {
  const healthy = pageOf(makeClusterView({ nodes: 3 })).head
  assert.ok(healthy)

  test('is good if all has converged', () => {
    assert.deepEqual(summarizeStatus(healthy), {
      tone: 'good',
      label: 'OK',
      text: 'node-0 has 172.16.0.0/22, 2 peers agree, 2 of 2 routes are in the kernel',
    })
  })

  test('warns of problems', () => {
    assert.equal(
      summarizeStatus({
        ...healthy,
        problems: [{ code: 'x', level: 'warn', message: '', mend: '', cause: 0 }],
      }).tone,
      'warn',
    )
  })

  test('says what convergence waits for', () => {
    const convergence = {
      converged: false,
      claimed: false,
      digestsEqual: false,
      kernelEqual: false,
      pathsTested: true,
    }
    const state = {
      ...healthy,
      convergence,
      routes: { ...healthy.routes, installed: 1 },
      claims: [],
    }
    const texts = (['joining', 'in-sync'] as const).map(
      (phase) => summarizeStatus({ ...state, phase }).text,
    )
    assert.deepEqual(texts, [
      'node-0: waits for a first peer to answer before it claims a subnet',
      'node-0: it has no subnet; some connected peers may not have the same records yet; 1 of 2 routes is not in the kernel',
    ])
    assert.equal(summarizeStatus(state).label, 'Not converged')
  })
})
