/** Assertions. A broken invariant is a bug, and stops the process before it can write wrong routes. */

export class InvariantError extends Error {
  readonly code = 'invariant'
}

export function invariant(condition: boolean, mustHold: string): asserts condition {
  if (!condition) throw new InvariantError(`invariant broken: ${mustHold}`)
}

/** Used as the `default` of every switch over a union. The compiler proves that it is never reached. */
export function unreachable(value: never): never {
  throw new InvariantError(`unreachable: ${String(value)}`)
}
