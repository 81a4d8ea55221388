/** A host without a service, for tests that plan changes. */

import assert from 'node:assert/strict'
import type { Host } from '../../../src/cli/changes/area.ts'
import type { StepReporter } from '../../../src/cli/step-reporter.ts'
import { loadConfig } from '../../../src/config/config.ts'
import { features } from '../../../src/features/features.ts'
import { settingsSchema } from '../../all-features.ts'

export function hostWith(settings: Readonly<Record<string, string>>, steps: StepReporter): Host {
  const args = Object.entries({ ...settings, 'cluster-key': 'ab'.repeat(32) }).map(
    ([key, value]) => `--${key}=${value}`,
  )
  const loaded = loadConfig({ schema: settingsSchema, args, env: {} })
  if (!loaded.ok) assert.fail(loaded.problems.map(({ message }) => message).join())
  return { loaded, features, service: undefined, mayOpenFirewall: true, steps }
}
