/** Finds CNI runtimes for `starling up`, and takes starling's plugin and networks away for `starling down`. */

import { readFile } from 'node:fs/promises'
import {
  type Connection,
  type InstalledAgent,
  isInstalled,
  type Remains,
  type Runtime,
} from '../../../cli/runtime.ts'
import { reasonOf } from '../../../ports/thrown.ts'
import type { Own } from '../feature.ts'
import {
  inspect,
  installedFiles,
  pluginSockets,
  uneditedWithoutDns,
  uninstall,
} from '../installation.ts'
import { unusualCniSocket } from '../socket-path.ts'

export const runtime: Runtime<Own> = { name: 'CNI', find, refresh, findRemains }

async function find({ cniConfDir }: InstalledAgent<Own>['config']): Promise<Connection | false> {
  if (cniConfDir || !['containerd', 'crio', 'nomad', 'podman'].some(isInstalled)) return false
  const found = await inspect({ confDir: '/etc/cni/net.d' }).catch(reasonOf)
  if (typeof found === 'string') return { skipped: found }
  const [first] = found.files
  if (found.lack !== '') return { skipped: found.lack }
  // Runtimes use the first file, so ours could take containers away from another network.
  if (found.ours.length === 0 && first)
    return {
      skipped: `${first} is another network; to add starling's, run starling cni install`,
    }
  if (found.ours.length === 0) return { command: ['cni', 'install'] }
  // The operator may have edited the network, which `cni install` would write again.
  const advice = found.plugin === 'same' ? '' : '; to update its plugin, run starling cni install'
  return { skipped: `${found.ours[0]} exists${advice}` }
}

/** An old plugin passes no labels on, and a network from before `dns` names no resolver. */
async function refresh(config: InstalledAgent<Own>['config']): Promise<Connection | false> {
  // With this setting, the agent keeps both up to date itself.
  if (config.cniConfDir) return false
  const found = await inspect({ confDir: '/etc/cni/net.d' }).catch(reasonOf)
  if (typeof found === 'string' || !found.directory) return false
  if (!owns({ config, isUsual: false }, await pluginSockets(found.directory))) return false
  const [network] = found.ours
  const hasDns = 'dns' in config && config.dns === true
  if (network && hasDns && !(await readFile(network, 'utf8')).includes('addsDns')) {
    const names = await Promise.all(
      found.ours.map((path) => uneditedWithoutDns(path, config.bridge)),
    )
    if (names.every((name) => name !== undefined))
      return { command: ['cni', 'install', ...names.flatMap((name) => ['--network', name])] }
    if (found.plugin !== 'other')
      return {
        skipped: `${network} was edited, and names no resolver; starling cni install writes it again`,
      }
  }
  return (
    found.plugin === 'other' && {
      command: ['cni', 'install', '--plugin-only', '--bin-dir', found.directory],
    }
  )
}

async function findRemains(agent: InstalledAgent<Own>): Promise<Remains> {
  const { cniConfDir: confDir = '/etc/cni/net.d', cniBinDir: binDir } = agent.config
  return {
    async remove(steps) {
      const files = (await installedFiles({ confDir, binDir })).join(' and ')
      if (files === '') return
      if (owns(agent, await pluginSockets(binDir)))
        await steps.take('CNI', ['remove', files], () => uninstall({ confDir, binDir }))
      else steps.print('CNI', `kept ${files}${ofAnother('cni')}`)
    },
  }
}

export const ofAnother = (command: string): string =>
  `; if no other agent uses that, run starling ${command} uninstall`

/** A plugin and its networks belong to the agent that it calls. Networks without a plugin go with the usual agent. */
export const owns = (
  { config, isUsual }: Pick<InstalledAgent, 'config' | 'isUsual'>,
  sockets: readonly (string | undefined)[],
): boolean =>
  sockets.length === 0 ? isUsual : sockets.every((each) => each === unusualCniSocket(config.socket))
