/**
 * Tests the page's event stream: at most one message per second, only changes, encoded once for all, and no reader can
 * block the agent.
 */

import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { beforeEach, describe, test } from 'node:test'
import type { LogNote } from '../../../src/core/vocabulary/note.ts'
import {
  type ResponseStreamToBrowser,
  unsentBytesMax,
  viewersMax,
} from '../../../src/features/page/connected-viewers.ts'
import type { DiffableSnapshot } from '../../../src/features/page/snapshot-diff.ts'
import { WebPageEventStream } from '../../../src/features/page/web-page-event-stream.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'

/** Records what a browser has received, and how much of it the browser has read. */
class Viewer extends EventEmitter {
  readonly got: string[] = []
  destroyed = false
  writableLength = 0
  /** While true, the browser reads nothing. */
  isStuck = false

  write(message: Buffer, taken: () => void): boolean {
    this.got.push(String(message))
    if (this.isStuck) this.writableLength += message.length
    else taken()
    return !this.isStuck
  }

  destroy(): void {
    this.destroyed = true
    this.emit('close')
  }

  /** The names of the messages since the last call. */
  names(): string[] {
    return this.got.splice(0).map((message) => /^event: (.*)$/m.exec(message)?.[1] ?? '')
  }
}

let clock: ManualClock
let snapshot: DiffableSnapshot
let asked: number
/** How long it takes to create a snapshot. */
let costMs: number
let failures: unknown[]
let note: (note: LogNote) => void
let noted: LogNote[]
let stream: WebPageEventStream

beforeEach(() => {
  clock = new ManualClock()
  snapshot = boardWith('calm')
  asked = 0
  costMs = 0
  failures = []
  noted = []
  stream = new WebPageEventStream({
    createSnapshotter: () => () => {
      asked += 1
      clock.advance(costMs)
      return snapshot
    },
    formatEvent: ({ note: { code } }) => ({ code }),
    recent: (count) => noted.slice(-count).map((each) => ({ note: each, timeMs: 0 })),
    watch: (listener) => {
      note = (reported) => {
        noted.push(reported)
        listener(reported)
      }
      return () => undefined
    },
    clock,
    wallMs: () => clock.now(),
    onError: (thrown) => failures.push(thrown),
  })
})

const boardWith = (text: string): DiffableSnapshot => ({
  head: { phase: 'in-sync' },
  lists: { nodes: new Map([['a', { text }]]) },
})

function join(viewer = new Viewer()): Viewer {
  stream.addViewer(viewer as unknown as ResponseStreamToBrowser)
  return viewer
}

describe('a viewer', () => {
  test('gets everything first, and then changes at most once a second', () => {
    const viewer = join()
    assert.deepEqual(viewer.names(), ['beat', 'snapshot', 'events'])
    snapshot = boardWith('odd')
    clock.advance(999)
    assert.deepEqual(viewer.names(), [])
    clock.advance(1)
    assert.deepEqual(viewer.got, [
      'event: change\ndata: {"lists":{"nodes":{"set":[["a",{"text":"odd"}]],"gone":[]}}}\n\n',
    ])
    viewer.names()
    clock.advance(1_000)
    assert.deepEqual(viewer.names(), [], 'nothing has changed')
  })

  test('gets the same as the others if it comes later', () => {
    join()
    snapshot = boardWith('odd')
    clock.advance(1_000)
    const later = join()
    assert.match(later.got[1] ?? '', /"odd"/)
  })

  test('sees events, and those from before it came', () => {
    note({ code: 'in-sync', by: 'peer' })
    const viewer = join()
    assert.match(viewer.got[2] ?? '', /"in-sync"/)
    viewer.names()
    note({ code: 'kernel-forbidden' })
    clock.advance(1_000)
    assert.deepEqual(viewer.got, [
      'event: events\ndata: {"events":[{"code":"kernel-forbidden"}],"missed":0}\n\n',
    ])
  })

  test('sees an event once, even if it happens between two messages', () => {
    join()
    note({ code: 'kernel-forbidden' })
    const second = join()
    clock.advance(1_000)
    assert.equal(second.got.join('').split('kernel-forbidden').length - 1, 1)
  })

  test('is told how many events did not fit', () => {
    const viewer = join()
    for (let index = 0; index < 130; index += 1) note({ code: 'kernel-forbidden' })
    viewer.names()
    clock.advance(1_000)
    assert.match(viewer.got[0] ?? '', /"missed":30/)
  })
})

test('shares a board that is computed once for all, and never without viewers', () => {
  const viewers = [join(), join(), join()]
  assert.equal(asked, 1)
  clock.advance(1_000)
  assert.equal(asked, 2)
  for (const viewer of viewers) viewer.destroy()
  assert.deepEqual(clock.timerDeadlines, [])
  note({ code: 'kernel-forbidden' })
  assert.equal(asked, 2)
})

test('gets slow boards less often, but still every few seconds', () => {
  join()
  costMs = 30
  clock.advance(1_000)
  asked = 0
  clock.advance(2_999)
  assert.equal(asked, 0)
  costMs = 1_000
  clock.advance(1)
  assert.equal(asked, 1)
  clock.advance(5_000)
  assert.equal(asked, 2)
})

test('is refused if there are too many', () => {
  for (let index = 0; index < viewersMax; index += 1) {
    assert.equal(stream.isFull, false)
    join()
  }
  assert.equal(stream.isFull, true)
})

describe('a slow viewer', () => {
  test('is dropped once too much waits for it, without affecting others', () => {
    const slow = join()
    const quick = join()
    slow.isStuck = true
    for (let index = 0; !slow.destroyed; index += 1) {
      assert.ok(slow.writableLength <= unsentBytesMax + 200_000, `${slow.writableLength}`)
      snapshot = boardWith(`${index}`.padEnd(100_000, 'x'))
      clock.advance(1_000)
    }
    snapshot = boardWith('after')
    quick.names()
    clock.advance(1_000)
    assert.match(quick.got.join(''), /"after"/)
    assert.equal(quick.destroyed, false)
  })

  test('has time for the first message, however large it is', () => {
    snapshot = boardWith('x'.repeat(2 * unsentBytesMax))
    const slow = new Viewer()
    slow.isStuck = true
    join(slow)
    snapshot = boardWith('calm')
    clock.advance(1_000)
    assert.equal(slow.destroyed, false)
  })

  test('is dropped if it reads nothing between two beats', () => {
    const stuck = join()
    stuck.isStuck = true
    for (let beat = 0; beat < 2; beat += 1) {
      assert.equal(stuck.destroyed, false)
      clock.advance(15_000)
    }
    assert.equal(stuck.destroyed, true)
  })
})

test('a board that fails ends the viewers, but not the agent', () => {
  const viewer = join()
  snapshot = { head: { size: 1n }, lists: {} }
  clock.advance(1_000)
  assert.equal(viewer.destroyed, true)
  assert.equal(failures.length, 1)
  assert.deepEqual(clock.timerDeadlines, [])
})

test('closing ends every viewer', () => {
  const viewer = join()
  stream.close()
  assert.equal(viewer.destroyed, true)
  assert.deepEqual(clock.timerDeadlines, [])
})
