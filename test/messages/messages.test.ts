/** Checks that every code has a message under one topic, in whole sentences, with a fix. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { StoreErrorCode } from '../../src/adapters/store/store-error.ts'
import type { SocketError } from '../../src/api/socket.ts'
import type { FailureCode } from '../../src/core/vocabulary/note.ts'
import { isProblemDefinition } from '../../src/messages/catalogue.ts'
import { failures, messages, topics } from '../all-features.ts'

/** The type checker verifies that these codes are among the failures of a start. */
export type OfStart = Known<SocketError['code'] | StoreErrorCode>
type Known<C extends FailureCode> = C

const sentences = /^([A-Z`]|starling ).*[.)]$/s

test('every code is declared once', () => {
  const declared = [...topics.values()].flatMap((table) => [...table.keys()])
  assert.deepEqual(declared.sort(), [...messages.keys()].sort())
})

test('each problem says how to check it, and what to do', () => {
  for (const [code, definition] of messages) {
    if (!isProblemDefinition(definition)) continue
    assert.match(definition.check, /`[^`]+`/, `${code}: a command that checks`)
    for (const note of definition.examples) assert.notEqual(definition.describe(note).fix, '', code)
  }
})

test('meanings are sentences, and messages and advice are lines without a full stop', () => {
  for (const [code, definition] of messages) {
    assert.match(definition.meaning, sentences, code)
    for (const note of definition.examples) {
      const { message: text, fix } = definition.describe(note)
      for (const line of [text, fix]) assert.doesNotMatch(line, /\.$|\n/, code)
      assert.notEqual(text, '', code)
    }
  }
  for (const [code, { meaning, fix }] of failures) {
    assert.match(meaning, sentences, code)
    assert.match(fix, sentences, code)
  }
})

test('advice to evict gives the id, because nodes can share both name and address', () => {
  const advised = [...messages].flatMap(([code, definition]) => {
    return definition.examples.flatMap((note) => {
      const { message: text, fix } = definition.describe(note)
      const nodes = `${text} ${fix}`.match(/(?<=starling (evict|admin (admit|revoke)) )[^\s,)]+/g)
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
