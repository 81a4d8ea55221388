/** Checks that every code has a message under one topic, in whole sentences, with a fix. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SocketError } from '../../src/adapters/api/socket.ts'
import type { StoreErrorCode } from '../../src/adapters/store/store-error.ts'
import type { FailureCode } from '../../src/core/failure-code.ts'
import { problemCodes } from '../../src/core/problem.ts'
import { failures } from '../../src/messages/failures.ts'
import { codes, isProblem, messageOf, topics } from '../../src/messages/messages.ts'

/** The type checker verifies that these codes are among the failures of a start. */
export type OfStart = Known<SocketError['code'] | StoreErrorCode>
type Known<C extends FailureCode> = C

const sentences = /^([A-Z`]|starling ).*[.)]$/s

test('every code has one topic', () => {
  const listed = [...topics.values()].flatMap((those) => [...those.keys()])
  assert.deepEqual(listed.sort(), [...codes].sort())
})

test('problems are exactly the codes that status can show, and each says what to do', () => {
  const problems = codes.filter((code) => {
    const message = messageOf(code)
    return message !== undefined && isProblem(message)
  })
  assert.deepEqual(problems.sort(), [...problemCodes].sort())
  for (const code of problems) {
    const message = messageOf(code)
    assert.ok(message && isProblem(message))
    assert.match(message.check, /`[^`]+`/, `${code}: a command that checks`)
    for (const note of message.examples) assert.notEqual(message.describe(note).mend, '', code)
  }
})

test('meanings are sentences, and messages and advice are lines without a full stop', () => {
  for (const code of codes) {
    const message = messageOf(code)
    assert.match(message?.meaning ?? '', sentences, code)
    for (const note of message?.examples ?? []) {
      const { message: text, mend } = message?.describe(note) ?? { message: '', mend: '' }
      for (const line of [text, mend]) assert.doesNotMatch(line, /\.$|\n/, code)
      assert.notEqual(text, '', code)
    }
  }
  for (const [code, { meaning, fix }] of Object.entries(failures)) {
    assert.match(meaning, sentences, code)
    assert.match(fix, sentences, code)
  }
})

test('advice to evict gives the id, because nodes can share both name and address', () => {
  const advised = codes.flatMap((code) => {
    const message = messageOf(code)
    return (message?.examples ?? []).flatMap((note) => {
      const { message: text = '', mend = '' } = message?.describe(note) ?? {}
      const nodes = `${text} ${mend}`.match(/(?<=starling (evict|admin (admit|revoke)) )[^\s,)]+/g)
      return (nodes ?? []).map((node) => ({ code, node }))
    })
  })
  assert.ok(advised.length > 0)
  const isIdOrNone = /^(12D3KooW\w+|NODE(-ID)?|for|with)$/
  assert.deepEqual(
    advised.filter(({ node }) => !isIdOrNone.test(node)),
    [],
  )
})
