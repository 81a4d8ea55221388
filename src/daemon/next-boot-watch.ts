/** Warns about the things that the agent needs, and that the next boot will not bring back. */

import { isBridgeNetfilterLostAtBoot } from '../adapters/doctor/bridge-netfilter.ts'
import {
  findFileThatDisablesIpv6,
  findForbiddenModules,
  isInMemory,
  isServiceStartedAtBoot,
  listLoadedModules,
  seesKernelConfiguration,
} from '../adapters/doctor/next-boot.ts'
import { isRunningAsService } from '../adapters/firewall/forward-policy/host-settings.ts'
import { listModuleRequirements } from '../cli/doctor/kernel-check.ts'
import { formatShortList } from '../core/text/format-list.ts'
import { runRepeatedly } from '../ports/clock.ts'
import { createProblemReporter } from '../ports/problem-reporter.ts'
import type { LoadedFeatures } from './feature.ts'
import type { DaemonContext, RunningFeature } from './hooks.ts'

const checkIntervalMs = 30_000
/** A warning should go soon after the operator has followed it. */
const recheckIntervalMs = 2_000

/** Returns what will be lost and the fix, with ` -> ` between them. Returns undefined if nothing will be lost. */
type Check = () => Promise<string | undefined>

export function watchNextBoot(context: DaemonContext, features: LoadedFeatures): RunningFeature {
  const checks = {
    ...(isRunningAsService() && checksOfService(context)),
    ...(seesKernelConfiguration() && checksOfKernel(context, features)),
  }
  const loops = Object.entries(checks).map(([subject, check]) => {
    const report = createProblemReporter(context.reportProblem, { code: 'lost-at-boot', subject })
    return runRepeatedly(context.clock, async () => {
      const loss = await check()
      report(loss)
      return loss ? recheckIntervalMs : checkIntervalMs
    })
  })
  // Do not wait for a check that is running, because it may be waiting for a runtime.
  return { close: async () => void Promise.all(loops.map((loop) => loop.stop())) }
}

function checksOfService({ config: { stateDir } }: DaemonContext): Record<string, Check> {
  // A host without a disk is meant to start afresh.
  const losesState = isInMemory(stateDir) && !isInMemory('/etc')
  return {
    service: async () =>
      isServiceStartedAtBoot()
        ? undefined
        : 'the agent will not start, because its service is not enabled -> systemctl enable starling',
    state: async () =>
      losesState
        ? `the node's identity and subnet will be gone, because ${stateDir} is in memory -> move that directory to a disk`
        : undefined,
  }
}

function checksOfKernel(
  { config, settings, offers }: DaemonContext,
  features: LoadedFeatures,
): Record<string, Check> {
  const needed: readonly string[] = listModuleRequirements(settings, features.all).flatMap(
    ({ modules }) => modules,
  )
  const listModulesInUse = () => listLoadedModules().filter(({ name }) => needed.includes(name))
  return {
    async modules() {
      const forbidden = findForbiddenModules(listModulesInUse())
      if (forbidden.size === 0) return undefined
      const files = formatShortList([...new Set(forbidden.values())])
      return `the kernel will be forbidden to load ${formatShortList([...forbidden.keys()])} -> remove that from ${files}`
    },
    async 'bridge netfilter'() {
      const isNeeded = needed.includes('br_netfilter') && !config.kubernetes
      if (!isNeeded || !isBridgeNetfilterLostAtBoot()) return undefined
      if (await offers.mayLoadBridgeNetfilter?.()) return undefined
      return 'containers may not start, because no boot file loads the module br_netfilter -> starling up; if you start the agent yourself, list the module in /etc/modules-load.d'
    },
    async ipv6() {
      const pool = config.pools.find(({ prefix }) => prefix.family === 6)
      const file = pool && findFileThatDisablesIpv6()
      return (
        file &&
        `the agent will not start, because the pool ${pool.prefix.text} needs IPv6 -> remove ipv6.disable=1 from ${file}, and update the boot loader`
      )
    },
  }
}
