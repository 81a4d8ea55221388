/** Warns if the operator has saved the fast path's table with the host's own rules, as `nft list ruleset` does. */

import { readFileIfKnown } from '../../adapters/firewall/config-files.ts'
import { nftablesConfigFile } from '../../adapters/firewall/frontends/nftables.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import { hostPath } from '../../ports/host-path.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'

const checkIntervalMs = 10_000

export function watchSavedRules(
  { clock, reportProblem }: DaemonContext,
  table: string,
): { stop(): Promise<void> } {
  const file = nftablesConfigFile()
  const report = createProblemReporter(reportProblem, { code: 'fast-path-saved', subject: file })
  return runRepeatedly(clock, async () => {
    const saved = readFileIfKnown(hostPath(file))
    if (saved !== undefined) report(`\n${saved}`.includes(`\ntable ${table} {`) ? table : undefined)
    return checkIntervalMs
  })
}
