import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createProblemReporter } from '../../src/ports/problem-reporter.ts'

function reportsFor(outcomes: readonly unknown[]): string[] {
  const reports: string[] = []
  const report = createProblemReporter(
    ({ active, reason }) => reports.push(active ? `failed (${reason})` : 'cleared'),
    { code: 'seed-unreachable', subject: 'seed.example' },
  )
  for (const outcome of outcomes) report(outcome)
  return reports
}

test('a problem is reported only when it begins, changes or ends', () => {
  const outcomes = [undefined, new Error('refused'), 'refused', 'timeout', undefined, undefined]
  assert.deepEqual(reportsFor(outcomes), ['failed (refused)', 'failed (timeout)', 'cleared'])
})

// Node throws such an error when every address of a host name refuses the connection.
test('an error without a message does not count as success', () => {
  assert.deepEqual(reportsFor([new AggregateError([])]), ['failed ()'])
})
