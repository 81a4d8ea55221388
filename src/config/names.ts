/** Converts between the three names of a setting, such as `settleMs`, `--settle-ms` and `STARLING_SETTLE_MS`. */

import { closest, distance } from 'fastest-levenshtein'

export const flagNameOf = (key: string): string => `--${key.replace(/[A-Z]/g, '-$&').toLowerCase()}`

export const environmentVariableOf = (key: string): string =>
  `${environmentVariablePrefix}${key.replace(/[A-Z]/g, '_$&').toUpperCase()}`

export const environmentVariablePrefix = 'STARLING_'

/** The flag and the variable that select the settings file. They have no equivalent key in the file. */
export const configFileFlag = '--config'
export const configFileVariable = 'STARLING_CONFIG'
/** The variable that holds an invitation. Only `starling up` reads it. */
export const invitationEnvVarName = 'STARLING_JOIN'

/** Returns the known name closest to `word`, or undefined if none is similar. */
export function findMostSimilarName(word: string, known: readonly string[]): string | undefined {
  const candidate = closest(word.toLowerCase(), known.map(lower))
  const index = known.map(lower).indexOf(candidate)
  const letters = Math.max(word.length, candidate.length)
  return distance(word.toLowerCase(), candidate) <= Math.max(2, letters / 2)
    ? known[index]
    : undefined
}

/** Returns a "did you mean" hint for a mistyped name, or undefined if no name in `known` is similar. */
export function didYouMean(word: string, known: readonly string[]): string | undefined {
  const near = findMostSimilarName(word, known)
  return near && `did you mean ${near}?`
}

const lower = (text: string): string => text.toLowerCase()
