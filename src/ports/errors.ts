/** Describes thrown values of any type. */

export const errorMessageOf = (thrown: unknown): string =>
  thrown instanceof Error ? thrown.message : String(thrown)

/** Returns an error's code, such as ENOENT. Without a code, returns the thrown value as a string. */
export const errorCodeOf = (thrown: unknown): string =>
  thrown instanceof Error && 'code' in thrown ? String(thrown.code) : String(thrown)

export const toError = (thrown: unknown): Error =>
  thrown instanceof Error ? thrown : new Error(String(thrown))

/** A `catch` handler that turns ENOENT into undefined and rethrows any other error. */
export function ignoreMissingFile(thrown: unknown): undefined {
  if (errorCodeOf(thrown) === 'ENOENT') return undefined
  throw thrown
}

export class CodedError<Code extends string> extends Error {
  readonly code: Code

  constructor(code: Code, message: string) {
    super(message)
    this.name = new.target.name
    this.code = code
  }
}
