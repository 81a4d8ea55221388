/** Tests what the agent remembers of its notes. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createBufferOfRecentLogNotes } from '../../../src/adapters/telemetry/recent-log-notes.ts'

const names = (count: number, history: ReturnType<typeof createBufferOfRecentLogNotes>) =>
  history.last(count).map(({ note, timeMs }) => ['name' in note && note.name, timeMs])

test('the last events are remembered with their time, oldest first, up to a limit', () => {
  let now = 0
  const history = createBufferOfRecentLogNotes(() => now, 3)
  const send = (name: string) => {
    now += 10
    history.note({ code: 'bridge-failed', name, error: '' })
  }
  assert.deepEqual(history.last(5), [])
  send('a')
  send('b')
  assert.deepEqual(names(5, history), [
    ['a', 10],
    ['b', 20],
  ])
  for (const name of ['c', 'd', 'e']) send(name)
  const all = [
    ['c', 30],
    ['d', 40],
    ['e', 50],
  ]
  assert.deepEqual(names(Number.POSITIVE_INFINITY, history), all)
  assert.deepEqual(names(2, history), all.slice(1))
  assert.deepEqual(names(0, history), [])
})
