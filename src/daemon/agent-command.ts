/** Runs `starling agent`: reads the settings and starts the agent or a dry run. */

import { listOwnNftTables } from '../adapters/firewall/own-tables.ts'
import { readStoredPools } from '../adapters/store/store.ts'
import { formatConfigProblems, loadConfig } from '../config/config.ts'
import { findMissingAdmission } from '../config/missing-admission.ts'
import { settingsSchemaOf } from '../config/schema.ts'
import { runAgent } from './daemon.ts'
import { type DaemonFeature, loadFeatures } from './feature.ts'
import type { AgentExitCodeOrSignal } from './hooks.ts'

export async function runAgentCommand(
  args: readonly string[],
  stop: AbortSignal,
  loadFeatureList: () => Promise<{ readonly features: readonly DaemonFeature[] }>,
): Promise<AgentExitCodeOrSignal> {
  const { features } = await loadFeatureList()
  const schema = settingsSchemaOf(features)
  const isDryRun = args.includes('--dry-run')
  const options = isDryRun && args.includes('--json') ? ({ json: true } as const) : {}
  const commandFlags = isDryRun ? ['--dry-run', '--json'] : []
  const load = () =>
    loadConfig({ schema, args, env: process.env, commandFlags, storedPools: readStoredPools })
  let result = load()
  for (const { prepare } of result.ok && !isDryRun
    ? (await loadFeatures(features, result.config)).hooks
    : []) {
    if (!prepare || !result.ok) continue
    const outcome = await prepare(result, stop, listOwnNftTables(features))
    if (outcome !== undefined) return outcome
    result = load()
  }
  const problems = result.ok ? [findMissingAdmission(result) ?? []].flat() : result.problems
  if (!result.ok || problems.length > 0) {
    if (options.json) console.log(JSON.stringify({ problems }, null, 2))
    console.error(formatConfigProblems(problems))
    return 2
  }
  const loaded = await loadFeatures(features, result.config)
  if (!isDryRun) return runAgent(result, loaded, stop)
  const { dryRun } = await import('./dry-run/dry-run.ts')
  return dryRun(result, loaded, { ...options, stop })
}
