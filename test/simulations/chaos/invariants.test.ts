/**
 * Tests what must hold at every moment of a chaos run, and which errors callers may get: each fault is found, and
 * nothing else.
 */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { evaluateRun } from '../../../simulations/chaos/evaluation/evaluate.ts'
import type { ChaosLogLine } from '../../../simulations/chaos/evaluation/log-line.ts'
import type { FaultName } from '../../../simulations/chaos/plan/catalogue.ts'
import { makeLogWithOneFault } from './one-fault.ts'

/** One fault of host 1, from second 10 to second 30. */
const run = (name: FaultName, more: readonly ChaosLogLine[]): ChaosLogLine[] => [
  ...makeLogWithOneFault(name, { hosts: [1], forMs: 20_000 }),
  ...more,
]

const violations = (name: FaultName, more: readonly ChaosLogLine[]) =>
  evaluateRun(run(name, more)).violations.map(({ checker, what }) => `${checker}: ${what}`)

type NodeLine = Extract<ChaosLogLine, { type: 'node' }>

/** Host 1 at second 5, and with changes at second 20. */
const became = (changed: Partial<NodeLine>): ChaosLogLine[] => {
  const before: NodeLine = {
    type: 'node',
    host: 1,
    atMs: 5_000,
    sinceMs: 4_000,
    node: 'n1',
    incarnation: 3,
    claims: ['172.16.4.0/22'],
    pid: 100,
    residentMb: 120,
    descriptors: 60,
  }
  return [before, { ...before, atMs: 20_000, sinceMs: 19_000, ...changed }]
}

const sample = (
  atMs: number,
  counts: { leaked?: number; plaintext?: number } = {},
): ChaosLogLine => ({
  type: 'sample',
  atMs,
  complete: 4,
  digests: 1,
  agentsCpuMs: 0,
  runnerCpuMs: 0,
  leaked: 0,
  reported: 0,
  plaintext: 0,
  ...counts,
})

describe('an agent', () => {
  it('keeps its subnet unless it is another node', () => {
    const moved = became({ claims: ['172.16.8.0/22'] })
    assert.deepEqual(violations('kill-agent', moved), [
      'subnet: host1: it had 172.16.4.0/22, and has 172.16.8.0/22',
    ])
    assert.deepEqual(violations('set-up-anew', moved), [])
  })

  it('may lack one for a moment after its start', () => {
    const [before, after] = became({ pid: 101 }) as [NodeLine, NodeLine]
    const starting = { ...after, atMs: 19_000, claims: [] }
    assert.deepEqual(violations('kill-agent', [before, starting, after]), [])
  })

  it('never has an earlier incarnation, unless its store was rolled back', () => {
    const earlier = became({ incarnation: 2 })
    assert.deepEqual(violations('kill-agent', earlier), [
      'incarnation: host1: incarnation 2 after 3',
    ])
    assert.deepEqual(violations('rolled-back', earlier), [])
  })

  it('is a new process only if somebody ended it', () => {
    const other = became({ pid: 101 })
    assert.deepEqual(violations('kill-agent', other), [])
    assert.deepEqual(violations('cut-off', other), [
      'crash: host1: its agent is another process, and nobody ended it',
    ])
  })

  it('stays within its memory limit', () => {
    assert.deepEqual(violations('kill-agent', became({ pid: 101, residentMb: 500 })), [
      'memory: host1: 500 MB',
    ])
    assert.deepEqual(violations('cut-off', became({ residentMb: 230 })), [
      'memory: host1: its agent grew from 120 to 230 MB',
    ])
    assert.deepEqual(violations('kill-agent', became({ pid: 101, residentMb: 230 })), [])
  })

  it('closes its files, and does not log without end', () => {
    assert.deepEqual(violations('cut-off', became({ descriptors: 700 })), [
      'descriptors: host1: 700 files and sockets are open',
    ])
    const reported = (count: number, hosts: number) =>
      Array.from({ length: count }, (_, index): ChaosLogLine => {
        const event = {
          type: 'event',
          code: 'node-down',
          level: 'warn',
          text: 'h2 is down',
        } as const
        return { ...event, host: index % hosts, atMs: 20_000 + index }
      })
    assert.deepEqual(violations('cut-off', reported(1_100, 1)), [
      'chatter: host0: more than 1000 events in a minute',
    ])
    assert.deepEqual(violations('cut-off', reported(1_100, 2)), [])
  })

  it('reports errors only while a fault is active', () => {
    const event = (atMs: number): ChaosLogLine => ({
      type: 'event',
      host: 2,
      atMs,
      code: 'bridge-failed',
      level: 'error',
      text: 'no bridge',
    })
    assert.deepEqual(violations('cut-off', [event(20_000)]), [])
    assert.deepEqual(violations('cut-off', [event(70_000)]), ['error: host2: no bridge'])
  })

  it('is responsible for its leases', () => {
    const what = 'book-1 was granted 172.16.4.9, and has no lease'
    assert.deepEqual(violations('cut-off', [{ type: 'lease', host: 1, atMs: 40_000, what }]), [
      `lease: host1: ${what}`,
    ])
  })
})

describe('a kernel', () => {
  const route = (more: Partial<Extract<ChaosLogLine, { type: 'route' }>>): ChaosLogLine => ({
    type: 'route',
    host: 2,
    atMs: 20_000,
    change: 'added',
    destination: '172.16.4.0/22',
    isOwned: true,
    ...more,
  })

  it('gets routes to all claims, sooner or later', () => {
    const early = route({ atMs: 1_000 })
    assert.deepEqual(violations('cut-off', [early, ...became({})]), [])
  })

  it('has no routes to what nobody ever claimed', () => {
    const stray = route({ destination: '172.16.200.0/22' })
    assert.deepEqual(violations('cut-off', [stray, ...became({})]), [
      'stranger: host2: a route to 172.16.200.0/22, which nobody ever claimed',
    ])
  })

  it('has routes to addresses that containers keep from a former subnet, and from no other', () => {
    const kept = [route({ destination: '172.16.4.9/32' })]
    const moved = became({ node: 'n2', claims: ['172.16.8.0/22'] })
    assert.deepEqual(violations('set-up-anew', [...kept, ...moved]), [])
    assert.deepEqual(violations('set-up-anew', [...kept, ...became({})]), [
      'stranger: host2: a route to 172.16.4.9/32, which nobody ever claimed',
    ])
  })

  it('has no route to its own subnet', () => {
    const own = route({ host: 1, atMs: 10_000 })
    assert.deepEqual(violations('cut-off', [own, ...became({})]), [
      'own-subnet: host1: a route to 172.16.4.0/22, its own',
    ])
  })

  it('keeps all routes of others', () => {
    const gone = route({ change: 'removed', destination: '203.0.113.0/24', isOwned: false })
    assert.deepEqual(violations('cut-off', [gone]), [
      "alien: host2: somebody else's route to 203.0.113.0/24 went",
    ])
  })
})

describe('a probe', () => {
  const silent = (to: number, firstMs: number): ChaosLogLine => ({
    type: 'lost',
    from: 0,
    to,
    kind: 'silence',
    isFull: false,
    isProbe: true,
    firstMs,
    lastMs: firstMs + 2_000,
    count: 2,
    detail: '-',
  })

  it('to an unused address is answered by an error', () => {
    assert.deepEqual(violations('kill-agent', [silent(63, 20_000)]), [
      'probe: asked by 0, an address that nobody has is answered by silence',
    ])
    assert.deepEqual(
      violations('kill-agent', [{ ...silent(63, 20_000), kind: 'unreachable' } as ChaosLogLine]),
      [],
    )
  })

  it('to an address that was claimed meanwhile proves nothing', () => {
    const claimed = became({ claims: ['172.16.4.0/22', '172.31.248.0/22'] })
    assert.deepEqual(violations('set-up-anew', [...claimed, silent(63, 20_000)]), [])
  })

  it('to a dead host is answered by an error, some seconds after it died', () => {
    assert.deepEqual(violations('power-off', [silent(1, 12_000)]), [])
    assert.deepEqual(violations('power-off', [silent(1, 20_000)]), [
      'probe: asked by 0, host 1, which is dead, is answered by silence',
    ])
    assert.deepEqual(violations('cut-off', [silent(1, 20_000)]), [])
  })

  it('is judged only by known moments: the answer may have changed between two silent ones', () => {
    const around = (lastMs: number, count: number): ChaosLogLine =>
      ({ ...silent(1, 12_000), lastMs, count }) as ChaosLogLine
    assert.deepEqual(violations('power-off', [around(50_000, 2)]), [])
    assert.equal(violations('power-off', [around(50_000, 3)]).length, 1)
    assert.equal(violations('power-off', [around(20_000, 2)]).length, 1)
  })

  it("never goes to the default gateway while no host's routes are touched", () => {
    const leaking = [sample(20_000), sample(21_000, { leaked: 3 })]
    assert.deepEqual(violations('cut-off', leaking), [
      'leak: 3 packets to the pool reached the gateway',
    ])
    assert.deepEqual(violations('delete-routes', leaking), [])
  })
})

it('no fault excuses plaintext if the hosts encrypt', () => {
  const seen = [sample(20_000), sample(21_000, { plaintext: 1 }), sample(22_000, { plaintext: 1 })]
  assert.deepEqual(violations('delete-routes', seen), [])
  const encrypted = run('delete-routes', seen).map(
    (line): ChaosLogLine =>
      line.type === 'run' ? { ...line, schedule: { ...line.schedule, isEncrypted: true } } : line,
  )
  assert.deepEqual(
    evaluateRun(encrypted).violations.map(({ checker, atMs }) => [checker, atMs]),
    [['plaintext', 21_000]],
  )
})

describe('a TCP connection', () => {
  const stream = (more: Partial<Extract<ChaosLogLine, { type: 'stream' }>>): ChaosLogLine => ({
    type: 'stream',
    from: 0,
    to: 1,
    kind: 'stalled',
    fromMs: 20_000,
    toMs: 50_000,
    why: '-',
    ...more,
  })

  it('may pause when its path is cut, for as long as TCP then waits', () => {
    assert.deepEqual(violations('cut-off', [stream({})]), [])
    assert.deepEqual(violations('cut-off', [stream({ from: 2, to: 3 })]), [
      'stream: the TCP connection from 2 to 3 stood still for 30.0 s',
    ])
  })

  it('breaks only if a host does', () => {
    const broken = stream({ kind: 'broken', why: 'ETIMEDOUT' })
    assert.deepEqual(violations('power-off', [broken]), [])
    assert.deepEqual(violations('kill-agent', [broken]), [
      'stream: the TCP connection from 0 to 1 broken: ETIMEDOUT',
    ])
  })

  it('never delivers anything else than was sent', () => {
    assert.equal(violations('power-off', [stream({ kind: 'disordered' })]).length, 1)
  })
})
