/** Remembers how long test files take, so that the slices are equally long and slow files start first. */

import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { projectRoot } from './project-root.ts'
import { concurrencyLimitOf, needsRealHost } from './tiers.ts'

/** Seconds by test file, with other files running beside it. */
export type Durations = ReadonlyMap<string, number>

const durationsFile = join(import.meta.dirname, 'durations.json')
/** The guess for a real-host test that has not been timed yet. */
const unknownSeconds = 60
/** A file that takes this long could keep a run going alone if it started late. */
const slowSeconds = 60
/** Quick and long tests are in no slice, so only the slow ones among them are worth an entry. */
const recordedSecondsMin = 10

export const readDurations = (): Durations =>
  new Map(Object.entries(JSON.parse(readFileSync(durationsFile, 'utf8'))))

export const secondsOf = (file: string, durations: Durations): number =>
  durations.get(file) ?? (needsRealHost(file) ? unknownSeconds : 0)

/** Replaces the entries of the measured files, and drops those of files that are gone. */
export function recordDurations(measured: Durations): void {
  const entries = [...new Map([...readDurations(), ...measured])]
    .filter(([file]) => existsSync(join(projectRoot, file)))
    .filter(([file, seconds]) => needsRealHost(file) || seconds >= recordedSecondsMin)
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
