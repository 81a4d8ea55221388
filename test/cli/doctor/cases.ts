/** Runs table-driven tests of `starling doctor` checks. Each case changes some host facts and expects a verdict. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Fact, known, unknown } from '../../../src/adapters/doctor/fact.ts'
import type { Check, Facts, Verdict } from '../../../src/cli/doctor/check.ts'

export type Case<Known> = readonly [
  code: string,
  verdict: Verdict,
  what: RegExp,
  change: Partial<Known>,
]

export const unseen: Fact<never> = unknown('it is not to be seen', 'look at the host')

export const filter = (...lines: readonly string[]) => ({
  iptables: known([
    {
      family: 4 as const,
      program: 'iptables-nft',
      saved: ['*filter', ...lines, 'COMMIT'].join('\n'),
    },
  ]),
})

export function testChecks<Known extends Facts>(
  checks: readonly Check<Known>[],
  sound: () => Known,
  cases: readonly Case<Known>[],
): void {
  test('finds nothing wrong with a healthy host', () => {
    const findings = checks.flatMap(({ judge }) => judge(sound()))
    assert.deepEqual(
      findings.filter(({ verdict }) => verdict !== 'ok'),
      [],
    )
  })

  for (const [code, verdict, what, change] of cases) {
    test(`${code} is ${verdict}: ${what.source}`, () => {
      const findings = checks
        .filter((check) => check.code === code)
        .flatMap(({ judge }) => judge({ ...sound(), ...change }))
      const finding = findings.find(({ message }) => what.test(message))
      assert.equal(finding?.verdict, verdict, JSON.stringify(findings))
      assert.equal(finding?.mend === '', verdict === 'ok', 'what is not well has a fix')
    })
  }

  test('has a case for each of its lines that is not ok', () => {
    const tried = new Set(cases.filter(([, verdict]) => verdict !== 'ok').map(([code]) => code))
    assert.deepEqual(
      checks.map(({ code }) => code).filter((code) => !tried.has(code)),
      [],
    )
  })
}
