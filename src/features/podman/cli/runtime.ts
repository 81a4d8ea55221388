/** Detects podman for `starling up`, and removes starling's networks and plugin for `starling down`. */

import { join } from 'node:path'
import {
  removalOfFiles,
  removalOfNewDirectories,
  shellLine,
  type Undo,
} from '../../../cli/changes/change.ts'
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
  listPluginFiles,
  socketsOfInstalledPlugins,
} from '../../cni/installation.ts'
import { listContainersOnNetwork, listStarlingNetworks, podmanDriverName } from '../networks.ts'
import { podmanPluginDir } from './commands.ts'

export const runtime: ContainerRuntime = {
  name: 'podman',
  planSetup: async () =>
    isProgramInstalled('podman') && {
      command: ['podman', 'network', defaultNetworkName],
      undo: { area: 'plugins', entries: removalOfNewDirectories('podman', podmanPluginDir) },
    },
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
    async findPlugins(steps) {
      const files = listPluginFiles(podmanPluginDir, podmanDriverName)
      if (!isOwn && files.length > 0)
        steps.print('podman', `kept ${files.join(' and ')}${uninstallAdvice('podman')}`)
      const plugin = isOwn && files.length > 0 ? [removalOfFiles('podman', files)] : []
      return [...networks.map(removalOfNetwork), ...plugin]
    },
  }
}

const removalOfNetwork = (name: string): Undo => ({
  id: `podman ${name}`,
  subject: 'podman',
  action: ['remove', `network ${name}`],
  check: `${shellLine('podman', 'network', 'inspect', '-f', '{{.Driver}}', name)} | grep -qx ${podmanDriverName}`,
  isFound: true,
  command: shellLine('podman', 'network', 'rm', name),
})
