/** Runs the agent as the container `starling`. */

import { randomBytes } from 'node:crypto'
import type { Change } from '../../../cli/changes/entry.ts'
import type { CliFeatures } from '../../../cli/feature.ts'
import type { Service } from '../../../cli/service.ts'
import { CommandError } from '../../../cli/session.ts'
import { loadConfig } from '../../../config/config.ts'
import { settingsSchemaOf } from '../../../config/schema.ts'
import {
  agentContainerName,
  launcherOf,
  logCommand,
  previousContainerName,
  setupContainerName,
  starlingInContainer,
} from '../layout.ts'
import {
  hasFailed,
  readLastError,
  startAgentContainer,
  stopAndRemove,
  waitForAgent,
} from './agent-container.ts'
import {
  agentVariables,
  defineAgentContainer,
  defineKernelSetupContainer,
  readSite,
} from './definitions.ts'
import { connectToHostsDockerd } from './dockerd.ts'
import { findMissingPlugin, findPluginRemovals } from './relay-plugin.ts'
import { restartAgentProcess } from './supervisor.ts'
import { upgradeContainer } from './upgrade.ts'

const agentContainerNames = [agentContainerName, previousContainerName]

/** This process runs either in the setup container, or by `docker exec` in the agent's container. */
export async function createContainerService(features: CliFeatures): Promise<Service> {
  const dockerd = connectToHostsDockerd()
  const own = await dockerd.inspectOwnContainer()
  if (!own)
    throw new CommandError('usage', `the Docker on ${dockerd.socket} does not know this container`)
  const isInAgentsContainer = own.Name !== `/${setupContainerName}`
  const environment = agentVariables(dockerd.socket)
  const define = async () =>
    defineAgentContainer(await readSite(dockerd, own, dockerd.socket), own.Image)
  return {
    environment,
    environmentFile: undefined,
    shell: {
      up: `${launcherOf(own.Config.Image, await dockerd.securityOptions())} up`,
      starling: starlingInContainer,
      restart: `docker restart ${agentContainerName}`,
      log: logCommand,
    },
    canRunHostPrograms: false,
    async runOnHost(words) {
      let stderr = ''
      const name = `starling-kernel-${randomBytes(4).toString('hex')}`
      const definition = defineKernelSetupContainer(own.Image, words)
      const exitCode = await dockerd.run(name, definition, (stream, bytes) => {
        if (stream === 'stderr') stderr += bytes
      })
      return { exitCode, stderr }
    },
    restartAction: ['restart', 'the agent'],
    async upgrade({ config: { socket } }, steps) {
      if (isInAgentsContainer) return
      await upgradeContainer(
        { dockerd, definition: await define(), imageId: own.Image, socket, features },
        steps,
      )
    },
    findMissing: (config) => findMissingPlugin(dockerd, config),
    async findMade() {
      const containers: Change[] = []
      for (const name of agentContainerNames)
        if (await dockerd.inspect(name))
          containers.push({
            subject: 'service',
            action: ['remove', `the container ${name}`],
            run: () => stopAndRemove(dockerd, name),
          })
      return [...containers, ...(await findPluginRemovals(dockerd))]
    },
    async start({ config, isRunning }, steps) {
      if (isRunning) return
      await steps.perform('service', ['start', `the container ${agentContainerName}`], async () => {
        if (isInAgentsContainer) await restartAgentProcess()
        else {
          await stopAndRemove(dockerd, agentContainerName)
          await dockerd.create(agentContainerName, await define())
          await startAgentContainer(dockerd)
        }
        await waitForAgent(dockerd, config.socket)
      })
    },
    async restart() {
      const loaded = loadConfig({ schema: settingsSchemaOf(features), args: [], env: environment })
      await restartAgentProcess()
      if (!loaded.ok) throw new CommandError('service-failed', 'the settings are invalid')
      await waitForAgent(dockerd, loaded.config.socket)
    },
    async stop() {
      for (const name of agentContainerNames) await dockerd.stop(name)
    },
    isActiveOrEnabled: async () => isInAgentsContainer,
    hasFailed: () => hasFailed(dockerd),
    readLastError: () => readLastError(dockerd),
  }
}
