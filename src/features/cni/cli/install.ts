/** Implements `starling cni install` and `uninstall`. */

import { resolve } from 'node:path'
import {
  type CommonOptions,
  exitCode,
  fetchStatus,
  printJson,
  printResult,
  reportFailure,
  withAgentClient,
} from '../../../cli/session.ts'
import { toPrintable } from '../../../core/text/printable.ts'
import { dnsServersFromStatus } from '../../offers.ts'
import {
  type CniDirectories,
  type CniInstallResult,
  installCniPluginAndNetworks,
  installPlugin,
  networkFilesTakingPrecedence,
} from '../installation.ts'
import type { InstalledFiles } from '../installed-file.ts'
import { describeKeptFiles, findCniFiles, removeFiles } from '../removal.ts'
import { cniSocketPathUnlessDefault } from '../socket-path.ts'
import { cniNameRulesText, isCniName } from '../wire/network-config.ts'

export type InstallOptions = CommonOptions &
  CniDirectories & { readonly network: readonly string[]; readonly pluginOnly?: true }
export type UninstallOptions = Pick<CommonOptions, 'json'> & CniDirectories

export async function install(options: InstallOptions): Promise<number> {
  const wrong = options.network.find((name) => !isCniName(name) || name.length > 200)
  if (wrong !== undefined) {
    return reportFailure(
      options,
      'usage',
      `${JSON.stringify(wrong)} is not a network name: ${cniNameRulesText}`,
    )
  }
  const cniSocket = cniSocketPathUnlessDefault(options.socket)
  if (options.pluginOnly) {
    // Require `--bin-dir`. The directory is normally found by looking for other CNI plugins, but with `--plugin-only`
    // there may be none yet.
    const { binDir } = options
    if (binDir === undefined)
      return reportFailure(options, 'usage', '--plugin-only needs --bin-dir')
    return printInstallResult(options, { binary: await installPlugin(resolve(binDir), cniSocket) })
  }
  return withAgentClient(options, async (agent) => {
    const status = await fetchStatus(agent)
    const { bridge, uplink } = status
    if (bridge === '') {
      const fix = 'start it without --bridge none'
      return reportFailure(options, 'no-bridge', `the agent manages no bridge: ${fix}`)
    }
    const { binDir, confDir, network: networks } = options
    const host = { bridge, uplink, dns: dnsServersFromStatus(status) !== undefined }
    const installed = await installCniPluginAndNetworks({
      ...host,
      binDir,
      confDir,
      networks,
      cniSocket,
    })
    return printInstallResult(options, installed)
  })
}

/** Removes starling's CNI plugin and network files, and leaves other network files alone. Needs no running agent. */
export const uninstall = async (options: UninstallOptions): Promise<number> =>
  removeAndPrint(options, await findCniFiles(options))

export async function removeAndPrint(
  options: Pick<CommonOptions, 'json'>,
  found: InstalledFiles,
): Promise<number> {
  await removeFiles(found)
  if (found.kept.length > 0) console.error(`starling: ${toPrintable(describeKeptFiles(found))}`)
  const removed = found.files
  const json = {
    /** Files that were removed. */
    removed,
  }
  const lines = removed.map((path) => `removed ${toPrintable(path)}`)
  return printResult(options, json, lines.join('\n') || 'nothing to remove')
}

async function printInstallResult(
  { json }: InstallOptions,
  installed: Pick<CniInstallResult, 'binary'> & Partial<CniInstallResult>,
): Promise<number> {
  const { binary, conflists = [], versions = [], warnings = [] } = installed
  const [first] = [...conflists].sort()
  const preceding = first === undefined ? [] : await networkFilesTakingPrecedence(first)
  const all = [
    ...warnings,
    ...preceding.map(
      (path) => `${path} comes before it, and most runtimes use only the first file: rename it`,
    ),
  ]
  const cniVersion = versions.at(-1)
  if (json)
    printJson({
      /** Path of the plugin. */
      binary,
      /** Paths of the CNI network configuration files. */
      conflists,
      /** The highest CNI version that all plugins support. */
      cniVersion,
      /**
       * Warnings about features that containers will lack, and about other network files that runtimes may use instead
       * of starling's.
       */
      warnings: all,
    })
  else {
    for (const path of [binary, ...conflists]) console.log(`wrote ${toPrintable(path)}`)
    if (cniVersion) console.log(`CNI ${cniVersion}: the highest version that all plugins know`)
  }
  for (const warning of all) console.error(`starling: ${toPrintable(warning)}`)
  return exitCode.success
}
