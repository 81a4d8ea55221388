/** Serves the shared labels on their socket, and tells the core who reads them. */

import { createServer } from 'node:http'
import { dirname, join } from 'node:path'
import { keepListening, resolveGroupId, withGracefulClose } from '../../api/socket.ts'
import { invariant } from '../../core/step/invariant.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { sharedLabelsDirectory } from '../offers.ts'
import { DockerApi } from './docker-api.ts'
import { LabelUserTracker } from './label-user-tracker.ts'
import { hasBeenServed, listenInDirectory, socketName } from './socket.ts'

const connectionsMax = 256
const reportFullForMs = 60_000

/** Runs before the agent has joined. A proxy whose request is held gets the list sooner than one that has to try again. */
export async function listen(context: DaemonContext): Promise<RunningFeature> {
  const { config, agentControl, clock, offers, deliver, reportProblem } = context
  const { labels } = agentControl.view()
  invariant(labels !== undefined, 'the part of a feature runs with its agent')
  const directory = join(dirname(config.socket), sharedLabelsDirectory)
  const path = join(directory, socketName)
  const tracker = new LabelUserTracker({
    directory,
    selects: labels.selects,
    onChange: (containers) => deliver({ type: 'label-users-read', containers }),
  })
  offers.dockerObservers = [...(offers.dockerObservers ?? []), tracker]
  const api = new DockerApi(labels, clock, {
    settle: () => tracker.settle(),
    onFollowersChanged: (hasAny) => deliver({ type: 'label-followers-changed', hasAny }),
  })
  const unsubscribe = context.effects.subscribe({
    'shared-labels-changed': () => api.handleChange(),
  })
  const server = createServer((request, response) => api.handleRequest(request, response))
  server.maxConnections = connectionsMax
  const reportFull = createProblemReporter(reportProblem, {
    code: 'labels-socket-full',
    subject: path,
  })
  let cancelReport = (): void => undefined
  server.on('drop', () => {
    reportFull(`${connectionsMax}`)
    cancelReport()
    cancelReport = clock.schedule(clock.now() + reportFullForMs, () => reportFull(undefined))
  })
  if (!(await hasBeenServed(directory))) deliver({ type: 'label-socket-is-new' })
  const { close } = withGracefulClose(server, clock)
  const group = resolveGroupId(config.socketReadGroup, '--socket-read-group')
  const opening = keepListening(server, {
    path,
    clock,
    listen: () => listenInDirectory(server, directory, group),
    report: createProblemReporter(reportProblem, { code: 'labels-socket-failed', subject: path }),
  })
  await opening.firstRun
  return {
    async drain() {
      unsubscribe()
      await api.drain()
    },
    async close() {
      cancelReport()
      await opening.stop()
      await close()
    },
  }
}
