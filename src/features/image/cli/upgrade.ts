/** Replaces the agent's container, and puts the old container back if the new agent does not start. */

import type { CliFeatures } from '../../../cli/feature.ts'
import { CommandError } from '../../../cli/session.ts'
import type { StepReporter } from '../../../cli/step-reporter.ts'
import { pollStatusUntilNetworkIsUp } from '../../../cli/up/running-agent.ts'
import { errorMessageOf } from '../../../ports/errors.ts'
import {
  agentContainerName,
  definitionLabel,
  logCommand,
  previousContainerName,
} from '../layout.ts'
import {
  hasFailed,
  readLastError,
  startAgentContainer,
  stopAndRemove,
  waitForAgent,
} from './agent-container.ts'
import type { LabelledDefinition } from './definitions.ts'
import type { Dockerd } from './dockerd.ts'
import { withoutInterruption } from './setup.ts'

export interface Upgrade {
  readonly dockerd: Dockerd
  readonly definition: LabelledDefinition
  readonly imageId: string
  /** The agent's socket. */
  readonly socket: string
  readonly features: CliFeatures
}

/** How long to watch a new agent whose network does not come up, in case the agent crashes. */
const probationMs = 10_000

/** Does nothing if there is no container, or if it has this definition. */
export async function upgradeContainer(upgrade: Upgrade, steps: StepReporter): Promise<void> {
  const { dockerd, definition, imageId } = upgrade
  const previous = await dockerd.inspect(previousContainerName)
  if (previous)
    await steps.perform(
      'service',
      ['restore', 'the container from before an unfinished upgrade'],
      () => withoutInterruption(restorePrevious(upgrade)),
    )
  const old = previous ?? (await dockerd.inspect(agentContainerName))
  if (!old) return
  // A tool that recreates the container from another image copies the label.
  const hasLabel = old.Config.Labels?.[definitionLabel] === definition.Labels[definitionLabel]
  if (hasLabel && old.Image === imageId) return
  await steps.perform(
    'service',
    ['replace', `the container ${agentContainerName}, using the image ${definition.Image}`],
    () => withoutInterruption(replace(upgrade)),
  )
}

/** Keeps the old container until the new agent works. If the power fails meanwhile, Docker starts at least one. */
async function replace(upgrade: Upgrade): Promise<void> {
  const { dockerd, definition, socket, features } = upgrade
  await dockerd.rename(agentContainerName, previousContainerName)
  try {
    await dockerd.create(agentContainerName, definition)
    await dockerd.stop(previousContainerName)
    await startAgentContainer(dockerd)
    await waitForAgent(dockerd, socket)
    await pollStatusUntilNetworkIsUp(socket, probationMs, {
      features,
      logCommand,
      hasFailed: () => hasFailed(dockerd),
    })
    if (await hasFailed(dockerd)) throw new Error('it has crashed')
  } catch (thrown) {
    const cause = (await readLastError(dockerd)) || errorMessageOf(thrown)
    const outcome = (await restorePrevious(upgrade))
      ? 'and its agent runs again'
      : `but its agent fails too: see ${logCommand}`
    throw new CommandError(
      'service-failed',
      `the agent of the image ${definition.Image} did not start (${cause}), so the old container was put back, ${outcome}`,
    )
  }
  await dockerd.remove(previousContainerName)
}

/** Returns true if the old agent runs again. */
async function restorePrevious({ dockerd, socket }: Upgrade): Promise<boolean> {
  await stopAndRemove(dockerd, agentContainerName)
  // After a reboot both containers run, and the old one may be waiting to try its agent again.
  await dockerd.stop(previousContainerName)
  await dockerd.rename(previousContainerName, agentContainerName)
  await startAgentContainer(dockerd)
  return waitForAgent(dockerd, socket).then(
    () => true,
    () => false,
  )
}
