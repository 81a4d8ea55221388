/** Implements `starling cni install` and `uninstall`. */

import { resolve } from 'node:path'
import {
  exitCode,
  fail,
  print,
  printJson,
  type Shared,
  statusOf,
  withAgent,
} from '../../../cli/session.ts'
import { printable } from '../../../core/text/printable.ts'
import { resolversIn } from '../../offers.ts'
import {
  type Installed,
  install as installAll,
  installPlugin,
  type Places,
  precedingNetworks,
  uninstall as removeAll,
} from '../installation.ts'
import { unusualCniSocket } from '../socket-path.ts'
import { isName, nameRule } from '../wire/netconf.ts'

export type InstallOptions = Shared &
  Places & { readonly network: readonly string[]; readonly pluginOnly?: true }
export type UninstallOptions = Pick<Shared, 'json'> & Places

export async function install(options: InstallOptions): Promise<number> {
  const wrong = options.network.find((name) => !isName(name) || name.length > 200)
  if (wrong !== undefined) {
    return fail(options, 'usage', `${JSON.stringify(wrong)} is not a network name: ${nameRule}`)
  }
  const cniSocket = unusualCniSocket(options.socket)
  if (options.pluginOnly) {
    // `--bin-dir` is required here, because there may be no other plugins yet from which to detect the directory.
    const { binDir } = options
    if (binDir === undefined) return fail(options, 'usage', '--plugin-only needs --bin-dir')
    return report(options, { binary: await installPlugin(resolve(binDir), cniSocket) })
  }
  return withAgent(options, async (agent) => {
    const status = await statusOf(agent)
    const { bridge, uplink } = status
    if (bridge === '') {
      const fix = 'start it without --bridge none'
      return fail(options, 'no-bridge', `the agent manages no bridge: ${fix}`)
    }
    const { binDir, confDir, network: networks } = options
    const host = { bridge, uplink, dns: resolversIn(status) !== undefined }
    const installed = await installAll({ ...host, binDir, confDir, networks, cniSocket })
    return report(options, installed)
  })
}

/** Removes the plugin and starling's networks, but no other networks. Needs no running agent. */
export const uninstall = async (options: UninstallOptions): Promise<number> =>
  printRemoved(options, await removeAll(options))

export function printRemoved(options: Pick<Shared, 'json'>, removed: readonly string[]): number {
  const json = {
    /** Files that were removed. */
    removed,
  }
  const lines = removed.map((path) => `removed ${printable(path)}`)
  return print(options, json, lines.join('\n') || 'nothing to remove')
}

async function report(
  { json }: InstallOptions,
  installed: Pick<Installed, 'binary'> & Partial<Installed>,
): Promise<number> {
  const { binary, conflists = [], versions = [], warnings = [] } = installed
  const [first] = [...conflists].sort()
  const preceding = first === undefined ? [] : await precedingNetworks(first)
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
      /** Paths of the networks. */
      conflists,
      /** The highest CNI version that all plugins support. */
      cniVersion,
      /** Features that containers will lack, and other files that runtimes may prefer. */
      warnings: all,
    })
  else {
    for (const path of [binary, ...conflists]) console.log(`wrote ${printable(path)}`)
    if (cniVersion) console.log(`CNI ${cniVersion}: the highest version that all plugins know`)
  }
  for (const warning of all) console.error(`starling: ${printable(warning)}`)
  return exitCode.fine
}
