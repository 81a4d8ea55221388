/** Tests that the page's verdict follows lasting changes, and no others. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SteadyVerdict, type Verdict } from '../../../src/features/page/browser/steady-verdict.ts'

const tones: Readonly<Record<string, Verdict['tone']>> = {
  g: 'good',
  u: 'unknown',
  w: 'warn',
  b: 'bad',
}

/** Each letter stands for the tone of one second. */
for (const [what, given, shown] of [
  ['a host that returns', 'wwwbgbgggg', 'wwwwwwwwgg'],
  ['a comparison of records', 'ggbggbbgg', 'ggggggggg'],
  ['a fault that changes its kind', 'ggwbwbwb', 'ggggwwww'],
  ['the first answer', 'uug', 'uug'],
] as const)
  test(`the verdict does not flicker during ${what}`, () => {
    const steady = new SteadyVerdict()
    const next = (letter: string, at: number) =>
      steady.next({ tone: tones[letter] ?? 'good', label: letter, text: '' }, at * 1_000).label
    assert.equal([...given].map(next).join(''), shown)
  })
