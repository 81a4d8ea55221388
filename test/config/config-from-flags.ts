/** Builds an agent configuration from command-line flags, and fails the test if the flags are invalid. */

import assert from 'node:assert/strict'
import { formatConfigProblems, loadConfig } from '../../src/config/config.ts'
import type { Config } from '../../src/config/derived.ts'
import { settingsSchema } from '../all-features.ts'

export function loadTestConfig(...args: readonly string[]): Config {
  const result = loadConfig({ schema: settingsSchema, args, env: {}, host: { hostname: 'a' } })
  if (!result.ok) assert.fail(formatConfigProblems(result.problems))
  return result.config
}
