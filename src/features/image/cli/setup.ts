/** Guards `up` and `down` in the containers that `starling up` has made. */

import { lstatSync } from 'node:fs'
import { constants } from 'node:os'
import { hasListener } from '../../../api/socket.ts'
import { CommandError } from '../../../cli/session.ts'
import { defaultSocketPath } from '../../../config/socket-path.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import { hostPath } from '../../../ports/host-path.ts'
import {
  agentContainerName,
  launcherOf,
  previousContainerName,
  setupContainerName,
} from '../layout.ts'
import { connectToHostsDockerd, type Dockerd } from './dockerd.ts'

/** Throws if the command must not run here. */
export async function beginSetup(command: 'up' | 'down', args: readonly string[]): Promise<void> {
  const dockerd = connectToHostsDockerd()
  const own = await dockerd.inspectOwnContainer()
  if (own?.Name === `/${setupContainerName}`) {
    // The kernel drops signals to PID 1 unless it has a handler.
    process.on('SIGTERM', () => {
      void uninterruptibleWork.finally(() => process.exit(128 + constants.signals.SIGTERM))
    })
    await assertNoOtherInstallation(dockerd)
  } else if (command === 'down')
    throw new CommandError(
      'usage',
      `nothing was changed, because the agent's container cannot remove itself; run: ${launcherOf(own?.Config.Image ?? 'starling', await dockerd.securityOptions())} ${[command, ...args].map(quoteShellWord).join(' ')}`,
    )
}

let uninterruptibleWork: Promise<unknown> = Promise.resolve()

/** Defers Ctrl-C until `work` has ended. */
export function withoutInterruption<T>(work: Promise<T>): Promise<T> {
  // The caller reports a failure.
  uninterruptibleWork = work.catch(() => undefined)
  return work
}

const enabledUnitPath = '/etc/systemd/system/multi-user.target.wants/starling.service'

async function assertNoOtherInstallation(dockerd: Dockerd): Promise<void> {
  const ours = await Promise.all([agentContainerName, previousContainerName].map(dockerd.inspect))
  if (ours.some((container) => container?.State.Running)) return
  const refusal = (cause: string) =>
    new CommandError(
      'already-running',
      `nothing was changed, because ${cause}: use that installation, or remove it first with starling down on the host`,
    )
  // The link's target is not visible in this container.
  if (lstatSync(hostPath(enabledUnitPath), { throwIfNoEntry: false }))
    throw refusal('starling.service runs the agent of this host')
  if (await hasListener(defaultSocketPath))
    throw refusal(`another agent runs on ${defaultSocketPath}`)
}
