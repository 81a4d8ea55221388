/** Runs `starling agent`: reads the settings and starts the agent or a dry run. */

import { loadConfig, printProblems } from '../config/config.ts'
import { type Outcome, runAgent } from './daemon.ts'

export async function agentCommand(args: readonly string[], stop: AbortSignal): Promise<Outcome> {
  const isDry = args.includes('--dry-run')
  const options = isDry && args.includes('--json') ? ({ json: true } as const) : {}
  const others = isDry ? ['--dry-run', '--json'] : []
  const load = () => loadConfig({ args, env: process.env, others })
  let result = load()
  if (result.ok && result.config.kubernetes && !isDry) {
    const { fetchSharedSettings } = await import('./kubernetes-settings.ts')
    const outcome = await fetchSharedSettings(result, stop)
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
