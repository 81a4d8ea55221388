/** Detects podman for `starling up`, and removes starling's networks and plugin for `starling down`. */

import { join } from 'node:path'
import { type Change, type Entry, entriesForNewDirectories } from '../../../cli/changes/entry.ts'
import {
  type ContainerRuntime,
  defaultNetworkName,
  type InstalledAgent,
  isProgramInstalled,
  type RuntimeCleanupPlan,
  type RuntimeSetupPlan,
} from '../../../cli/runtime.ts'
import { entriesForInstalledFiles, ownsInstalledCniFiles } from '../../cni/cli/runtime.ts'
import { compareWithBundledPlugin, socketsOfInstalledPlugins } from '../../cni/installation.ts'
import { findPluginFiles } from '../../cni/removal.ts'
import {
  isAsStarlingCreatesIt,
  listContainersOnNetwork,
  listStarlingNetworks,
  podmanDriverName,
  removeNetwork,
} from '../networks.ts'
import { podmanPluginDir } from './commands.ts'

export const runtime: ContainerRuntime = {
  name: 'podman',
  planSetup: async () =>
    isProgramInstalled('podman') && {
      command: ['podman', 'network', defaultNetworkName],
      entries: entriesForNewDirectories(podmanPluginDir),
    },
  planUpdate,
  findLeftovers,
  planNetworkRemoval,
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
  const attached = await Promise.all(networks.map(({ name }) => listContainersOnNetwork(name)))
  return {
    attachedContainers: attached.flat(),
    async findPlugins(steps) {
      const entries = networks.filter(isAsStarlingCreatesIt).map(
        ({ name, driver }): Entry => ({
          kind: 'network',
          runtime: 'podman',
          socket: '-',
          name,
          driver,
        }),
      )
      const others = networks.flatMap((each) => (isAsStarlingCreatesIt(each) ? [] : each.name))
      if (others.length > 0) {
        const fix = `podman network rm ${others.join(' ')} && starling podman uninstall`
        steps.print(
          'podman',
          `kept the plugin, and the networks that you have made with it -> ${fix}`,
        )
        return entries
      }
      const found = await findPluginFiles(podmanPluginDir, podmanDriverName)
      return [...entries, ...(await entriesForInstalledFiles('podman', found, { isOwn, steps }))]
    },
  }
}

async function planNetworkRemoval({ name }: Entry<'network'>): Promise<Change | undefined> {
  if (!(await listStarlingNetworks()).some((each) => each.name === name)) return undefined
  return {
    subject: 'podman',
    action: ['remove', `network ${name}`],
    run: () => removeNetwork(name),
  }
}
