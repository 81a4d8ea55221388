/** Tests that chaos excuses the effects of planned faults, and nothing else. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { allowedLossWindows } from '../../../simulations/chaos/evaluation/allowed-losses.ts'
import { evaluateRun } from '../../../simulations/chaos/evaluation/evaluate.ts'
import {
  type ChaosLogLine,
  formatChaosLogLine,
  parseChaosLog,
} from '../../../simulations/chaos/evaluation/log-line.ts'
import { renderChaosReport } from '../../../simulations/chaos/evaluation/report-page.ts'
import type { FaultName } from '../../../simulations/chaos/plan/catalogue.ts'
import { makeLogWithOneFault } from './one-fault.ts'

/** One round, in which one fault hits hosts 1 and 2 from second 10 to second 20. */
const run = (name: FaultName, more: readonly ChaosLogLine[], witnessed = 1): ChaosLogLine[] => [
  ...makeLogWithOneFault(name, { hosts: [1, 2], forMs: 10_000, witnessed }),
  ...more,
]

const lost = (
  from: number,
  to: number,
  more: Partial<Extract<ChaosLogLine, { type: 'lost' }>>,
): ChaosLogLine => ({
  type: 'lost',
  from,
  to,
  kind: 'silence',
  isFull: false,
  isProbe: false,
  firstMs: 12_000,
  lastMs: 13_000,
  count: 21,
  detail: '-',
  ...more,
})

const settled = (rightAtMs: number | undefined, wrong: readonly string[] = []): ChaosLogLine => ({
  type: 'settled',
  round: 1,
  mendedAtMs: 20_000,
  rightAtMs,
  wrong,
})

const violations = (lines: readonly ChaosLogLine[]) =>
  evaluateRun(lines).violations.map(({ checker, what }) => `${checker}: ${what}`)

describe('echoes', () => {
  it('of hosts without power are excused, whoever sent them', () => {
    const lines = run('power-off', [lost(1, 0, {}), lost(3, 2, {}), lost(1, 2, {})])
    assert.deepEqual(violations(lines), [])
    assert.deepEqual([...evaluateRun(lines).echoes.excused], [['power-off', 63]])
  })

  it('between others are not excused', () => {
    assert.deepEqual(violations(run('power-off', [lost(0, 3, {})])), [
      'echo: 21 echoes from 0 to 3 without excuse, within 1.0 s: silence',
    ])
  })

  it('are not excused by faults of agents alone', () => {
    assert.equal(violations(run('kill-agent', [lost(1, 0, {})])).length, 1)
  })

  it('across a cut are excused, but not those within its sides', () => {
    assert.deepEqual(violations(run('cut-minority', [lost(1, 0, {}), lost(3, 2, {})])), [])
    assert.equal(violations(run('cut-minority', [lost(1, 2, {})])).length, 1)
    assert.equal(violations(run('cut-minority', [lost(0, 3, {})])).length, 1)
  })

  it('between two hosts that do not hear each other are excused, and no others', () => {
    assert.deepEqual(violations(run('cut-pair', [lost(1, 2, {}), lost(2, 1, {})])), [])
    assert.equal(violations(run('cut-pair', [lost(1, 0, {})])).length, 1)
  })

  it('are excused from just before the fault until all must be right', () => {
    const within = lost(1, 0, { firstMs: 9_960, lastMs: 29_990 })
    assert.deepEqual(violations(run('power-off', [within])), [])
    const before = lost(1, 0, { firstMs: 9_000, lastMs: 9_500, count: 11 })
    assert.equal(violations(run('power-off', [before])).length, 1)
    const after = lost(1, 0, { firstMs: 29_000, lastMs: 31_000, count: 41 })
    assert.deepEqual(violations(run('power-off', [after])), [
      'echo: 21 echoes from 1 to 0 without excuse, within 2.0 s: silence',
    ])
  })

  it('that were under way for long, because another fault delays frames, are excused from their sending on', () => {
    const played = (name: 'delay' | 'power-off', startedAtMs: number) => ({
      fault: { id: 1, name, atMs: 0, forMs: 0, hosts: [0], share: 0 },
      startedAtMs,
      tookEffectAtMs: startedAtMs,
      repairStartedAtMs: 20_000,
      repairedAtMs: 20_000,
      recoverableAtMs: 20_000,
    })
    const begins = (among: readonly ReturnType<typeof played>[]) =>
      allowedLossWindows(among, { from: 0, to: 1, isFull: false })
        .filter(({ name }) => name === 'power-off')
        .map(({ fromMs }) => fromMs)
    const off = played('power-off', 10_000)
    assert.deepEqual(begins([off]), [9_950])
    assert.deepEqual(begins([off, played('delay', 5_000)]), [9_700])
    assert.deepEqual(begins([off, played('delay', 15_000)]), [9_950])
  })

  it('through a kernel whose agent is away are excused until it is back', () => {
    const lines = run('flush-routes', [])
    const [first] = lines
    assert.ok(first?.type === 'run')
    const [round] = first.schedule.rounds
    assert.ok(round)
    const stop = {
      id: 2,
      name: 'stop-agent',
      atMs: 0,
      forMs: 30_000,
      hosts: [1],
      share: 0,
    } as const
    const rounds = [{ ...round, faults: [...round.faults, stop] }]
    const schedule = { ...first.schedule, rounds }
    const together = (atMs: number): ChaosLogLine[] => [
      { type: 'run', schedule },
      ...lines.slice(1),
      { type: 'begun', fault: 2, atMs: 11_000, bittenAtMs: 11_000 },
      {
        type: 'mended',
        fault: 2,
        sinceMs: 50_000,
        atMs: 50_000,
        witness: { what: 'bites', count: 1 },
      },
      lost(1, 0, { firstMs: atMs, lastMs: atMs + 1_000 }),
    ]
    assert.deepEqual(violations(together(58_000)), [])
    assert.equal(violations(together(61_000)).length, 1)
    assert.equal(violations([...lines, lost(1, 0, { firstMs: 58_000, lastMs: 59_000 })]).length, 1)
  })

  it('are excused until the end by a fault that was never undone', () => {
    const lines = run('power-off', [lost(1, 0, { firstMs: 90_000, lastMs: 91_000 })])
    assert.deepEqual(violations(lines.filter(({ type }) => type !== 'mended')), [])
  })

  it('that somebody else answers, or that have another source, have no excuse', () => {
    const other = lost(1, 0, { kind: 'wrong-responder', detail: '3', count: 1 })
    assert.match(violations(run('power-off', [other]))[0] ?? '', /^responder: .*wrong-responder 3$/)
    const source = lost(1, 0, { kind: 'source-changed', detail: '192.168.77.11', count: 1 })
    assert.match(violations(run('power-off', [source]))[0] ?? '', /^source: /)
  })

  it('that arrived late are counted once', () => {
    assert.deepEqual(violations(run('power-off', [lost(0, 3, { kind: 'late' })])), [])
  })
})

describe('a round', () => {
  it('must be right within the time that its faults may take', () => {
    assert.deepEqual(violations(run('cut-off', [settled(29_000)])), [])
    assert.deepEqual(violations(run('cut-off', [settled(31_000)])), [
      'right: all was right 11.0 s after the last fault was mended, not within 10 s',
    ])
    assert.deepEqual(violations(run('set-up-anew', [settled(31_000)])), [])
  })

  it('that does not become right shows what is wrong', () => {
    const lines = run('cut-off', [settled(undefined, ['host1: no claim', 'host2: no route'])])
    assert.deepEqual(violations(lines), ['observed: host1: no claim', 'observed: host2: no route'])
  })

  it('may change nothing once all is right', () => {
    assert.deepEqual(violations(run('cut-off', [{ type: 'quiet', round: 1, changes: 2 }])), [
      'quiet: 2 route changes while nothing happened',
    ])
  })
})

describe('a fault', () => {
  it('that had no visible effect proves nothing', () => {
    assert.deepEqual(violations(run('cut-off', [], 0)), [
      'witness: fault 1 (cut-off) did not bite: bites',
    ])
  })

  it('that was skipped is reported, and excuses nothing', () => {
    const skipped: ChaosLogLine = { type: 'skipped', fault: 1, why: 'its agent does not run' }
    const lines = [...run('power-off', [lost(1, 0, {})]).slice(0, 2), skipped, lost(1, 0, {})]
    const verdict = evaluateRun(lines)
    assert.equal(verdict.violations.length, 1)
    assert.deepEqual([...verdict.skipped], [['its agent does not run', 1]])
  })
})

it('a stored run is judged like a live one', () => {
  const lines = run('power-off', [lost(0, 3, {}), settled(25_000)])
  assert.deepEqual(
    evaluateRun(parseChaosLog(lines.map(formatChaosLogLine).join(''))),
    evaluateRun(lines),
  )
})

it('an invalid run is refused', () => {
  assert.throws(() => evaluateRun([]), /no run of chaos/)
})

describe('the report of a run', () => {
  const lines = run('power-off', [
    { type: 'round', number: 2, atMs: 11_000 },
    lost(0, 3, { detail: '<b>' }),
    settled(21_000),
  ])

  it('names the round of a violation', () => {
    assert.deepEqual(
      evaluateRun(lines).violations.map(({ round }) => round),
      [2],
    )
  })

  it('is a page with the violations, a lane for each victim, and the lost echoes', () => {
    const page = renderChaosReport(lines, evaluateRun(lines), '--seed 1')
    assert.match(page, /1 violation<.*21 echoes from 0 to 3 .*&lt;b>/s)
    assert.equal(page.match(/<rect class="lane /g)?.length, 2)
    assert.match(page, /<td>21<\/td>/)
    assert.doesNotMatch(page, /NaN|undefined|Infinity|<script|https?:/)
  })
})
