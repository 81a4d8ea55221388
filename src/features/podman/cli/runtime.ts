/** Detects podman for `starling up`, and removes starling's networks and plugin for `starling down`. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import {
  type ContainerRuntime,
  defaultNetworkName,
  type InstalledAgent,
  isInstalled,
  type RuntimeLeftovers,
  type RuntimeSetup,
} from '../../../cli/runtime.ts'
import { agentOwnsInstalledPlugins, uninstallAdvice } from '../../cni/cli/runtime.ts'
import { compareWithBundledPlugin, pluginSockets, removePlugin } from '../../cni/installation.ts'
import { containersOn, ownNetworks, podmanDriver, removeNetwork } from '../networks.ts'
import { podmanPluginDir } from './commands.ts'

export const runtime: ContainerRuntime = {
  name: 'podman',
  find: async () => isInstalled('podman') && { command: ['podman', 'network', defaultNetworkName] },
  refresh,
  findLeftovers,
}

async function refresh(config: InstalledAgent['config']): Promise<RuntimeSetup | false> {
  const isOwn = agentOwnsInstalledPlugins(
    { config, isUsual: false },
    await pluginSockets(podmanPluginDir, podmanDriver),
  )
  const isOld =
    isOwn && (await compareWithBundledPlugin(join(podmanPluginDir, podmanDriver))) === 'other'
  return isOld && { command: ['podman', 'install'] }
}

async function findLeftovers(agent: InstalledAgent): Promise<RuntimeLeftovers> {
  const isOwn = agentOwnsInstalledPlugins(agent, await pluginSockets(podmanPluginDir, podmanDriver))
  const networks = isOwn ? await ownNetworks() : []
  return {
    users: (await Promise.all(networks.map(containersOn))).flat(),
    async remove(steps) {
      for (const name of networks)
        await steps.perform('podman', ['remove', `network ${name}`], () => removeNetwork(name))
      const plugin = join(podmanPluginDir, podmanDriver)
      if (!existsSync(plugin)) return
      if (isOwn)
        await steps.perform('podman', ['remove', plugin], () =>
          removePlugin(podmanPluginDir, podmanDriver),
        )
      else steps.print('podman', `kept ${plugin}${uninstallAdvice('podman')}`)
    },
  }
}
