/** Tests what browsers are told: only changes, computed once for all, and nothing while nobody asks. */

import assert from 'node:assert/strict'
import { beforeEach, describe, test } from 'node:test'
import { setImmediate as settle } from 'node:timers/promises'
import type { LogNote } from '../../../src/core/vocabulary/note.ts'
import { UpdateFeed } from '../../../src/features/page/update-feed.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'

let clock: ManualClock
let text: string
let counts: Record<'snapshots' | 'surveys', number>
/** How long it takes to create a snapshot. */
let costMs: number
let health: () => Promise<{ well: boolean }>
let listener: ((note: LogNote) => void) | undefined
let noted: LogNote[]
let feed: UpdateFeed

beforeEach(() => {
  clock = new ManualClock()
  text = 'calm'
  counts = { snapshots: 0, surveys: 0 }
  costMs = 0
  health = () => new Promise(() => undefined)
  noted = []
  feed = new UpdateFeed({
    createSnapshotter: () => () => {
      counts.snapshots += 1
      clock.advance(costMs)
      return { head: {}, lists: { nodes: new Map([['a', { text }]]) } }
    },
    formatEvent: ({ note: { code } }) => ({ code }),
    recent: (count) => noted.slice(-count).map((each) => ({ note: each, timeMs: 0 })),
    watch: (given) => {
      listener = given
      return () => {
        listener = undefined
      }
    },
    health: () => {
      counts.surveys += 1
      return health()
    },
    clock,
    wallMs: () => clock.now(),
  })
})

function note(reported: LogNote): void {
  noted.push(reported)
  listener?.(reported)
}

/** Returns a viewer, which waits and then polls. */
function createViewer(version = '') {
  return (waitMs = 0): string => {
    clock.advance(waitMs)
    const answer = JSON.parse(feed.read(version).join(''))
    version = answer.version
    return `${answer.isWhole ? 'whole ' : ''}${JSON.stringify(answer.updates)}`
  }
}

describe('a viewer', () => {
  test('gets everything first, and then changes at most once a second', () => {
    const poll = createViewer()
    assert.match(poll(), /^whole .*"calm"/)
    text = 'odd'
    assert.equal(poll(999), '[]')
    assert.equal(
      poll(1),
      '[{"change":{"lists":{"nodes":{"set":[["a",{"text":"odd"}]],"gone":[]}}},"events":[],"missed":0}]',
    )
    assert.equal(poll(1_000), '[]')
  })

  test('catches up in order, or starts over if it is far behind', () => {
    const quick = createViewer()
    const slow = createViewer()
    const change = (times: number) => {
      for (let at = 0; at < times; at += 1) {
        text = `${times}-${at}`
        quick(1_000)
      }
    }
    slow()
    change(2)
    assert.match(slow(), /^\[.*"2-0".*"2-1"/)
    change(9)
    assert.match(slow(), /^whole .*"9-8"/)
  })

  test('starts over with a version of an earlier agent', () => {
    for (const version of ['0badc0de.0', 'x', '.']) assert.match(createViewer(version)(), /^whole /)
  })

  test('sees each event once, also those from before it came', () => {
    note({ code: 'in-sync', by: 'peer' })
    createViewer()()
    note({ code: 'kernel-forbidden' })
    text = 'odd'
    for (const poll of [createViewer(), createViewer()])
      assert.deepEqual((poll() + poll(1_000)).match(/in-sync|kernel-forbidden/g), [
        'in-sync',
        'kernel-forbidden',
      ])
  })

  test('is told how many events did not fit', () => {
    const poll = createViewer()
    poll()
    for (let index = 0; index < 130; index += 1) note({ code: 'kernel-forbidden' })
    assert.match(poll(1_000), /"missed":30/)
  })
})

test('all viewers share a snapshot, and nothing is kept without one', () => {
  for (let viewer = 0; viewer < 20; viewer += 1) createViewer()()
  assert.deepEqual(counts, { snapshots: 1, surveys: 1 })
  clock.advance(90_000)
  assert.deepEqual([listener, clock.timerDeadlines, counts.snapshots], [undefined, [], 1])
})

test('slow snapshots are taken less often, but still every few seconds', () => {
  const poll = createViewer()
  poll()
  costMs = 30
  poll(1_000)
  poll(2_999)
  assert.equal(counts.snapshots, 2)
  costMs = 1_000
  poll(1)
  poll(5_000)
  assert.equal(counts.snapshots, 4)
})

test('the hosts are asked more often while one is not well, and a failed survey is unknown', async () => {
  const poll = createViewer()
  const surveyAfter = async (waitMs: number) => {
    poll(waitMs)
    await settle()
    return poll(1_000)
  }
  health = async () => ({ well: true })
  assert.match(await surveyAfter(0), /"health":\{"well":true\}/)
  health = async () => ({ well: false })
  assert.equal(await surveyAfter(7_000), '[]')
  assert.match(await surveyAfter(1_000), /"health":\{"well":false\}/)
  health = () => Promise.reject(new Error('busy'))
  assert.match(await surveyAfter(4_000), /"health":null/)
})
