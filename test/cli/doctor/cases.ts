/** Runs table-driven tests of `starling doctor` checks. Each case changes some host facts and expects a verdict. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type HostFact, knownFact, unknownFact } from '../../../src/adapters/doctor/fact.ts'
import { parseIptablesChains } from '../../../src/adapters/firewall/iptables-chains.ts'
import type { CheckVerdict, DoctorCheck, DoctorFacts } from '../../../src/cli/doctor/check.ts'
import { analysed } from './facts.ts'

export type DoctorCase<Known> = readonly [
  code: string,
  verdict: CheckVerdict,
  what: RegExp,
  change: Partial<Known>,
]

export const unreadableFact: HostFact<never> = unknownFact(
  'it is not to be seen',
  'look at the host',
)

export const factsWithIptablesRules = (...lines: readonly string[]) =>
  factsWithIptablesTable('filter', lines)

export function factsWithIptablesTable(table: string, lines: readonly string[]) {
  const saveOutput = [`*${table}`, ...lines, 'COMMIT'].join('\n')
  return {
    iptables: knownFact([{ family: 4 as const, program: 'iptables-nft', saveOutput }]),
    firewall: analysed(parseIptablesChains(saveOutput, () => true)),
  }
}

export function registerTestsForDoctorChecks<Known extends DoctorFacts>(
  checks: readonly DoctorCheck<Known>[],
  healthyFacts: () => Known,
  cases: readonly DoctorCase<Known>[],
): void {
  test('finds nothing wrong with a healthy host', () => {
    const findings = checks.flatMap(({ evaluate }) => evaluate(healthyFacts()))
    assert.deepEqual(
      findings.filter(({ verdict }) => verdict !== 'ok'),
      [],
    )
  })

  for (const [code, verdict, what, change] of cases) {
    test(`${code} is ${verdict}: ${what.source}`, () => {
      const findings = checks
        .filter((check) => check.code === code)
        .flatMap(({ evaluate }) => evaluate({ ...healthyFacts(), ...change }))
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
