/** Runs `starling agent`: reads the settings and starts the agent or a dry run. */

import { storedPools } from '../adapters/store/store.ts'
import { loadConfig, printProblems } from '../config/config.ts'
import { runAgent } from './daemon.ts'
import type { Outcome } from './hooks.ts'
import { loadFeatures } from './load-features.ts'

export async function agentCommand(args: readonly string[], stop: AbortSignal): Promise<Outcome> {
  const isDry = args.includes('--dry-run')
  const options = isDry && args.includes('--json') ? ({ json: true } as const) : {}
  const others = isDry ? ['--dry-run', '--json'] : []
  const load = () => loadConfig({ args, env: process.env, others, storedPools })
  let result = load()
  for (const { prepare } of result.ok && !isDry ? (await loadFeatures(result.config)).hooks : []) {
    if (!prepare || !result.ok) continue
    const outcome = await prepare(result, stop)
    if (outcome !== undefined) return outcome
    result = load()
  }
  if (!result.ok) {
    if (options.json) console.log(JSON.stringify({ problems: result.problems }, null, 2))
    console.error(printProblems(result.problems))
    return 2
  }
  if (!isDry) return runAgent(result, stop)
  const { dryRun } = await import('./dry-run/dry-run.ts')
  return dryRun(result.config, { ...options, stop })
}
