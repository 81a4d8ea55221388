/** Writes the CNI network file once this node can give containers addresses, and reports a problem if that fails. */

import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { isFullyReady } from '../../core/addresses/readiness.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import { type Clock, runRepeatedly } from '../../ports/clock.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import {
  type CniInstallRequest,
  type CniInstallResult,
  installCniPluginAndNetworks,
  networkFilesTakingPrecedence,
} from './installation.ts'

/**
 * Writes the CNI network file as soon as containers can get addresses. It must not exist earlier, because runtimes take
 * it as a sign that the host is ready. The file stays when the agent exits, because runtimes still need it.
 */
export function maintainCniNetworkFile(options: {
  readonly places: Pick<CniInstallRequest, 'binDir' | 'confDir' | 'cniSocket' | 'isKubernetes'>
  readonly agentControl: Pick<AgentControl, 'view'>
  readonly clock: Clock
  readonly reportProblem: (report: ProblemReport) => void
}): ClosableListener {
  const { places, agentControl, clock } = options
  const subject = places.confDir
  const reportWriteFailure = createProblemReporter(options.reportProblem, {
    code: 'network-unwritten',
    subject,
  })
  const reportPrecedingFiles = createProblemReporter(options.reportProblem, {
    code: 'network-preceded',
    subject,
  })
  let written: InstallationSnapshot | undefined

  const check = async (): Promise<void> => {
    const view = agentControl.view()
    if (view.phase === 'left') return
    // On Kubernetes, the agent keeps running after `starling purge`. If the operator then runs `cni uninstall`, do not
    // put the files back.
    if (view.phase === 'purged' && written && isUninstalled(written)) return
    if (written === undefined && !isFullyReady(view)) return
    try {
      if (written === undefined || !(await isInstallationIntact(written))) {
        const host = { bridge: view.bridge, uplink: view.uplink, dns: view.names !== undefined }
        written = await snapshotInstallation(
          await installCniPluginAndNetworks({
            ...places,
            ...host,
            networks: ['starling'],
            repairs: true,
          }),
        )
      }
      reportWriteFailure(undefined)
      const earlier = await networkFilesTakingPrecedence(written.conflist)
      reportPrecedingFiles(earlier.length > 0 ? earlier.join(', ') : undefined)
    } catch (thrown) {
      reportWriteFailure(thrown)
    }
  }
  const { stop } = runRepeatedly(clock, async () => {
    await check()
    return written === undefined && !isFullyReady(agentControl.view())
      ? readinessPollMs
      : repairPollMs
  })
  return { close: stop }
}

interface InstallationSnapshot {
  readonly binary: string
  readonly conflist: string
  readonly text: string
}

async function snapshotInstallation({
  binary,
  conflists,
}: CniInstallResult): Promise<InstallationSnapshot> {
  const [conflist = ''] = conflists
  return { binary, conflist, text: await readFile(conflist, 'utf8') }
}

const isUninstalled = ({ binary, conflist }: InstallationSnapshot): boolean =>
  !existsSync(binary) && !existsSync(conflist)

/**
 * True if the plugin binary still exists and the network's configuration file is unchanged. The binary can vanish when
 * an upgrade of another package empties the plugin directory.
 */
const isInstallationIntact = async ({
  binary,
  conflist,
  text,
}: InstallationSnapshot): Promise<boolean> =>
  // Treat an unreadable file as changed, so that it is reinstalled. If the error persists, the reinstall fails and
  // reports it.
  existsSync(binary) && (await readFile(conflist, 'utf8').catch(() => undefined)) === text

/**
 * How often to poll. Until the CNI configuration is written, we poll quickly, because someone may be waiting for the
 * host. Afterwards we poll slowly, to repair damage.
 */
const readinessPollMs = 500
const repairPollMs = 30_000
