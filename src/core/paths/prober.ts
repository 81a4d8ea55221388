/**
 * Drives the tests of paths.
 *
 * Each call of `flush` feeds changed paths into the schedule, starts the tests that are due, advances the running
 * tests, and passes their results to `PathTester`. A path has at most one test at a time, and scheduled tests start
 * only while fewer than `concurrentTestsMax` are running. While this agent is overloaded, no test starts and running
 * tests are postponed, so that local delays are not mistaken for packet loss.
 */

import type { PeerProbeResult } from '../liveness/ring-failure-detector.ts'
import { fullMeshNodeLimit } from '../records/connected-peers.ts'
import type { NodeId } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import { HostOverloadTracker } from '../step/host-overload-tracker.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { findEncryptionProblem, findPathProblem } from './diagnosis.ts'
import { PathTestResponder } from './path-test-responder.ts'
import { PathTestSender } from './path-test-sender.ts'
import type { PathToPeer } from './path-to-peer.ts'
import type { ProbeReply } from './probe.ts'
import { PathTestSchedule, type TrafficDirectionality } from './test-schedule.ts'
import { PathTester, type PathTesterDeps } from './tester.ts'

const concurrentTestsMax = 32
/**
 * Some path tests start after a random delay, so that a new node is not dialled by all others at once. The maximum
 * delay is this value times the number of nodes.
 */
const jitterPerNodeMs = 100

export class PathProber {
  readonly tester: PathTester
  readonly responder: PathTestResponder
  readonly #context: AgentContext
  readonly #deps: PathTesterDeps
  readonly #schedule: PathTestSchedule
  readonly #timer: Timer
  readonly #overload = new HostOverloadTracker()
  #mayStartAt: Millis = 0

  constructor(context: AgentContext, deps: PathTesterDeps) {
    this.#context = context
    this.#deps = deps
    const sender = new PathTestSender(context, deps)
    const overload = this.#overload
    const schedule = new PathTestSchedule(context, deps.peers, deps.paths)
    this.#schedule = schedule
    this.tester = new PathTester(context, deps, schedule, sender)
    this.responder = new PathTestResponder(context, {
      ...deps,
      tester: this.tester,
      schedule,
      sender,
      overload,
    })
    this.#timer = context.createTimer('paths', () => context.wake('paths'))
  }

  /** False while a new path awaits its first test, or a failed path is trying other candidates. */
  get isSettled(): boolean {
    const isSearching = [...this.tester.expiries.keys()].some(({ state }) => state === 'searching')
    return (
      !isSearching &&
      ![...this.tester.pathsAwaitingResult].some((path) => this.tester.ownSubnet(path))
    )
  }

  flush(): void {
    const { now, phase, config } = this.#context
    const restsUntil = this.#overload.resumeAt
    this.tester.expireTemporaryStates()
    this.#processChangedPaths()
    this.#schedule.tick()
    const isFree = (path: PathToPeer) =>
      !this.tester.runningTests.has(path) && !path.trial && this.tester.hasGateway(path)
    this.#mayStartAt = Math.max(this.#mayStartAt, restsUntil)
    while (
      phase !== 'joining' &&
      now >= this.#mayStartAt &&
      this.tester.runningTests.size < concurrentTestsMax
    ) {
      const [path, reason] = this.#schedule.dequeueNext(isFree) ?? []
      if (!path?.current || !reason) break
      this.tester.startTest({ path, candidate: path.current, purpose: 'check' }, reason)
      // Wait a millisecond before starting more tests, so that thousands of short tests cannot block the agent.
      if (this.tester.runningTests.size === concurrentTestsMax) this.#mayStartAt = now + 1
    }
    for (const { test, reason } of this.tester.runningTests.values()) {
      if (now < restsUntil && !test.result) {
        this.tester.cancelAndReschedule(test)
        continue
      }
      test.advance(now)
      if (test.result) this.tester.handleTestResult(test, test.result, reason)
    }
    let dueAt = now < this.#mayStartAt ? this.#mayStartAt : this.#schedule.dueAt
    for (const { test } of this.tester.runningTests.values()) dueAt = Math.min(dueAt, test.dueAt)
    for (const times of this.tester.expiries.values()) dueAt = Math.min(dueAt, ...times.values())
    const isLasting = now < restsUntil && this.#overload.isProlonged
    this.#context.reportProblems(
      'probes',
      isLasting && { code: 'probes-overrun', port: config.port },
    )
    this.#timer.dueAt(dueAt)
  }

  handlePeerConnected(peer: NodeId): void {
    for (const path of this.#deps.paths.toNode(peer)) {
      const test = this.tester.runningTests.get(path)?.test
      if (test) test.dueAt = this.#context.now
      else if (path.state !== 'works') this.#schedule.queueTest(path, 'news')
      this.#context.wake('paths')
    }
  }

  /**
   * Schedules a test of the path if one is due. Called every few seconds for each path on which this host sends
   * packets.
   */
  handleTraffic(path: PathToPeer, flow: TrafficDirectionality): void {
    if (!this.tester.runningTests.has(path)) this.#schedule.handleTraffic(path, flow)
    this.#context.wake('paths')
  }

  handleDialResult(peer: NodeId, { type }: PeerProbeResult): void {
    for (const path of this.#deps.paths.toNode(peer)) {
      const test = this.tester.runningTests.get(path)?.test
      if (!test?.isJoint) continue
      if (type === 'silent') test.dialState = 'silent'
      if (type === 'refused') test.result ??= 'unable'
      this.#context.wake('paths')
    }
  }

  handleProbeReply(echo: ProbeReply): void {
    for (const { test } of this.tester.runningTests.values())
      if (test.id === echo.test) test.handleProbeReply(echo)
    this.#context.wake('paths')
  }

  /** Called when the agent is short of CPU time, or its UDP socket may have dropped probes. */
  handleOverload(): void {
    this.#overload.recordOverload(this.#context.now)
    this.#context.wake('paths')
  }

  #processChangedPaths(): void {
    const { paths, peers, records } = this.#deps
    for (const path of paths.dirty) {
      paths.dirty.delete(path)
      const { node, family, current, candidates } = path
      this.#context.reportProblems(
        `path/${node}/${family}`,
        findPathProblem(path, paths.ownUnderlay, records),
      )
      const [first] = paths.toNode(node)
      this.#context.reportProblems(
        `path/${node}`,
        first && findEncryptionProblem(first, paths.ownUnderlay),
      )
      const isTestable = current !== undefined && paths.isTestable(path)
      const plan = this.tester.runningTests.get(path)?.test.plan
      const valid = plan?.purpose === 'try' ? candidates : [current]
      if (!isTestable || (plan && !valid.some((one) => isDeepEqual(one, plan.candidate))))
        this.tester.endTest(path)
      if (!isTestable) {
        this.#schedule.delete(path, (other) => records.record(other) !== undefined)
        this.tester.updatePath(path, {
          state: 'untested',
          measuredMtu: undefined,
          probeSendError: undefined,
        })
        continue
      }
      this.#schedule.trackPath(path)
      if (path.hasNewCandidate) this.#schedule.queueTest(path, 'retry')
      path.hasNewCandidate = false
      const delayMs = () => jitterPerNodeMs * records.size * this.#context.rng()
      // This path uses WireGuard without a relay, but the two hosts appear to be behind different NATs. They may be
      // unable to reach each other directly, so schedule a test of the path.
      if (path.crossesSites && current.kind === 'wireguard')
        this.tester.scheduleExpiry(path, 'split', delayMs())
      if (path.state !== 'untested') continue
      if (records.size > fullMeshNodeLimit && !peers.has(node)) {
        if (this.#schedule.mayOverestimateMtu(path))
          this.tester.scheduleExpiry(path, 'doubted', delayMs())
        continue
      }
      this.tester.pathsAwaitingResult.add(path)
      if (!this.tester.runningTests.has(path)) this.#schedule.queueTest(path, 'retry')
    }
  }
}
