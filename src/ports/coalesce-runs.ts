/** Serializes and coalesces calls to `work`. All callers that arrive during a run share the next run and its result. */
export function coalesceRuns<T>(work: () => Promise<T>): () => Promise<T> {
  let next: Promise<T> | undefined
  let running: Promise<unknown> = Promise.resolve()
  return () => {
    next ??= running.then(() => {
      next = undefined
      const run = work()
      running = Promise.allSettled([run])
      return run
    })
    return next
  }
}
