/** Tests the event loop around the core: batches, deadlines, and how it ends. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { InvariantError } from '../../src/core/step/invariant.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { Effect } from '../../src/core/vocabulary/effect.ts'
import type { AgentEvent } from '../../src/core/vocabulary/event.ts'
import { EventLoop, type StateMachine } from '../../src/runtime/event-loop.ts'
import { ManualClock } from './manual-clock.ts'

const overrun = (reason: string): AgentEvent => ({ type: 'kernel-overrun', reason })
const noted = (reason: string): Effect => ({
  type: 'note',
  note: { code: 'kernel-resync', reason },
})

/** Records each overrun. The test sets its deadlines. */
class FakeMachine implements StateMachine {
  readonly steps: string[] = []
  deadline: Millis = Number.POSITIVE_INFINITY
  /** The deadline after the current one. */
  next: Millis = Number.POSITIVE_INFINITY
  throws = false

  step(event: AgentEvent): Effect[] {
    if (this.throws) throw new Error('a bug')
    this.steps.push(event.type === 'kernel-overrun' ? event.reason : event.type)
    if (event.type === 'deadline') this.deadline = this.next
    return event.type === 'kernel-overrun' ? [noted(event.reason)] : []
  }

  nextDeadline() {
    return { at: this.deadline, reason: 'test' }
  }
}

function looped() {
  const machine = new FakeMachine()
  const clock = new ManualClock()
  const batches: string[][] = []
  const failures: unknown[] = []
  /** Runs during each performance. */
  const performing: { now: () => void } = { now: () => undefined }
  const loop = new EventLoop({
    machine,
    clock,
    perform: (effects) => {
      batches.push(
        effects.map((effect) => ('note' in effect ? noteText(effect.note) : effect.type)),
      )
      performing.now()
    },
    onError: (error) => failures.push(error),
  })
  return { machine, clock, batches, failures, performing, loop }
}

const noteText = (note: object) => ('reason' in note ? String(note.reason) : '')

/** Waits until all pending promises, and those that follow, are settled. */
const quiet = () => new Promise<void>((resolve) => setImmediate(resolve))

describe('the event loop', () => {
  it('steps everything that arrived in one tick, then performs it as one batch', async () => {
    const { machine, batches, loop } = looped()
    for (const reason of ['a', 'b', 'c']) loop.push(overrun(reason))
    assert.deepEqual(machine.steps, [], 'a push steps nothing by itself')
    await quiet()
    assert.deepEqual(machine.steps, ['a', 'b', 'c'])
    assert.deepEqual(batches, [['a', 'b', 'c']])
  })

  it('leaves a deadline that falls due during a slow step to the timer', async () => {
    const { machine, clock, loop } = looped()
    const step = machine.step.bind(machine)
    machine.deadline = 0
    machine.step = (event) => {
      machine.next = clock.now() + 1
      clock.advance(5)
      return step(event)
    }
    loop.push(overrun('a'))
    await quiet()
    assert.deepEqual(machine.steps, ['a', 'deadline'])
    assert.deepEqual(clock.timerDeadlines, [6])
  })

  it('collects the next batch while one is performed', async () => {
    const { batches, performing, loop } = looped()
    performing.now = () => {
      performing.now = () => undefined
      loop.push(overrun('b'))
      loop.push(overrun('c'))
    }
    loop.push(overrun('a'))
    await quiet()
    assert.deepEqual(batches, [['a'], ['b', 'c']])
  })

  it('arms one timer, for the next deadline, and steps it when it is due', async () => {
    const { machine, clock, loop } = looped()
    machine.deadline = 100
    loop.push(overrun('a'))
    await quiet()
    assert.deepEqual(clock.timerDeadlines, [100])
    machine.deadline = 50
    loop.push(overrun('b'))
    await quiet()
    assert.deepEqual(clock.timerDeadlines, [50])
    clock.advance(49)
    await quiet()
    assert.deepEqual(machine.steps, ['a', 'b'])
    machine.next = 80
    clock.advance(1)
    await quiet()
    assert.deepEqual(machine.steps, ['a', 'b', 'deadline'])
    assert.deepEqual(clock.timerDeadlines, [80])
  })

  it('arms no timer if no deadline is set', async () => {
    const { clock, loop } = looped()
    loop.push(overrun('a'))
    await quiet()
    assert.deepEqual(clock.timerDeadlines, [])
  })

  it('steps a due deadline in the batch of the events, after them', async () => {
    const { machine, batches, loop } = looped()
    machine.deadline = 0
    loop.push(overrun('a'))
    await quiet()
    assert.deepEqual(machine.steps, ['a', 'deadline'])
    assert.equal(batches.length, 1)
  })

  it('steps a deadline that came due while a batch was performed', async () => {
    const { machine, clock, performing, loop } = looped()
    machine.deadline = 10
    performing.now = () => clock.advance(20)
    loop.push(overrun('a'))
    await quiet()
    performing.now = () => undefined
    clock.advance(0)
    await quiet()
    assert.deepEqual(machine.steps, ['a', 'deadline'])
  })

  it('fails on a deadline that stays due after its step', async () => {
    const { machine, failures, loop } = looped()
    machine.deadline = 0
    machine.next = 0
    loop.push(overrun('a'))
    await quiet()
    assert.ok(failures[0] instanceof InvariantError)
    assert.match(String(failures[0]), /deadline is satisfied: test/)
    assert.ok(machine.steps.length < 200)
  })

  it('fails once when a performance fails, and steps nothing after it', async () => {
    const { machine, clock, failures, performing, loop } = looped()
    machine.deadline = 10
    performing.now = () => {
      throw new Error('a bug')
    }
    loop.push(overrun('a'))
    await quiet()
    loop.push(overrun('b'))
    clock.advance(100)
    await quiet()
    assert.deepEqual(machine.steps, ['a'])
    assert.deepEqual(failures.map(String), ['Error: a bug'])
    assert.deepEqual(clock.timerDeadlines, [])
    assert.ok(loop.isClosed)
  })

  it('fails when the machine throws', async () => {
    const { machine, failures, batches, loop } = looped()
    machine.throws = true
    loop.push(overrun('a'))
    await quiet()
    assert.deepEqual(failures.map(String), ['Error: a bug'])
    assert.deepEqual(batches, [])
  })

  it('steps nothing after it was closed, not even waiting events', async () => {
    const { machine, clock, failures, performing, loop } = looped()
    machine.deadline = 10
    performing.now = () => {
      loop.push(overrun('b'))
      loop.close()
    }
    loop.push(overrun('a'))
    await quiet()
    clock.advance(100)
    loop.push(overrun('c'))
    await quiet()
    assert.deepEqual(machine.steps, ['a'])
    assert.deepEqual(failures, [])
    assert.deepEqual(clock.timerDeadlines, [])
  })

  it('performs nothing if it was closed before its first batch', async () => {
    const { batches, loop } = looped()
    loop.push(overrun('a'))
    loop.close()
    await quiet()
    assert.deepEqual(batches, [])
  })
})
