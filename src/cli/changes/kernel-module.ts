/**
 * Loads the kernel module that the settings need.
 *
 * br_netfilter is the only module that the kernel does not load on demand. As it comes, it sends the frames of all
 * bridges through the firewall. We switch that off, because the agent asks for it on its own bridge.
 */

import { existsSync } from 'node:fs'
import {
  isBridgeNetfilterLostAtBoot,
  isBridgeNetfilterUnused,
  readBridgeNetfilter,
} from '../../adapters/doctor/bridge-netfilter.ts'
import { explainMissingIpv6 } from '../../adapters/doctor/ipv6.ts'
import { readKernelModules } from '../../adapters/doctor/modules.ts'
import { seesKernelConfiguration } from '../../adapters/doctor/next-boot.ts'
import { runProgramAllowingNonzeroExit } from '../../adapters/firewall/program.ts'
import type { Config } from '../../config/derived.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { hostPath } from '../../ports/host-path.ts'
import type { KernelModuleRequirement } from '../doctor/check.ts'
import { checkRequirement, listModuleRequirements } from '../doctor/kernel-check.ts'
import type { Service } from '../service.ts'
import { CommandError } from '../session.ts'
import type { Area, Host } from './area.ts'
import { type Change, commandThatOnlySays, removalOfFiles, type Undo } from './change.ts'
import { UndoError } from './journal.ts'

export const kernelModule: Area = {
  findMissing,
  findMade,
  selectUnwanted: async (host, made) => (findNeedForBridgeNetfilter(host) ? [] : made),
}

async function findMissing(host: Host): Promise<Change[]> {
  const { loaded, service } = host
  const withoutIpv6 = explainMissingIpv6(loaded.config.pools.map(({ prefix }) => prefix))
  if (withoutIpv6) throw refusal(withoutIpv6.cause, withoutIpv6.fix)
  const requirement = findNeedForBridgeNetfilter(host)
  if (!requirement) return []
  const missing = checkRequirement(requirement, await readKernelModules())
  if (missing) throw refusal(missing.message, missing.mend)

  const { isLoaded } = readBridgeNetfilter()
  if (isLoaded && !isBridgeNetfilterLostAtBoot()) return []
  const files = bootFilesOf(loaded.config)
  const script = commandsToLoad(files).join(' && ')
  const fix = `run this as root on the machine itself, and then this command again: ${script}`
  if (!seesKernelConfiguration()) throw refusal('br_netfilter cannot be loaded from here', fix)
  const run = async () => {
    const newFiles = Object.values(files).filter((file) => !existsSync(hostPath(file)))
    const error = await runOnHost(script, service)
    if (error === undefined) return
    await runOnHost(`rm -f ${newFiles.join(' ')}; ${isLoaded ? '' : unloadCommand}`, service)
    throw refusal(`setting up br_netfilter failed (${error})`, fix)
  }
  const what = `br_netfilter, also for each boot (${files.list})`
  return [{ subject: 'kernel', action: ['load', what], run, undo: [removalOf(files)] }]
}

/** The module stays until the next boot if a bridge may be filtered with it. */
async function findMade({ loaded, service }: Host, recorded: readonly Undo[]): Promise<Undo[]> {
  const files = bootFilesOf(loaded.config)
  const hasFiles = Object.values(files).some((file) => existsSync(hostPath(file)))
  const removals = [
    ...(hasFiles && seesKernelConfiguration() ? [removalOf(files)] : []),
    ...recorded,
  ]
  const onHost = (line: string) => async () => {
    const error = await runOnHost(line, service)
    if (error !== undefined) throw new UndoError(error)
  }
  const unloading: Undo = {
    id: 'module br_netfilter',
    subject: 'kernel',
    action: ['remove', 'br_netfilter from the kernel'],
    command: commandThatOnlySays('br_netfilter stays loaded until the next boot'),
    run: onHost(unloadCommand),
  }
  return [
    ...removals.map((undo) => ({ ...undo, run: onHost(undo.command ?? 'true') })),
    ...(removals.length > 0 && isBridgeNetfilterUnused() ? [unloading] : []),
  ]
}

/** Only the command runs on the host itself. A container checks through its view of the host's files. */
function removalOf(files: BootFiles): Undo {
  const paths = Object.values(files)
  const { check = 'true' } = removalOfFiles('kernel', paths.map(hostPath))
  return { ...removalOfFiles('kernel', paths), check }
}

const findNeedForBridgeNetfilter = ({
  loaded,
  features,
}: Host): KernelModuleRequirement | undefined =>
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
