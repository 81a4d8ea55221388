/** Runs the agent as the container `starling`. */

import { randomBytes } from 'node:crypto'
import type { Change } from '../../../cli/changes/entry.ts'
import type { CliFeatures } from '../../../cli/feature.ts'
import type { Service } from '../../../cli/service.ts'
import { CommandError } from '../../../cli/session.ts'
import { loadConfig } from '../../../config/config.ts'
import type { Config } from '../../../config/derived.ts'
import { settingsSchemaOf } from '../../../config/schema.ts'
import {
  agentContainerName,
  definitionLabel,
  launcherOf,
  logCommand,
  previousContainerName,
  previousResolverName,
  resolverContainerName,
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
  defineResolverContainer,
  readSite,
} from './definitions.ts'
import { connectToHostsDockerd } from './dockerd.ts'
import { findMissingPlugin, findPluginRemovals } from './relay-plugin.ts'
import { findMissingResolver } from './resolver-container.ts'
import { restartAgentProcess } from './supervisor.ts'
import { upgradeContainer } from './upgrade.ts'

const agentContainerNames = [agentContainerName, previousContainerName]
const resolverNames = [resolverContainerName, previousResolverName]

const hasDns = (config: Config): boolean => 'dns' in config && config.dns === true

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
  const findResolver = async (config: Config) =>
    hasDns(config)
      ? findMissingResolver(
          dockerd,
          defineResolverContainer(await readSite(dockerd, own, dockerd.socket), own.Image),
        )
      : []
  const findRemovals = async (names: readonly string[]) => {
    const removals: Change[] = []
    for (const name of names)
      if ((await dockerd.inspect(name))?.Config.Labels?.[definitionLabel])
        removals.push({
          subject: 'service',
          action: ['remove', `the container ${name}`],
          run: () => stopAndRemove(dockerd, name),
        })
    return removals
  }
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
    async upgrade({ config }, steps) {
      if (isInAgentsContainer) return
      const { socket } = config
      // A new agent counts as working only if a resolver answers. One that runs is replaced once the agent works.
      const hasAgent = await dockerd.inspect(agentContainerName)
      if (hasAgent && !(await dockerd.inspect(resolverContainerName)))
        for (const { subject, action, run } of await findResolver(config))
          await steps.perform(subject, action, run)
      await upgradeContainer(
        { dockerd, definition: await define(), imageId: own.Image, socket, features },
        steps,
      )
    },
    findMissing: async (config) => [
      ...(await findMissingPlugin(dockerd, config)),
      ...(await findResolver(config)),
    ],
    findMade: async () => [
      ...(await findRemovals([...agentContainerNames, ...resolverNames])),
      ...(await findPluginRemovals(dockerd)),
    ],
    selectUnwanted: async (_, config) => (hasDns(config) ? [] : findRemovals(resolverNames)),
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
