/** Implements `starling doctor`, which checks the host and its view of the cluster, and prints fixes. */

import { stringifySetting } from '../../config/config.ts'
import { extractOption } from '../../config/flags.ts'
import { loadConfigOrPrintProblems } from '../config.ts'
import { type CliFeatures, loadFeatureChecks } from '../feature.ts'
import { exitCode, parseJsonFlag, printResult, reportFailure } from '../session.ts'
import { collectDoctorChecks, runChecks, worstVerdict } from './checks.ts'
import { gatherFacts } from './gather.ts'
import { formatReport } from './report.ts'

/**
 * Runs `starling doctor`. It accepts the agent's settings as flags, so that a host can be checked before its agent
 * first starts.
 */
export async function doctorCommand(
  args: readonly string[],
  features: CliFeatures,
): Promise<number> {
  const { value: bundle, rest } = extractOption(args, '--bundle')
  const all = rest.includes('--all')
  const anonymize = rest.includes('--anonymize')
  const outputFlags = parseJsonFlag(rest)
  if (bundle === '')
    return reportFailure(outputFlags, 'usage', '--bundle has no value: write --bundle FILE.tar.gz')
  if (anonymize && bundle === undefined) {
    return reportFailure(outputFlags, 'usage', '--anonymize needs --bundle FILE.tar.gz')
  }
  const loaded = loadConfigOrPrintProblems(
    rest,
    ['--json', '--all', '--anonymize', '--bundle'],
    features,
  )
  if (!loaded) return exitCode.usage
  const bundleModule = bundle === undefined ? undefined : await import('./bundle.ts')
  const bundlePathError =
    bundle === undefined ? undefined : bundleModule?.checkBundlePathIsFree(bundle)
  if (bundlePathError) return reportFailure(outputFlags, 'bundle-unwritable', bundlePathError)
  const settings = loaded.settings.map(stringifySetting)
  const facts = await gatherFacts(loaded.config.socket, settings, all, features)
  const lines = runChecks(facts, collectDoctorChecks(await loadFeatureChecks(features)))
  const verdict = worstVerdict(lines)
  const { reachability } = facts
  const json = {
    /** The most severe verdict of all lines: `fail`, `warn`, `unknown` or `ok`. */
    verdict,
    lines,
    /** Results of connecting to each other node's gateway, which is the address of its container bridge. */
    reachability: reachability?.probed ?? [],
  }
  printResult(outputFlags, json, formatReport(lines, reachability).join('\n'))
  if (bundle !== undefined && bundleModule) {
    const failure = await bundleModule.writeSupportBundle({
      path: bundle,
      socket: loaded.config.socket,
      anonymize,
      secrets: [
        loaded.config.clusterKey ?? [],
        loaded.config.clusterKeysAccepted,
        loaded.config.keyChanges.map(({ former }) => former),
        loaded.config.joinToken ?? [],
      ].flat(),
      facts,
      settings,
      report: json,
    })
    if (failure !== undefined) return reportFailure(outputFlags, 'bundle-unwritable', failure)
    console.error(`wrote ${bundle}`)
  }
  return verdict === 'fail' ? exitCode.failed : exitCode.success
}
