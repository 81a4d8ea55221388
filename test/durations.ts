/** Remembers how long test files take, so that a run's length is known and slow files start first. */

import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { projectRoot } from './project-root.ts'
import { concurrencyLimitOf, needsRoot } from './tiers.ts'

/** Seconds by test file, with other files running beside it. */
export type Durations = ReadonlyMap<string, number>

const durationsFile = join(import.meta.dirname, 'durations.json')
/** The guess for a real-host test that has not been timed yet. */
const unknownSeconds = 60
/** A file that takes this long could keep a run going alone if it started late. */
const slowSeconds = 60
/** Most quick and long tests take about this long. Only the slower ones are worth an entry. */
const usualSeconds = 1
const recordedSecondsMin = 3
/** How many files run at once on average. A third starts only beside tests that wait, as real-host tests mostly do. */
const concurrency = { realHosts: 2.5, others: 2 }

export const readDurations = (): Durations =>
  new Map(Object.entries(JSON.parse(readFileSync(durationsFile, 'utf8'))))

export const secondsOf = (file: string, durations: Durations): number =>
  durations.get(file) ?? (needsRoot(file) ? unknownSeconds : usualSeconds)

/** Estimates how long `npm test` takes for these files. */
export function estimateSeconds(files: readonly string[], durations: Durations): number {
  const estimate = (round: readonly string[]): number => {
    const seconds = round.map((file) => secondsOf(file, durations))
    const shares = round.map((file) => {
      const usual = needsRoot(file) ? concurrency.realHosts : concurrency.others
      return secondsOf(file, durations) / Math.min(usual, concurrencyLimitOf(file))
    })
    return Math.max(...seconds, sum(shares))
  }
  return sum(inRounds(files).map(estimate))
}

/** Real-host tests run after the others, whose load would starve their agents. */
export const inRounds = (files: readonly string[]): (readonly string[])[] => [
  files.filter((file) => !needsRoot(file)),
  files.filter(needsRoot),
]

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)

/** Replaces the entries of the measured files, and drops those of files that are gone. */
export function recordDurations(measured: Durations): void {
  const entries = [...new Map([...readDurations(), ...measured])]
    .filter(([file]) => existsSync(join(projectRoot, file)))
    .filter(([file, seconds]) => needsRoot(file) || seconds >= recordedSecondsMin)
    .map(([file, seconds]) => [file, Math.ceil(seconds)])
    .sort()
  writeFileSync(durationsFile, `${JSON.stringify(Object.fromEntries(entries), undefined, 2)}\n`)
}

/**
 * Orders files so that the cores stay busy. Slow files come first. The files that allow only one other beside them
 * follow together, and those that run alone come last, when the others are ending anyway.
 */
export function inStartOrder(files: Iterable<string>, durations: Durations): string[] {
  const phaseOf = (file: string): number => {
    const limit = concurrencyLimitOf(file)
    if (limit === 1) return 3
    if (limit === 2) return 1
    return secondsOf(file, durations) >= slowSeconds ? 0 : 2
  }
  return [...files].sort(
    (a, b) => phaseOf(a) - phaseOf(b) || secondsOf(b, durations) - secondsOf(a, durations),
  )
}
