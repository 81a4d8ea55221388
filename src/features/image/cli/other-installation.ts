/** Finds what the image has left on a host that changes to the package, and the other way round. */

import { existsSync } from 'node:fs'
import { isServiceStartedAtBoot } from '../../../adapters/doctor/next-boot.ts'
import type { Takeover } from '../../../cli/feature.ts'
import { defaultSettingsPath } from '../../../cli/service.ts'
import { CommandError } from '../../../cli/session.ts'
import { hostPath } from '../../../ports/host-path.ts'
import { DockerEngineError } from '../../docker/docker-client.ts'
import {
  agentContainerName,
  definitionLabel,
  launcherOf,
  mountPointByVolume,
  previousContainerName,
  resolverContainerName,
} from '../layout.ts'
import { stopAndRemove } from './agent-container.ts'
import { type Container, connectToHostsDockerd, type Dockerd } from './dockerd.ts'
import { findPluginRemovals } from './relay-plugin.ts'

const evictAdvice =
  'if that node has not left its cluster, run starling evict for it on another host'

/** Throws if the image's agent could start again. */
export async function planTakeoverFromImage(): Promise<Takeover | undefined> {
  try {
    const dockerd = connectToHostsDockerd()
    for (const name of [agentContainerName, previousContainerName])
      await assertIsNoAgent(await dockerd.inspect(name), dockerd)
    const removals = await findPluginRemovals(dockerd)
    // It has the port that the package's resolver needs.
    if ((await dockerd.inspect(resolverContainerName))?.Config.Labels?.[definitionLabel])
      removals.push({
        subject: 'Docker',
        action: ['remove', `the container ${resolverContainerName}`],
        run: () => stopAndRemove(dockerd, resolverContainerName),
      })
    const volumes: string[] = []
    for (const name of mountPointByVolume.keys())
      if (await dockerd.hasVolume(name)) volumes.push(name)
    return async ({ isFirstRun }, steps) => {
      for (const { subject, action, run } of removals) await steps.perform(subject, action, run)
      if (volumes.length > 0 && (isFirstRun || removals.length > 0))
        steps.print(
          'warning',
          `the image has left its node's identity and key, which this agent does not use; ${evictAdvice} -> docker volume rm ${volumes.join(' ')}`,
        )
    }
  } catch (thrown) {
    // Without a dockerd that answers, `up` asks to be run again once it does.
    if (thrown instanceof DockerEngineError) return undefined
    throw thrown
  }
}

async function assertIsNoAgent(container: Container | undefined, dockerd: Dockerd): Promise<void> {
  if (!container) return
  const { Name, Config, State } = container
  const isMadeByUp = Config.Labels?.[definitionLabel] !== undefined
  // The operator's own container may run the agent for the host's settings.
  if (!isMadeByUp && (State.Running || Config.Entrypoint?.[0] !== 'starling')) return
  const name = Name.slice(1)
  // Only the image's agent can take its node out of the cluster, and it cannot start beside starling.service.
  const fix =
    isMadeByUp && !isServiceStartedAtBoot()
      ? `${launcherOf(Config.Image, await dockerd.securityOptions())} down --delete-settings`
      : `docker rm --force ${name}`
  throw new CommandError(
    'already-running',
    `nothing was changed, because the container ${name} is another installation of the agent; to remove it, run: ${fix}`,
  )
}

/** setup.ts has made sure that the package's agent neither runs nor starts at boot. */
export const takeOverFromPackage: Takeover = async ({ isFirstRun }, steps) => {
  if (isFirstRun && existsSync(hostPath(defaultSettingsPath)))
    steps.print(
      'warning',
      `the package has left its node's identity and key, which this agent does not use; ${evictAdvice} -> on the host: rm -r /etc/starling /var/lib/starling`,
    )
}
