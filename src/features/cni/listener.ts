/** Opens the socket for the CNI plugin, and reports and retries failures. */

import { rm } from 'node:fs/promises'
import { createServer, type Server, type Socket } from 'node:net'
import { uptime } from 'node:os'
import { dirname, join } from 'node:path'
import { withGracefulClose } from '../../api/socket.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { CniCallHandler, type CniCallHandlerDeps } from './call-handler.ts'
import { PluginConnection } from './plugin-connection.ts'

/**
 * Starts the server that answers the CNI plugin's calls. Resolves after the first attempt to listen, even if it
 * failed. `options.listen` binds the server to a socket that only root can use.
 */
export async function listenForCni(
  options: Pick<DaemonContext, 'bootId' | 'wallMs' | 'reportProblem'> &
    Omit<CniCallHandlerDeps, 'now'> & { readonly listen: (server: Server) => Promise<void> },
): Promise<ClosableListener> {
  const { listen, delQueueDirectory, clock, reportProblem, bootId, wallMs } = options
  const now = () => ({ bootId, uptimeMs: uptime() * 1_000, wallMs: wallMs() })
  const handler = new CniCallHandler({ ...options, now })
  const report = createProblemReporter(reportProblem, { code: 'door-shut', subject: 'CNI' })

  const serve = async (socket: Socket): Promise<void> => {
    const caller = new PluginConnection(socket)
    try {
      const body = await caller.readCall(clock)
      if (body) await handler.handleRequest(body, caller)
    } catch (thrown) {
      report(thrown)
    }
    socket.destroy()
  }
  const server = createServer((socket) => void serve(socket))
  const { close } = withGracefulClose(server, clock)
  // Connections beyond this limit are refused. The plugin then behaves as if no agent were running.
  server.maxConnections = connectionsMax

  const maintenanceLoop = runRepeatedly(clock, async () => {
    try {
      // Before accepting new calls, execute the DELs that the CNI plugin has queued on disk.
      await handler.runPendingCleanups()
      if (!server.listening) await listen(server)
      // Remove the outage marker, now that the agent is listening. The CNI plugin creates this file when no agent
      // answers, and uses its age to tell how long the agent has been down.
      await rm(join(dirname(delQueueDirectory), 'unanswered'), { force: true })
      report(undefined)
    } catch (thrown) {
      report(thrown)
    }
    return maintenanceIntervalMs
  })
  await maintenanceLoop.firstRun

  // Close twice. The first close interrupts any calls that the maintenance loop is waiting for. The second is needed
  // in case the loop reopened the socket before it stopped.
  return { close: () => Promise.all([close(), maintenanceLoop.stop()]).then(close) }
}

const connectionsMax = 1_024
const maintenanceIntervalMs = 30_000
