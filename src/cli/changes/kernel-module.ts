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
import { readFileOrEmpty } from '../../adapters/firewall/config-files.ts'
import { isFileAsWritten } from '../../adapters/host/own-files.ts'
import type { Config } from '../../config/derived.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { hostPath } from '../../ports/host-path.ts'
import type { KernelModuleRequirement } from '../doctor/check.ts'
import { checkRequirement, listModuleRequirements } from '../doctor/kernel-check.ts'
import { CommandError } from '../session.ts'
import { type Area, type Host, runOnHost } from './area.ts'
import { type Change, type Entry, fileEntry, isEntry, type Undo } from './entry.ts'

export const kernelModule: Area = {
  findMissing,
  findMade,
  selectUnwanted: async (host, made) =>
    findNeedForBridgeNetfilter(host) || !made.some(isOwnFile) ? [] : made,
}

async function findMissing(host: Host, recorded: readonly Entry[]): Promise<Change[]> {
  const { loaded } = host
  const withoutIpv6 = explainMissingIpv6(loaded.config.pools.map(({ prefix }) => prefix))
  if (withoutIpv6) throw refusal(withoutIpv6.cause, withoutIpv6.fix)
  const requirement = findNeedForBridgeNetfilter(host)
  if (!requirement) return []
  const missing = checkRequirement(requirement, await readKernelModules())
  if (missing) throw refusal(missing.message, missing.mend)

  const { isLoaded } = readBridgeNetfilter()
  if (isLoaded && !isBridgeNetfilterLostAtBoot()) return []
  const { commands, lineByFile } = planLoading(loaded.config)
  const own = listFiles(host, recorded)
    .filter(isOwnFile)
    .map(({ path }) => path)
  const files = [...lineByFile].filter(
    ([file]) => !existsSync(hostPath(file)) || own.includes(hostPath(file)),
  )
  const script = [...commands, ...files.map(([file, line]) => `echo '${line}' > ${file}`)].join(
    ' && ',
  )
  const fix = `run this as root on the machine itself, and then this command again: ${script}`
  if (!seesKernelConfiguration()) throw refusal('br_netfilter cannot be loaded from here', fix)
  const run = async () => {
    const newFiles = files.flatMap(([file]) => (existsSync(hostPath(file)) ? [] : file))
    await runOnHost(host, ['sh', '-c', `umask 022; ${script}`]).catch(async (thrown) => {
      for (const words of [
        ['rm', '-f', ...newFiles] as const,
        ...(isLoaded ? [] : [unloadCommand]),
      ])
        await runOnHost(host, words).catch(() => undefined)
      throw refusal(`setting up br_netfilter failed (${errorMessageOf(thrown)})`, fix)
    })
  }
  // After a power cut, a file that the shell has written may be empty.
  const entries = files.flatMap(([file, line]) =>
    [`${line}\n`, ''].map((text) => fileEntry(hostPath(file), text)),
  )
  const what = `br_netfilter, also for each boot (${bootFileOf('modules-load.d', loaded.config)})`
  return [{ subject: 'kernel', action: ['load', what], run, entries }]
}

/** The module stays until the next boot if a bridge may be filtered with it. */
async function findMade(host: Host, recorded: readonly Entry[]): Promise<Undo[]> {
  const unloading: Change = {
    subject: 'kernel',
    action: ['remove', 'br_netfilter from the kernel'],
    run: () => runOnHost(host, unloadCommand),
  }
  const files = listFiles(host, recorded)
  return [...files, ...(files.some(isOwnFile) && isBridgeNetfilterUnused() ? [unloading] : [])]
}

/** The operator may have pasted our commands, so a file with just their text counts too. Any other gets named. */
function listFiles({ loaded: { config } }: Host, recorded: readonly Entry[]): Entry<'file'>[] {
  const found = ['modprobe.d', 'modules-load.d']
    .map((directory) => hostPath(bootFileOf(directory, config)))
    .filter((path) => seesKernelConfiguration() && existsSync(path))
    .map((path) => fileEntry(path, `${ownLinePattern.exec(readFileOrEmpty(path))?.[0]}\n`))
  return [
    ...found.map((each) => ({ ...each, subject: 'kernel' })),
    ...recorded.filter((each) => each.kind === 'file'),
  ]
}

const ownLinePattern =
  /^(br_netfilter|install br_netfilter modprobe --ignore-install br_netfilter && echo 0 \| tee( \/proc\/sys\/net\/bridge\/\S+)+)$/

const isOwnFile = (undo: Undo): boolean =>
  isEntry(undo) && undo.kind === 'file' && isFileAsWritten(undo)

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

const bootFileOf = (directory: string, { protocol }: Config): string =>
  `/etc/${directory}/${firewallTableName(protocol)}-br_netfilter.conf`

/**
 * The sysctls are set only when the module loads. A file in sysctl.d would be applied again by any `sysctl --system`,
 * and would then switch off the filtering that Docker has switched on since.
 */
function planLoading(config: Config): { commands: string[]; lineByFile: Map<string, string> } {
  const { isLoaded, sysctlsOff, filtersAllBridges } = readBridgeNetfilter()
  const paths = filtersAllBridges ? sysctlsOff.join(' ') : '/proc/sys/net/bridge/bridge-nf-call-*'
  const switchOff = `echo 0 | tee ${paths}`
  const rule = `install br_netfilter modprobe --ignore-install br_netfilter && ${switchOff}`
  const lineByFile = new Map<string, string>()
  if (sysctlsOff.length > 0) lineByFile.set(bootFileOf('modprobe.d', config), rule)
  lineByFile.set(bootFileOf('modules-load.d', config), 'br_netfilter')
  const loading = isLoaded ? [] : ['modprobe br_netfilter', switchOff]
  return { commands: [...loading, 'mkdir -p /etc/modprobe.d /etc/modules-load.d'], lineByFile }
}

/** `modprobe -r` would also unload the module `bridge`, and so delete all bridges. */
const unloadCommand = ['rmmod', 'br_netfilter'] as const

const refusal = (cause: string, fix: string): CommandError =>
  new CommandError('kernel-unfit', `nothing was changed, because ${cause}: ${fix}`)
