/** Reduces a failing simulation or chaos run to a smaller one that still fails. */

/** One way to simplify a failing test run. Returns the smaller run, or undefined if the step does not apply. */
export type ShrinkStep<Run> = (run: Run) => Run | undefined

export interface ShrinkOptions<Run> {
  readonly fails: (run: Run) => boolean | Promise<boolean>
  /** Returns true if there is time for another run. `tries` is the number of runs so far. */
  readonly hasTime: (tries: number) => boolean
}

/** Tries each reduction once, in order, and keeps those after which the run still fails. */
export async function shrink<Run>(
  failing: Run,
  reductions: readonly ShrinkStep<Run>[],
  { fails, hasTime }: ShrinkOptions<Run>,
): Promise<Run> {
  let smallest = failing
  let tries = 0
  for (const reduce of reductions) {
    const smaller = reduce(smallest)
    if (smaller === undefined || !hasTime(tries)) continue
    tries += 1
    if (await fails(smaller)) smallest = smaller
  }
  return smallest
}
