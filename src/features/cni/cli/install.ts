/** Implements `starling cni install` and `uninstall`. */

import { resolve } from 'node:path'
import {
  exitCode,
  fail,
  printJson,
  type Shared,
  statusOf,
  withAgent,
} from '../../../cli/session.ts'
import { printable } from '../../../core/text/printable.ts'
import {
  InstallationError,
  type Installed,
  install as installAll,
  installPlugin,
  precedingNetworks,
  uninstall as removeAll,
} from '../installation.ts'
import { unusualCniSocket } from '../socket-path.ts'
import { isName, nameRule } from '../wire/netconf.ts'

interface Places {
  /** Undefined for the directory of the bridge plugin. */
  readonly binDir?: string
  readonly confDir: string
}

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
    // The directory cannot be found from other plugins, because there may be none yet.
    const { binDir } = options
    if (binDir === undefined) return fail(options, 'usage', '--plugin-only needs --bin-dir')
    return telling(options, async () =>
      report(options, { binary: await installPlugin(resolve(binDir), cniSocket) }),
    )
  }
  return withAgent(options, async (agent) => {
    const { bridge, uplink, dns } = await statusOf(agent)
    if (bridge === '') {
      const fix = 'start it without --bridge none'
      return fail(options, 'no-bridge', `the agent manages no bridge: ${fix}`)
    }
    return telling(options, async () => {
      const { binDir, confDir, network: networks } = options
      const host = { bridge, uplink, dns: dns !== null }
      const installed = await installAll({ ...host, binDir, confDir, networks, cniSocket })
      return report(options, installed)
    })
  })
}

/** Works without an agent. Keeps networks written by others. */
export const uninstall = (options: UninstallOptions): Promise<number> =>
  telling(options, async () => {
    const removed = await removeAll(options)
    if (options.json)
      printJson({
        /** Files that were removed. */
        removed,
      })
    else
      console.log(
        removed.map((path) => `removed ${printable(path)}`).join('\n') || 'nothing to remove',
      )
    return exitCode.fine
  })

async function telling(options: Pick<Shared, 'json'>, act: () => Promise<number>): Promise<number> {
  try {
    return await act()
  } catch (thrown) {
    if (!(thrown instanceof InstallationError)) throw thrown
    return fail(options, thrown.code, thrown.message)
  }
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
