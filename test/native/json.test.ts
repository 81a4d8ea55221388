/** Compares the JSON reader of the C programs with Node's. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { compileCProgram } from '../../simulations/lab/compiler.ts'
import { fc } from '../seed.ts'

const program = compileCProgram(
  ...['json-view.c', '../../native/json.c'].map((name) => new URL(name, import.meta.url)),
)
const keys = ['n', 'no', 'o']

const space = fc.constantFrom('', '', ' ', '\r\n\t')
const spaced = (token: fc.Arbitrary<string>) =>
  fc.tuple(space, token, space).map((parts) => parts.join(''))
const stringOf = (...pieces: string[]) =>
  fc.array(fc.constantFrom(...pieces), { maxLength: 3 }).map((parts) => `"${parts.join('')}"`)
const awkwardPieces = [...'{}[],: né', '\\"', '\\/', '\\u0000', '\\ud83d']
const anyString = stringOf(...awkwardPieces, '\\\\')
/** No key contains a backslash: once Node 24 has read `{"a":1,"\\":1}`, it reads `{"a":1,"\u006F":1}` as the same. */
const anyKey = fc.oneof(stringOf('n', 'o', '\\u006e', '\\u006F', '\\n'), stringOf(...awkwardPieces))
/** Texts are drawn as tokens, because `JSON.stringify` writes neither repeated keys nor needless escapes. */
const { value: anyText } = fc.letrec<{ value: string }>((tie) => {
  const member = fc.tuple(spaced(anyKey), tie('value')).map((pair) => pair.join(':'))
  const listOf = (item: fc.Arbitrary<string>) =>
    spaced(fc.array(item, { maxLength: 4 }).map((items) => items.join()))
  const value = fc.oneof(
    { maxDepth: 4 },
    fc.constantFrom('null', 'true', 'false', '0', '-1.5E+3'),
    anyString,
    listOf(tie('value')).map((items) => `[${items}]`),
    listOf(member).map((members) => `{${members}}`),
  )
  return { value: spaced(value) }
})

test('a null does not end an array', () => assertAgreement(['[null, 1, null, 2]']))
test('the last of two equal keys counts', () => assertAgreement(['{"n": true, "n": false}']))
test('a key may have escapes', () => assertAgreement(['{"n\\u006F": 1}']))
test('both readers agree on drawn texts', () =>
  assertAgreement(fc.sample(anyText, Number(process.env.FUZZ ?? 20_000))))

function assertAgreement(texts: readonly string[]): void {
  const options = { input: texts.join('\0'), encoding: 'utf8', maxBuffer: 2 ** 30 } as const
  const views = execFileSync(program, keys, options).split('\0')
  for (const [at, text] of texts.entries())
    assert.deepEqual(JSON.parse(views[at] ?? ''), viewOf(JSON.parse(text)), text)
}

/** What json-view.c should print. */
function viewOf(source: unknown): object {
  const isObject = typeof source === 'object' && source !== null && !Array.isArray(source)
  const members = new Map(isObject ? Object.entries(source) : [])
  const items = Array.isArray(source) ? source.filter((item) => item !== null) : []
  return {
    source,
    text: typeof source === 'string' ? source : '',
    isTrue: source === true,
    found: keys.map((key) => members.get(key) ?? null),
    inside: isObject
      ? Object.fromEntries([...members].map(([key, value]) => [key, viewOf(value)]))
      : items.map(viewOf),
  }
}
