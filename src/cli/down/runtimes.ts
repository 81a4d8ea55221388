/** Takes starling's networks and plugins away from Docker, podman and CNI runtimes. */

import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import {
  installedFiles,
  type Places,
  pluginSockets,
  removePlugin,
  uninstall,
} from '../../adapters/cni/installation.ts'
import { networkMemo } from '../../adapters/docker/daemon.ts'
import { type Engine, EngineError, engineAt } from '../../adapters/docker/engine.ts'
import * as podman from '../../adapters/podman/networks.ts'
import type { Config } from '../../config/config.ts'
import { unusualCniSocket } from '../../config/socket-path.ts'
import { listed } from '../../core/text/listed.ts'
import { podmanPluginDir } from '../container-commands.ts'
import type { Installation } from './installation.ts'
import type { Steps } from './steps.ts'

export interface Networks {
  readonly engine: Engine
  readonly ofDocker: readonly string[]
  readonly ofPodman: readonly string[]
  /** The containers that keep a runtime from removing a network. */
  readonly users: readonly string[]
}

/** Rejects with an EngineError or a PodmanError. */
export async function findNetworks(installation: Installation): Promise<Networks> {
  const { config, isUsual } = installation
  const socket = config.dockerSocket ?? '/run/docker.sock'
  const engine = engineAt(process.env.DOCKER_HOST || `unix://${socket}`)
  const ofDocker = isUsual || config.dockerPlugin ? await dockerNetworks(engine, config) : []
  const ofPodman = (await ownsPodmanPlugin(installation)) ? await podman.ownNetworks() : []
  const attached = await Promise.all(ofDocker.map(engine.attached))
  const others = await Promise.all(ofPodman.map(podman.containersOn))
  const users = [...attached.flat().map(({ name }) => name), ...others.flat()].sort()
  return { engine, ofDocker, ofPodman, users }
}

async function dockerNetworks(
  engine: Engine,
  { dockerPlugin, stateDir }: Config,
): Promise<string[]> {
  const driver = basename(dockerPlugin ?? 'starling', '.sock')
  try {
    const networks = await engine.networks()
    return networks.flatMap(({ name, ipamDriver }) => (ipamDriver === driver ? name : []))
  } catch (thrown) {
    // A Docker that is only stopped would keep the network, and bring the bridge back.
    if (!(thrown instanceof EngineError) || existsSync(networkMemo(stateDir))) throw thrown
    return []
  }
}

export async function removeDockerNetworks(
  { engine, ofDocker }: Networks,
  { stateDir }: Config,
  steps: Steps,
): Promise<void> {
  for (const name of ofDocker) {
    const stopped = await Promise.all((await engine.stopped(name)).map(engine.container))
    await steps.take('Docker', ['remove', `network ${name}`], () => engine.remove(name))
    const names = listed(stopped.map((each) => each.name))
    if (names)
      steps.say('warning', `stopped containers cannot start without that network: ${names}`)
  }
  if (!steps.isDry) await rm(networkMemo(stateDir), { force: true })
}

export async function removePlugins(
  { ofPodman }: Networks,
  installation: Installation,
  steps: Steps,
): Promise<void> {
  for (const name of ofPodman)
    await steps.take('podman', ['remove', `network ${name}`], () => podman.removeNetwork(name))
  const plugin = join(podmanPluginDir, podman.driver)
  if (existsSync(plugin) && (await ownsPodmanPlugin(installation)))
    await steps.take('podman', ['remove', plugin], () =>
      removePlugin(podmanPluginDir, podman.driver),
    )
  else if (existsSync(plugin)) steps.say('podman', `kept ${plugin}${ofAnother('podman')}`)
  const places: Places = installation.config.cni ?? { confDir: '/etc/cni/net.d' }
  const files = await installedFiles(places)
  if (files.length === 0) return
  if (owns(installation, await pluginSockets(places.binDir)))
    await steps.take('CNI', ['remove', files.join(' and ')], () => uninstall(places))
  else steps.say('CNI', `kept ${files.join(' and ')}${ofAnother('cni')}`)
}

const ofAnother = (command: string): string =>
  `; if no other agent uses that, run starling ${command} uninstall`

const ownsPodmanPlugin = async (installation: Installation): Promise<boolean> =>
  owns(installation, await pluginSockets(podmanPluginDir, podman.driver))

/** A plugin and its networks belong to the agent that it calls. Networks without a plugin go with the usual agent. */
const owns = ({ config, isUsual }: Installation, sockets: readonly (string | undefined)[]) =>
  sockets.length === 0 ? isUsual : sockets.every((each) => each === unusualCniSocket(config.socket))
