/** Runs a benchmark with an earlier version and with this one in turns, and sets their figures side by side. */

import { buildEarlierVersion } from '../simulations/chaos/earlier-version.ts'
import { median } from '../simulations/statistics.ts'
import { compare, type Figure, type Report } from './benchmark.ts'
import { program } from './cluster.ts'

export interface Earlier {
  readonly commit: string
  readonly program: string
}

/** Undefined if this clone lacks the commit. */
export async function earlierVersion(commit: string): Promise<Earlier | undefined> {
  const built = await buildEarlierVersion(commit)
  return built === undefined ? undefined : { commit, program: built }
}

/** Each figure is the median of the turns. Goals and percentiles of single turns are left out. */
export async function inTurns(
  measure: (program: string) => Promise<Report>,
  earlier: Earlier,
  turns: number,
): Promise<Report> {
  const theirs: Report[] = []
  const ours: Report[] = []
  while (ours.length < turns) {
    theirs.push(await measure(earlier.program))
    ours.push(await measure(program))
  }
  const { figures = [], notes = [] } = ours[0] ?? {}
  return {
    figures: figures.map(({ what, unit, samples }, row): Figure => {
      const of = (reports: readonly Report[]) =>
        reports.map((report) => report.figures[row]?.median ?? Number.NaN)
      const against = compare(unit, of(ours), { what: earlier.commit, samples: of(theirs) })
      return { what, unit, median: median(of(ours)), samples: samples * turns, against }
    }),
    notes,
  }
}
