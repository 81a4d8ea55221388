/** Converts between the three names of a setting, such as `settleMs`, `--settle-ms` and `STARLING_SETTLE_MS`. */

import { closest, distance } from 'fastest-levenshtein'

export const flagNameOf = (key: string): string => `--${key.replace(/[A-Z]/g, '-$&').toLowerCase()}`

export const environmentVariableOf = (key: string): string =>
  `${environmentVariablePrefix}${key.replace(/[A-Z]/g, '_$&').toUpperCase()}`

export const environmentVariablePrefix = 'STARLING_'

/** The flag and the variable that select the settings file. They have no equivalent key in the file. */
export const configFileFlag = '--config'
export const configFileEnvVarName = 'STARLING_CONFIG'
/** The environment variable that stands in for `starling up --join`. */
export const invitationEnvVarName = 'STARLING_JOIN'

/** Returns the known name closest to `input`, or undefined if none is similar. */
export function findMostSimilarName(
  input: string,
  knownNames: readonly string[],
): string | undefined {
  const candidate = closest(input.toLowerCase(), knownNames.map(lower))
  const index = knownNames.map(lower).indexOf(candidate)
  const letters = Math.max(input.length, candidate.length)
  return distance(input.toLowerCase(), candidate) <= Math.max(2, letters / 2)
    ? knownNames[index]
    : undefined
}

/** Returns a "did you mean" hint for a mistyped name, or undefined if no name in `knownNames` is similar. */
export function didYouMean(input: string, knownNames: readonly string[]): string | undefined {
  const near = findMostSimilarName(input, knownNames)
  return near && `did you mean ${near}?`
}

const lower = (text: string): string => text.toLowerCase()
