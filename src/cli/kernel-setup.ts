/**
 * Prepares the kernel for the settings of `starling up` and `set`, and undoes that.
 *
 * br_netfilter is the only module that the kernel does not load on demand. As it comes, it sends the frames of all
 * bridges through the firewall. We switch that off, because the agent asks for it on its own bridge.
 */

import { existsSync } from 'node:fs'
import {
  isBridgeNetfilterLostAtBoot,
  isBridgeNetfilterUnused,
  readBridgeNetfilter,
} from '../adapters/doctor/bridge-netfilter.ts'
import { explainMissingIpv6 } from '../adapters/doctor/ipv6.ts'
import { readKernelModules } from '../adapters/doctor/modules.ts'
import { seesKernelConfiguration } from '../adapters/doctor/next-boot.ts'
import { runProgramAllowingNonzeroExit } from '../adapters/firewall/program.ts'
import type { Config } from '../config/derived.ts'
import type { LoadedConfig } from '../config/source.ts'
import { firewallTableName } from '../core/text/device-names.ts'
import { errorMessageOf } from '../ports/errors.ts'
import { hostPath } from '../ports/host-path.ts'
import type { KernelModuleRequirement } from './doctor/check.ts'
import { checkRequirement, listModuleRequirements } from './doctor/kernel-check.ts'
import type { CliFeatures } from './feature.ts'
import type { Service } from './service.ts'
import { CommandError } from './session.ts'
import type { StepReporter } from './step-reporter.ts'

export interface KernelSetup {
  readonly loaded: LoadedConfig
  readonly features: CliFeatures
  readonly service: Service | undefined
}

/**
 * Call this before anything else is changed. If it throws, it has changed nothing either. Returns true if it has set
 * the module up.
 */
export async function prepareKernel(setup: KernelSetup, steps: StepReporter): Promise<boolean> {
  const { loaded, service } = setup
  const withoutIpv6 = explainMissingIpv6(loaded.config.pools.map(({ prefix }) => prefix))
  if (withoutIpv6) throw refusal(withoutIpv6.cause, withoutIpv6.fix)
  const requirement = findNeedForBridgeNetfilter(setup)
  if (!requirement) return false
  const missing = checkRequirement(requirement, await readKernelModules())
  if (missing) throw refusal(missing.message, missing.mend)

  const { isLoaded } = readBridgeNetfilter()
  if (isLoaded && !isBridgeNetfilterLostAtBoot()) return false
  const files = bootFilesOf(loaded.config)
  const script = commandsToLoad(files).join(' && ')
  const fix = `run this as root on the machine itself, and then this command again: ${script}`
  if (!seesKernelConfiguration()) throw refusal('br_netfilter cannot be loaded from here', fix)
  const what = `br_netfilter, also for each boot (${files.list})`
  await steps.perform('kernel', ['load', what], async () => {
    const newFiles = Object.values(files).filter((file) => !existsSync(hostPath(file)))
    const error = await runOnHost(script, service)
    if (error === undefined) return
    await runOnHost(`rm -f ${newFiles.join(' ')}; ${isLoaded ? '' : unloadCommand}`, service)
    throw refusal(`setting up br_netfilter failed (${error})`, fix)
  })
  return true
}

export async function restoreKernelUnlessNeeded(
  setup: KernelSetup,
  steps: StepReporter,
): Promise<void> {
  if (!findNeedForBridgeNetfilter(setup))
    await restoreKernel({ config: setup.loaded.config, service: setup.service }, steps)
}

/** Undoes `prepareKernel`. The module stays until the next boot if a bridge may be filtered with it. */
export async function restoreKernel(
  { config, service }: { readonly config: Config; readonly service: Service | undefined },
  steps: StepReporter,
): Promise<void> {
  const files = Object.values(bootFilesOf(config)).filter((file) => existsSync(hostPath(file)))
  if (files.length === 0 || !seesKernelConfiguration()) return
  const isUnused = isBridgeNetfilterUnused()
  const what = `${isUnused ? 'br_netfilter from the kernel, and ' : ''}${files.join(' and ')}`
  await steps.perform('kernel', ['remove', what], async () => {
    const script = [`rm ${files.join(' ')}`, ...(isUnused ? [unloadCommand] : [])].join(' && ')
    const error = await runOnHost(script, service)
    if (error !== undefined)
      steps.print('warning', `${script} failed (${error}): run it on the host`)
  })
}

const findNeedForBridgeNetfilter = ({
  loaded,
  features,
}: KernelSetup): KernelModuleRequirement | undefined =>
  // kube-proxy needs all bridges to be filtered, which is for the node's own setup to arrange.
  loaded.config.kubernetes
    ? undefined
    : listModuleRequirements(loaded.settings, features).find(({ modules }) =>
        modules.includes('br_netfilter'),
      )

type BootFiles = Readonly<Record<'list' | 'options', string>>

const bootFilesOf = ({ protocol }: Config): BootFiles => ({
  list: `/etc/modules-load.d/${firewallTableName(protocol)}-br_netfilter.conf`,
  options: `/etc/modprobe.d/${firewallTableName(protocol)}-br_netfilter.conf`,
})

/**
 * The sysctls are set only when the module loads. A file in sysctl.d would be applied again by any `sysctl --system`,
 * and would then switch off the filtering that Docker has switched on since.
 */
function commandsToLoad({ list, options }: BootFiles): string[] {
  const { isLoaded, sysctlsOff, filtersAllBridges } = readBridgeNetfilter()
  const paths = filtersAllBridges ? sysctlsOff.join(' ') : '/proc/sys/net/bridge/bridge-nf-call-*'
  const switchOff = `echo 0 | tee ${paths}`
  const rule = `install br_netfilter modprobe --ignore-install br_netfilter && ${switchOff}`
  return [
    ...(isLoaded ? [] : ['modprobe br_netfilter', switchOff]),
    'mkdir -p /etc/modprobe.d /etc/modules-load.d',
    ...(sysctlsOff.length > 0 ? [`echo '${rule}' > ${options}`] : []),
    `echo br_netfilter > ${list}`,
  ]
}

/** `modprobe -r` would also unload the module `bridge`, and so delete all bridges. */
const unloadCommand = 'rmmod br_netfilter'

/** Returns the reason if the script fails. */
async function runOnHost(
  script: string,
  service: Service | undefined,
): Promise<string | undefined> {
  const run = service?.runOnHost ?? runProgramAllowingNonzeroExit
  try {
    const { exitCode, stderr } = await run(['sh', '-c', `umask 022; ${script}`])
    return exitCode === 0 ? undefined : stderr.trim().split('\n')[0]
  } catch (thrown) {
    return errorMessageOf(thrown)
  }
}

const refusal = (cause: string, fix: string): CommandError =>
  new CommandError('kernel-unfit', `nothing was changed, because ${cause}: ${fix}`)
