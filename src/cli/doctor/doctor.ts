/** Implements `starling doctor`, which checks the host and its view of the cluster, and prints fixes. */

import { writtenSetting } from '../../config/config.ts'
import { takeOption } from '../../config/flags.ts'
import { loadOrReport } from '../config.ts'
import { checksOf, type Features } from '../feature.ts'
import { exitCode, fail, outputOf, print } from '../session.ts'
import { setupOf } from './check.ts'
import { checksWith, diagnose, verdictOf } from './checks.ts'
import { gatherFacts } from './gather.ts'
import { reportText } from './report.ts'

/**
 * Runs the command. It accepts the agent's settings as flags, so that a host can be checked before its agent first
 * starts.
 */
export async function doctor(args: readonly string[], features: Features): Promise<number> {
  const { value: bundle, rest } = takeOption(args, '--bundle')
  const all = rest.includes('--all')
  const anonymize = rest.includes('--anonymize')
  const wanted = outputOf(rest)
  if (bundle === '')
    return fail(wanted, 'usage', '--bundle has no value: write --bundle FILE.tar.gz')
  if (anonymize && bundle === undefined) {
    return fail(wanted, 'usage', '--anonymize needs --bundle FILE.tar.gz')
  }
  const loaded = loadOrReport(rest, ['--json', '--all', '--anonymize', '--bundle'], features)
  if (!loaded) return exitCode.usage
  const packer = bundle === undefined ? undefined : await import('./bundle.ts')
  const taken = bundle === undefined ? undefined : packer?.refusal(bundle)
  if (taken) return fail(wanted, 'bundle-unwritable', taken)
  const settings = loaded.settings.map(writtenSetting)
  const facts = await gatherFacts(loaded.config.socket, setupOf(settings), all, features)
  const lines = diagnose(facts, checksWith(await checksOf(features)))
  const verdict = verdictOf(lines)
  const { reachability } = facts
  const json = {
    /** The most severe verdict of all lines: `fail`, `warn`, `unknown` or `ok`. */
    verdict,
    lines,
    /** Results of probing the other nodes' gateways. */
    reachability: reachability?.probed ?? [],
  }
  print(wanted, json, reportText(lines, reachability).join('\n'))
  if (bundle !== undefined && packer) {
    const failure = await packer.packBundle({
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
    if (failure !== undefined) return fail(wanted, 'bundle-unwritable', failure)
    console.error(`wrote ${bundle}`)
  }
  return verdict === 'fail' ? exitCode.failed : exitCode.fine
}
