/** Types for benchmarks and their results. */

import { median, percentile } from '../simulations/statistics.ts'

export interface BenchmarkOptions {
  /** Uses tiny sizes, only to show that the benchmark works. */
  readonly quick: boolean
  /** The number of hosts, if the caller chose one. */
  readonly hosts?: number | undefined
  /** The executable to measure. */
  readonly program: string
  /** Reports progress. */
  readonly print: (text: string) => void
}

export type Benchmark = (options: BenchmarkOptions) => Promise<Report>

export interface Report {
  readonly figures: readonly Figure[]
  /** Explanations for the reader: what is missing, and how the time is distributed. */
  readonly notes: readonly string[]
}

export interface Figure {
  readonly what: string
  /** For `/s` more is better, for all others less. */
  readonly unit: 'ms' | 'MB' | '%' | 'count' | '/s'
  readonly median: number
  readonly p99?: number
  readonly samples: number
  /** The result of a competitor, measured alternately with ours. */
  readonly against?: Comparison
  readonly goal?: Goal
}

export interface Comparison {
  readonly what: string
  readonly median: number
  readonly p99?: number
  /** How many times faster we are. */
  readonly ratio: number
  readonly ratioOfP99?: number
}

export interface Goal {
  readonly text: string
  readonly met: boolean
}

/** Adds `p99` only if there are enough samples. */
export function figure(
  what: string,
  unit: Figure['unit'],
  samples: readonly number[],
  more: { against?: { what: string; samples: readonly number[] }; goal?: GoalOptions } = {},
): Figure {
  const { against, goal } = more
  const middle = median(samples)
  const high = percentile(samples, 99)
  const comparison = against && compare(unit, samples, against)
  return {
    what,
    unit,
    median: middle,
    ...(samples.length >= samplesForP99 ? { p99: high } : {}),
    samples: samples.length,
    ...(comparison ? { against: comparison } : {}),
    ...(goal ? { goal: judge(goal, { middle, high, comparison }) } : {}),
  }
}

export interface GoalOptions {
  readonly medianMin?: number
  readonly medianMax?: number
  readonly p99Max?: number
  readonly ratioMin?: number
  /** The ratio of both p99 values. */
  readonly ratioOfP99Min?: number
}

const samplesForP99 = 20

export function compare(
  unit: Figure['unit'],
  ours: readonly number[],
  { what, samples }: { readonly what: string; readonly samples: readonly number[] },
): Comparison {
  const ratioAt = (percent: number): number => {
    const our = percentile(ours, percent)
    const their = percentile(samples, percent)
    if (our === their) return 1
    return unit === '/s' ? our / their : their / our
  }
  const hasP99 = Math.min(ours.length, samples.length) >= samplesForP99
  return {
    what,
    median: median(samples),
    ratio: ratioAt(50),
    ...(hasP99 ? { p99: percentile(samples, 99), ratioOfP99: ratioAt(99) } : {}),
  }
}

function judge(
  { medianMin, medianMax, p99Max, ratioMin, ratioOfP99Min }: GoalOptions,
  {
    middle,
    high,
    comparison,
  }: { middle: number; high: number; comparison: Comparison | undefined },
): Goal {
  const words: string[] = []
  let met = true
  const must = (what: string, sign: '<=' | '>=', value: number, bound: number | undefined) => {
    if (bound === undefined) return
    words.push(`${what} ${sign} ${bound}`)
    met &&= sign === '<=' ? value <= bound : value >= bound
  }
  must('median', '>=', middle, medianMin)
  must('median', '<=', middle, medianMax)
  must('p99', '<=', high, p99Max)
  must('ratio', '>=', comparison?.ratio ?? 0, ratioMin)
  // Not judged if there are too few samples.
  if (comparison?.ratioOfP99 !== undefined) {
    must('ratio of p99', '>=', comparison.ratioOfP99, ratioOfP99Min)
  }
  return { text: words.join(', '), met }
}
