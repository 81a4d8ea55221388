/** Does the input and output of service addresses. */

import { setMaxListeners } from 'node:events'
import { removeConnections } from '../../adapters/netlink/conntrack.ts'
import { protocolNetfilter } from '../../adapters/netlink/rtnetlink.ts'
import { RequestSocket } from '../../adapters/netlink/socket.ts'
import { isEqual } from '../../core/step/equal.ts'
import type { DaemonContext, Running } from '../../daemon/hooks.ts'
import { repeat, sleep } from '../../ports/clock.ts'
import { problemReporter } from '../../ports/problem-reporter.ts'
import { sharedRun } from '../../ports/shared-run.ts'
import { Bridge } from './bridge.ts'
import { partWith, type Work } from './core/services.ts'
import { checkAnswers } from './lan/answers.ts'
import { runElections } from './lan/elections.ts'
import { LanKernel } from './lan/kernel.ts'
import { checkPorts } from './port-checks.ts'

const routineMs = 5_000

export async function run(context: DaemonContext): Promise<Running> {
  const { config, operator, clock, deliver, reportProblem } = context
  const view = operator.view()
  const work = (): Work | undefined => view.servicesWork?.()
  /** Reports the failures of a task, which the next routine repeats. */
  const guarded = (subject: string, task: () => Promise<void>): (() => Promise<void>) => {
    const report = problemReporter(reportProblem, { code: 'services-failed', subject })
    return sharedRun(() => task().then(() => report(undefined), report))
  }
  const socket = new RequestSocket(65_536)
  const bridge = new Bridge(socket, context)
  let facts = await bridge.read([]).catch(() => ({ mac: '', absent: [] as readonly string[] }))
  deliver({
    type: 'services-loaded',
    createPart: partWith({ ...facts, isolates: view.isolate !== undefined }),
  })

  const readBridge = guarded('read or set the ports of the bridge', async () => {
    const macs = work()?.macs ?? []
    if (macs.length === 0) return
    const before = facts
    facts = await bridge.read(macs)
    if (!isEqual(before, facts)) deliver({ type: 'bridge-read', ...facts })
  })

  let conntrack: RequestSocket | undefined
  let swept: Work['written']
  const sweep = guarded('move connections away from a container', async () => {
    const { written } = work() ?? {}
    if (!written || isEqual(written, swept)) return
    conntrack ??= new RequestSocket(65_536, { protocol: protocolNetfilter })
    // A flow that has begun before the rules covered its address has no translation.
    const isTranslated = written.coverage === swept?.coverage
    const from = clock.now()
    for (const { family } of config.pools.map(({ prefix }) => prefix))
      await removeConnections(
        conntrack,
        { family, isTranslated },
        (flow) => !!work()?.isStale(family, flow),
      )
    swept = written
    // The kernel walks its whole table each time.
    await sleep(clock, Math.min(1_000, 4 * (clock.now() - from)))
  })

  const closing = new AbortController()
  setMaxListeners(0, closing.signal)
  const checks = checkPorts(context, () => work()?.checks ?? [], closing.signal)
  const kernel = new LanKernel({ socket, clock, protocol: config.protocol })
  const lan = runElections(context, { kernel, contests: () => work()?.contests, guarded })
  const answers = checkAnswers(context, () => work()?.answerChecks ?? [], closing.signal)
  let macs: Work['macs'] = []
  const follow = (): void => {
    void sweep()
    checks.wake()
    lan.wake()
    const before = macs
    macs = work()?.macs ?? []
    if (!isEqual(macs, before)) void readBridge()
  }
  const stopWatching = operator.watch(({ code }) => code === 'services-written' && follow())
  const routine = repeat(clock, async () => {
    follow()
    await readBridge()
    return routineMs
  })
  return {
    async close() {
      stopWatching()
      closing.abort()
      await Promise.all([routine.stop(), answers.stop(), checks.close(), lan.close()])
      await Promise.all([socket.close(), kernel.close(), conntrack?.close()])
    },
  }
}
