/** Fuzzes decoders with almost valid inputs. FUZZ sets the number of inputs, and SEED reproduces a failed run. */

import { test } from 'node:test'
import { randomSeed as firstSeed } from '../seed.ts'
import { FuzzRandom } from './mutate.ts'

const inputCount = Number(process.env.FUZZ ?? 1_500)

export function fuzz(decoders: Readonly<Record<string, (random: FuzzRandom) => void>>): void {
  for (const [name, decode] of Object.entries(decoders)) {
    test(`the decoder of ${name} keeps its promises for ${inputCount} inputs from seed ${firstSeed}`, () => {
      for (let seed = firstSeed; seed < firstSeed + inputCount; seed += 1) {
        try {
          decode(new FuzzRandom(seed))
        } catch (thrown) {
          throw new Error(`SEED=${seed} FUZZ=1: ${String(thrown)}`, { cause: thrown })
        }
      }
    })
  }
}

/** Calls `decode`. Returns undefined if it throws one of the `allowed` error types, and rethrows any other error. */
export function ignoreExpectedErrors<T>(
  allowed: readonly (abstract new (...words: never[]) => Error)[],
  decode: () => T,
): T | undefined {
  try {
    return decode()
  } catch (thrown) {
    if (allowed.some((kind) => thrown instanceof kind)) return undefined
    throw thrown
  }
}

export const stringifyIgnoringBigints = (value: unknown): string =>
  JSON.stringify(value, (_key, part: unknown) => (typeof part === 'bigint' ? 0 : part)) ?? ''
