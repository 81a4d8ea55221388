/** Detects podman for `starling up`, and removes starling's networks and plugin for `starling down`. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import {
  type Connection,
  type InstalledAgent,
  isInstalled,
  type Remains,
  type Runtime,
  usualNetwork,
} from '../../../cli/runtime.ts'
import { ofAnother, owns } from '../../cni/cli/runtime.ts'
import { comparePlugin, pluginSockets, removePlugin } from '../../cni/installation.ts'
import { containersOn, driver, ownNetworks, removeNetwork } from '../networks.ts'
import { podmanPluginDir } from './commands.ts'

export const runtime: Runtime = {
  name: 'podman',
  find: async () => isInstalled('podman') && { command: ['podman', 'network', usualNetwork] },
  refresh,
  findRemains,
}

async function refresh(config: InstalledAgent['config']): Promise<Connection | false> {
  const isOwn = owns({ config, isUsual: false }, await pluginSockets(podmanPluginDir, driver))
  const isOld = isOwn && (await comparePlugin(join(podmanPluginDir, driver))) === 'other'
  return isOld && { command: ['podman', 'install'] }
}

async function findRemains(agent: InstalledAgent): Promise<Remains> {
  const isOwn = owns(agent, await pluginSockets(podmanPluginDir, driver))
  const networks = isOwn ? await ownNetworks() : []
  return {
    users: (await Promise.all(networks.map(containersOn))).flat(),
    async remove(steps) {
      for (const name of networks)
        await steps.take('podman', ['remove', `network ${name}`], () => removeNetwork(name))
      const plugin = join(podmanPluginDir, driver)
      if (!existsSync(plugin)) return
      if (isOwn)
        await steps.take('podman', ['remove', plugin], () => removePlugin(podmanPluginDir, driver))
      else steps.print('podman', `kept ${plugin}${ofAnother('podman')}`)
    },
  }
}
