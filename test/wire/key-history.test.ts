/** Tests which key changes a host takes, whatever it has missed. */

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import { type NodeId, recordLimits } from '../../src/core/records/record.ts'
import {
  type ClusterKeyChange,
  clusterKeyFromHex,
  encodeKeyChange,
  parseKeyChange,
} from '../../src/wire/cluster-key.ts'
import {
  applyInvitation,
  applyKeyChange,
  classifyKey,
  createKeyChange,
  isTaken,
  type KeyClassification,
  type KeyHistory,
  offerOfInvitation,
  offerOfLine,
} from '../../src/wire/key-history.ts'

const [a, b, c, d] = ['a', 'b', 'c', 'd'] as [NodeId, NodeId, NodeId, NodeId]
const first: KeyHistory = { key: '12'.repeat(32), changes: [] }

let draws = 0
function drawRandom(): string {
  draws += 1
  return createHash('sha256').update(`${draws}`).digest('hex')
}

interface Rotation {
  readonly line: ClusterKeyChange
  readonly history: KeyHistory
}

/** Rotates on a host whose earlier rotations have finished, or with `isWaiting`, on one that waits for them all. */
function rotate(
  before: KeyHistory,
  { leaving = [] as NodeId[], members = [a, b, c, d], isWaiting = false } = {},
): Rotation {
  const formerKeys = isWaiting ? before.changes.map(({ former }) => former) : []
  const keyIds = [before.key, ...formerKeys].map((key) => clusterKeyFromHex(key).id)
  const staying = members.filter((node) => !leaving.includes(node))
  const line = createKeyChange(before, { random: drawRandom(), keyIds, staying, leaving })
  return { line, history: applyKeyChange(before, line, keyIds) }
}

function rotateOften(before: KeyHistory, times: number, isWaiting = false): Rotation {
  const members = [a, b, c, d].filter((node) => !before.changes.at(-1)?.lockedOut.includes(node))
  let last = rotate(before, { members, isWaiting })
  for (let done = 1; done < times; done += 1) last = rotate(last.history, { members, isWaiting })
  return last
}

const classifyKeyChange = (
  line: ClusterKeyChange,
  history: KeyHistory,
  self?: NodeId,
): KeyClassification => classifyKey(offerOfLine(line), history, self)

const succeedsKey = (history: KeyHistory, key: string): boolean =>
  isTaken(classifyKey(history, { key, changes: [] }))

const withoutHistory = ({ key }: KeyHistory): KeyHistory => ({ key, changes: [] })

test('a line survives its encoding, and its key tells its serial', () => {
  const { line } = rotate(first, { leaving: [d] })
  assert.deepEqual(parseKeyChange(encodeKeyChange(line)), line)
  assert.equal(clusterKeyFromHex(line.key).serial, line.serial)
})

test('a host that has missed any number of rotations takes the current line or key', () => {
  const second = rotate(first, { leaving: [d] })
  const { line, history } = rotateOften(second.history, 50)
  for (const restored of [first, second.history, withoutHistory(second.history)]) {
    assert.equal(classifyKeyChange(line, restored, undefined), 'later')
    assert.ok(succeedsKey(withoutHistory(history), restored.key))
    assert.ok(!succeedsKey(restored, history.key))
  }
})

test('no host goes back to an earlier key, even without a history', () => {
  const second = rotate(first)
  const { history } = rotateOften(second.history, 3)
  for (const current of [history, withoutHistory(history)])
    assert.equal(classifyKeyChange(second.line, current, c), 'foreign')
})

test('the line and the key of another cluster are refused', () => {
  const other = rotateOften({ key: '34'.repeat(32), changes: [] }, 2)
  assert.equal(classifyKeyChange(other.line, first, 'e' as NodeId), 'foreign')
  assert.ok(!succeedsKey(other.history, first.key))
})

test('a line of version 0.3.0 brings back a host that is on its roster', () => {
  const { base: _, ...line } = rotate({ key: '34'.repeat(32), changes: [] }, { leaving: [d] }).line
  assert.equal(classifyKeyChange(line, first, c), 'later')
  assert.equal(classifyKeyChange(line, first, d), 'foreign')
})

test('a lock-out wins against any routine rotations of the same time', () => {
  const lockOut = rotate(first, { leaving: [c] })
  for (const times of [1, 2, 20])
    for (const isWaiting of [true, false]) {
      const routine = rotateOften(first, times, isWaiting)
      assert.match(classifyKeyChange(lockOut.line, routine.history, a), /^(winning-rival|later)$/)
      assert.match(classifyKeyChange(routine.line, lockOut.history, b), /^(losing-rival|foreign)$/)
    }
})

test('a lock-out wins whatever the clock of version 0.3.0 has said', () => {
  const lockOut = rotate(first, { leaving: [c] })
  const routine = { ...rotate(first).line, serial: Date.UTC(2100, 0) }
  assert.ok(lockOut.line.serial > routine.serial, 'that version goes by the serial')
  const early = { ...lockOut.line, serial: 1 }
  const history = applyKeyChange(first, routine, undefined)
  assert.equal(classifyKeyChange(early, history, a), 'winning-rival')
  assert.equal(
    classifyKeyChange(routine, applyKeyChange(first, early, undefined), b),
    'losing-rival',
  )
})

test('of two lock-outs at once neither is lost, and one that has both wins', () => {
  const onA = rotate(first, { leaving: [d] })
  const onB = rotate(first, { leaving: [c] })
  assert.equal(classifyKeyChange(onA.line, onB.history, b), 'conflicting-rival')
  assert.equal(classifyKeyChange(onB.line, onA.history, a), 'conflicting-rival')
  const both = rotate(onA.history, { members: [a, b, c], leaving: [c], isWaiting: true })
  assert.equal(classifyKeyChange(both.line, onB.history, b), 'winning-rival')
})

test('a line from a host that has missed a lock-out is refused', () => {
  const locked = rotate(first, { leaving: [d] })
  const later = rotate(locked.history, { members: [a, b, c] })
  const stale = rotate(first, { leaving: [b, c] })
  assert.ok(stale.line.serial > later.line.serial)
  for (const current of [later.history, withoutHistory(later.history)])
    assert.equal(classifyKeyChange(stale.line, current, a), 'foreign')
})

test('a key that would bring a node back is refused, whichever way it comes', () => {
  const locked = rotate(first, { leaving: [d] })
  const later = rotate(locked.history, { members: [a, b, c] })
  const skipped = applyKeyChange(first, later.line, undefined)
  const rival = rotate(first, { leaving: [c, 'e' as NodeId] })
  const afterRival = rotate(rival.history, { members: [a, b, d] })
  const cases = [
    [rival, locked.history],
    [rival, later.history],
    [rival, skipped],
    [afterRival, locked.history],
    [afterRival, { ...later.history, lockedOut: [{ node: d, name: '' }] }],
    [
      { ...rival, history: applyInvitation(first, offerOfInvitation(rival.history, [])) },
      locked.history,
    ],
  ] as const
  for (const [{ line, history }, own] of cases) {
    const verdict = classifyKeyChange(line, own)
    assert.ok(!isTaken(verdict), verdict)
    for (const offer of [
      history,
      offerOfInvitation(history, undefined),
      offerOfInvitation(history, []),
    ])
      assert.equal(classifyKey(offer, own), verdict)
  }
})

test('history and line stay small while a host never switches, whose key stays accepted', () => {
  let last = rotate(first)
  const lengths: number[] = []
  for (let count = 0; count < 200; count += 1) {
    last = rotate(last.history, { leaving: [`thief-${1_000 + count}` as NodeId], isWaiting: true })
    lengths.push(encodeKeyChange(last.line).length)
  }
  assert.equal(lengths[100], lengths[199])
  assert.equal(last.history.changes.length, recordLimits.keyProofs - 1)
  assert.equal(last.history.changes[0]?.former, first.key)
  assert.equal(classifyKeyChange(last.line, first, d), 'next')
})
