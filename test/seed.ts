/**
 * The random seed for all tests with generated inputs. It is fixed unless `SEED` overrides it, and failures print it.
 */

// biome-ignore lint/style/noRestrictedImports: this is the one place
import fc from 'fast-check'

export const randomSeed = Number(process.env.SEED || 1)
if (!Number.isSafeInteger(randomSeed))
  throw new Error(`SEED=${process.env.SEED}: write a whole number`)

fc.configureGlobal({ seed: randomSeed })

export { fc }
