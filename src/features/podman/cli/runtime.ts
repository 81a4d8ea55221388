/** Detects podman for `starling up`, and removes starling's networks and plugin for `starling down`. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import {
  type ContainerRuntime,
  defaultNetworkName,
  type InstalledAgent,
  isProgramInstalled,
  type RuntimeCleanupPlan,
  type RuntimeSetupPlan,
} from '../../../cli/runtime.ts'
import { ownsInstalledCniFiles, uninstallAdvice } from '../../cni/cli/runtime.ts'
import {
  compareWithBundledPlugin,
  removePlugin,
  socketsOfInstalledPlugins,
} from '../../cni/installation.ts'
import {
  listContainersOnNetwork,
  listStarlingNetworks,
  podmanDriverName,
  removeNetwork,
} from '../networks.ts'
import { podmanPluginDir } from './commands.ts'

export const runtime: ContainerRuntime = {
  name: 'podman',
  planSetup: async () =>
    isProgramInstalled('podman') && { command: ['podman', 'network', defaultNetworkName] },
  planUpdate,
  findLeftovers,
}

async function planUpdate(config: InstalledAgent['config']): Promise<RuntimeSetupPlan | false> {
  const isOwn = ownsInstalledCniFiles(
    { config, isMainAgent: false },
    await socketsOfInstalledPlugins(podmanPluginDir, podmanDriverName),
  )
  const isOld =
    isOwn && (await compareWithBundledPlugin(join(podmanPluginDir, podmanDriverName))) === 'other'
  return isOld && { command: ['podman', 'install'] }
}

async function findLeftovers(agent: InstalledAgent): Promise<RuntimeCleanupPlan> {
  const isOwn = ownsInstalledCniFiles(
    agent,
    await socketsOfInstalledPlugins(podmanPluginDir, podmanDriverName),
  )
  const networks = isOwn ? await listStarlingNetworks() : []
  return {
    attachedContainers: (await Promise.all(networks.map(listContainersOnNetwork))).flat(),
    async removeAfterAgentExit(steps) {
      for (const name of networks)
        await steps.perform('podman', ['remove', `network ${name}`], () => removeNetwork(name))
      const plugin = join(podmanPluginDir, podmanDriverName)
      if (!existsSync(plugin)) return
      if (isOwn)
        await steps.perform('podman', ['remove', plugin], () =>
          removePlugin(podmanPluginDir, podmanDriverName),
        )
      else steps.print('podman', `kept ${plugin}${uninstallAdvice('podman')}`)
    },
  }
}
