/** Does for the agent's container what the package's files do on a host. */

import { readFile } from 'node:fs/promises'
import { kernelSysctls } from '../../adapters/netlink/forwarding.ts'
import type { LoadedConfig } from '../../config/source.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { repeatDoctorChecks } from '../../daemon/host-checks.ts'
import { checkRelay } from './cli/checks.ts'
import { isIpv6ForwardingHeld, releaseIpv6Forwarding } from './forwarding-hold.ts'
import { raiseKernelLimits } from './kernel-limits.ts'

const packageSysctlFile = '/deploy/systemd/50-starling.conf'

export async function prepare(
  { config }: LoadedConfig,
  _stop: AbortSignal,
  ownTables: readonly NftTableDefinition[],
): Promise<undefined> {
  if (!(await isIpv6ForwardingHeld())) return
  const { installForwardRules } = await import('../../cli/limit-forwarding.ts')
  // The agent repeats this step, and reports a failure.
  await installForwardRules(config, {
    ownTables,
    isGuess: true,
    expectsDocker: false,
  }).catch(() => undefined)
  await releaseIpv6Forwarding()
}

export async function start(context: DaemonContext): Promise<RunningFeature> {
  await raiseKernelLimits(await readFile(packageSysctlFile, 'utf8'), kernelSysctls)
  return repeatDoctorChecks(context, { 'docker-relay': async () => checkRelay() })
}
