/** Formats the verdict of a chaos run for a terminal. */

import { median, percentile } from '../statistics.ts'
import type { ChaosResult } from './evaluation/evaluate.ts'

const violationsShownMax = 40

export function formatChaosResult(verdict: ChaosResult, replayArguments: string): string {
  const { violations, echoes, recoveryTimesMs, faultCounts, tcpMessagesEchoed, unseenLogCodes } =
    verdict
  const excused = [...echoes.excused.values()].reduce((sum, count) => sum + count, 0)
  return [
    `faults: ${[...faultCounts].map(([name, count]) => `${name} ${count}`).join(', ')}`,
    ...[...verdict.skipped].map(([why, count]) => `skipped ${count}: ${why}`),
    `echoes: ${echoes.sent} sent, ${echoes.good} good, ${excused} excused (${[...echoes.excused]
      .map(([name, count]) => `${name} ${count}`)
      .join(', ')}), ${echoes.unexcused} without excuse`,
    `excused: ${percent(excused, echoes.sent)} of all; the faults that were played allow ${percent(echoes.excusableMax, echoes.sent)}`,
    `by TCP: ${tcpMessagesEchoed} numbers went and came back`,
    'right after the last fault of a round was mended, rounds that had it:',
    ...[...recoveryTimesMs].map(([name, all]) => `  ${name.padEnd(20)}${recoveryText(all)}`),
    ...violations
      .slice(0, violationsShownMax)
      .map(({ checker, round, what }) => `  ${checker}, round ${round ?? '?'}: ${what}`),
    ...(violations.length > violationsShownMax
      ? [`  and ${violations.length - violationsShownMax} more`]
      : []),
    `events that nobody reported: ${unseenLogCodes.join(', ') || 'none'}`,
    violations.length === 0
      ? 'no violation'
      : `VIOLATED: ${violations.length === 1 ? 'once' : `${violations.length} times`}`,
    `again: npm run chaos -- ${replayArguments}`,
  ].join('\n')
}

function recoveryText(all: readonly number[]): string {
  const text = (ms: number) => `${(ms / 1_000).toFixed(1)} s`
  return `${all.length} times, median ${text(median(all))}, p99 ${text(percentile(all, 99))}, at the most ${text(Math.max(...all))}`
}

const percent = (part: number, whole: number): string =>
  `${whole === 0 ? 0 : ((100 * part) / whole).toFixed(1)} %`
