/** Runs the agent as the container `starling`. */

import { randomBytes } from 'node:crypto'
import type { CliFeatures } from '../../../cli/feature.ts'
import type { Service } from '../../../cli/service.ts'
import { CommandError } from '../../../cli/session.ts'
import { StepReporter } from '../../../cli/step-reporter.ts'
import { loadConfig } from '../../../config/config.ts'
import { settingsSchemaOf } from '../../../config/schema.ts'
import { releaseIpv6Forwarding } from '../forwarding-hold.ts'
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
import { installRelay, removeRelay } from './relay-plugin.ts'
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
    async start({ config, isRunning }, steps) {
      await installRelay(dockerd, config, steps)
      if (isRunning) {
        // Only an agent that starts would release the hold of a new relay. A running agent limits forwarding itself.
        if (!steps.isDryRun) await releaseIpv6Forwarding()
        return
      }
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
      // The relay depends on the pools. The reporter prints nothing.
      if (loaded.ok) await installRelay(dockerd, loaded.config, new StepReporter(['--json']))
      await restartAgentProcess()
      if (!loaded.ok) throw new CommandError('service-failed', 'the settings are invalid')
      await waitForAgent(dockerd, loaded.config.socket)
    },
    async stop() {
      for (const name of agentContainerNames) await dockerd.stop(name)
    },
    async disable(steps) {
      for (const name of agentContainerNames)
        if (await dockerd.inspect(name))
          await steps.perform('service', ['remove', `the container ${name}`], () =>
            stopAndRemove(dockerd, name),
          )
      await removeRelay(dockerd, steps)
    },
    isActiveOrEnabled: async () => isInAgentsContainer,
    hasFailed: () => hasFailed(dockerd),
    readLastError: () => readLastError(dockerd),
  }
}
