/**
 * Tests the network paths to other hosts, and switches to a working path when one fails.
 *
 * There may be several ways to reach a host, such as directly or through a tunnel. These are called candidates. There
 * are three kinds of test:
 * - `check` probes the candidate in use, and measures its MTU.
 * - `try` probes another candidate, without moving any traffic.
 * - `widen` looks for a larger MTU.
 *
 * If a check fails, the candidates are tried in order, and both hosts switch to the first that works. Later tests look
 * for a better candidate, and then for a larger MTU. A change on one path also triggers tests of similar paths.
 *
 * Traffic moves only to a candidate that has passed a test. The one exception is a failing fallback relay: its traffic
 * returns to the preferred candidate at once.
 */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { Millis } from '../step/rng.ts'
import { hasCommonPointOfFailure, isEncrypted, type PathCandidate } from './candidates.ts'
import { describePathChange } from './diagnosis.ts'
import { PathTest, type PathTestDeps, type PathTestPlan, type PathTestResult } from './path-test.ts'
import type { PathTestSender, PathTestSenderDeps } from './path-test-sender.ts'
import type { PathToPeer } from './path-to-peer.ts'
import type { ProbeBatch, ProbeFailureReason, ProbeReadiness } from './probe.ts'
import type { PathTestReason, PathTestSchedule } from './test-schedule.ts'

export interface PathTesterDeps extends PathTestSenderDeps {
  /** Checks whether this host's kernel is set up to send and accept probes over the candidate path. */
  readinessToProbe(path: PathToPeer, candidate: PathCandidate): ProbeReadiness
  /** True once the subnet's gateway address is configured on this host. */
  hasGateway(subnet: Prefix): boolean
  /** True while this host is still setting up its subnets, routes or devices. */
  isBusy(): boolean
  isOwnAddress(address: Address): boolean
}

/**
 * How many sends must fail before probes count as blocked. One failure is not enough, because a conntrack race between
 * two datagrams of the same flow can cause it.
 */
const sendFailuresMax = 3
const inconclusiveRetryBackoff: Backoff = { minMs: 4_000, maxMs: 30_000 }
/**
 * The maximum number of times that an inconclusive path test is repeated. Some hosts can never take part in tests, and
 * without a limit all nodes would keep dialling them.
 */
const inconclusiveRetriesMax = 8

/**
 * How long a path stays in each temporary state. 0 means that the caller chooses the duration.
 * - `trial`: the other agent is testing an alternative path, and needs time to finish.
 * - `former`: packets are still accepted over the previous path.
 * - `searching`: probes fail, and alternatives are being tried.
 * - `doubted`: the path is waiting for another test.
 * - `split`: the path is waiting for a test, because the two hosts seem to be behind different NATs.
 */
const temporaryStateDurationMs = {
  trial: 15_000,
  former: 2_000,
  searching: 5_000,
  doubted: 0,
  split: 0,
} as const
type TemporaryCondition = keyof typeof temporaryStateDurationMs

export class PathTester {
  readonly #context: AgentContext
  readonly #deps: PathTesterDeps
  readonly #schedule: PathTestSchedule
  readonly #sender: PathTestSender
  readonly runningTests = new Map<
    PathToPeer,
    { readonly test: PathTest; readonly reason: PathTestReason }
  >()
  readonly expiries = new Map<PathToPeer, Map<TemporaryCondition, Millis>>()
  /** New or suspect paths whose next test result is still awaited. */
  readonly pathsAwaitingResult = new Set<PathToPeer>()
  /**
   * Paths whose last test got no answer at all: the remote host answered neither the probes nor a TCP connection to
   * its agent.
   */
  readonly #unreachablePaths = new WeakSet<PathToPeer>()
  /** When one of these paths next passes a test, we must send a `works` message to the agent at its far end. */
  readonly pathsOwedSuccessMessage = new WeakSet<PathToPeer>()
  /** For each path, how many tests in a row have failed to show whether it works. */
  readonly #inconclusiveTestCounts = new WeakMap<PathToPeer, number>()
  #lastTestId = 0
  /**
   * For each path, the number of probes that this host could not send, and the send error. The count restarts with
   * each test of the path.
   */
  readonly #sendFailures = new WeakMap<
    PathToPeer,
    { readonly count: number; readonly error: string }
  >()
  readonly #testDeps: PathTestDeps = {
    readinessToProbe: ({ plan }) => this.readinessToProbe(plan.path, plan.candidate),
    sendProbes: ({ id, plan }, sizes) => this.#sender.sendProbes(plan.path, id, sizes),
    requestJointTest: (test) =>
      this.#sender.requestJointTest(test, this.runningTests.get(test.plan.path)?.reason),
  }

  constructor(
    context: AgentContext,
    deps: PathTesterDeps,
    schedule: PathTestSchedule,
    sender: PathTestSender,
  ) {
    this.#context = context
    this.#deps = deps
    this.#schedule = schedule
    this.#sender = sender
  }

  recordSendFailure({ node, to }: ProbeBatch, error: string): void {
    const path = this.#deps.paths.get(node, to.family)
    if (path)
      this.#sendFailures.set(path, { count: 1 + (this.#sendFailures.get(path)?.count ?? 0), error })
  }

  startTest(plan: PathTestPlan, reason: PathTestReason): void {
    const { path, candidate, purpose } = plan
    this.#sendFailures.delete(path)
    this.#deps.paths.chooseProbeAddresses(path)
    this.#lastTestId = (this.#lastTestId % 0xffff_ffff) + 1
    this.runningTests.set(path, {
      test: new PathTest(this.#lastTestId, plan, this.#testDeps, this.#context.now),
      reason,
    })
    if (purpose === 'try') this.updatePath(path, { trial: candidate })
    if (purpose === 'widen') this.updatePath(path, { isProbingLargerMtu: true })
  }

  endTest(path: PathToPeer): void {
    const { purpose } = this.runningTests.get(path)?.test.plan ?? {}
    this.runningTests.delete(path)
    this.pathsAwaitingResult.delete(path)
    if (purpose === 'try' || purpose === 'widen')
      this.updatePath(path, { trial: undefined, isProbingLargerMtu: false })
  }

  /**
   * Cancels a test and reschedules it. Used when this agent is overloaded, because probe replies that it has not read
   * yet would be counted as lost.
   */
  cancelAndReschedule(test: PathTest): void {
    const { path, purpose } = test.plan
    const isAwaited = this.pathsAwaitingResult.has(path)
    if (purpose === 'try') this.#sender.sendStep(test, 'discard')
    this.endTest(path)
    if (isAwaited) this.pathsAwaitingResult.add(path)
    this.#schedule.queueTest(path, 'retry')
  }

  handleTestResult(test: PathTest, result: PathTestResult, reason: PathTestReason): void {
    const { path, candidate, purpose, remainingCandidates = [] } = test.plan
    this.#context.wake('paths')
    if (purpose === 'try') this.#sender.sendStep(test, result === 'works' ? 'use' : 'discard')
    const { trial } = path
    if (purpose === 'try' && result === 'works')
      return trial ? this.switchToCandidate(path, trial) : this.endTest(path)
    this.endTest(path)
    if (purpose === 'check') this.#repeatIfInconclusive(path, result, reason)
    if (result === 'works') this.#handlePassedTest(test, reason)
    else if (purpose === 'check') this.#handleFailedTest(test, result, reason)
    else if (purpose === 'try' && result !== 'unknown') {
      if (candidate.kind === 'wireguard' && result === 'dropped')
        this.updatePath(path, { failures: path.failures + 1 })
      this.#tryAlternatives(path, remainingCandidates)
    }
  }

  switchToCandidate(path: PathToPeer, candidate: PathCandidate): void {
    const { current: former, isSilent: wasSilent } = path
    this.#deps.paths.change(path, () => path.switchTo(candidate))
    this.endTest(path)
    this.scheduleExpiry(path, 'former')
    this.pathsAwaitingResult.add(path)
    this.startTest(
      { path, candidate, purpose: 'check', isJoint: true },
      path.measuredMtu ? 'retry' : 'news',
    )
    if (former?.id !== candidate.id)
      this.#context.note(describePathChange(path, this.#deps.records))
    this.#testSimilarPaths(path, 'retry', (other) =>
      wasSilent ? other.state === 'silent' : other.betterCandidates.length > 0,
    )
  }

  markPathFailing(path: PathToPeer, silence: ProbeFailureReason): void {
    if (path.isSilent) return this.updatePath(path, { silence })
    this.updatePath(path, { state: 'searching', silence })
    // Allow extra time to find a working encrypted path, because WireGuard waits 5 s to retry a lost handshake.
    this.scheduleExpiry(
      path,
      'searching',
      isEncrypted(path.current) ? temporaryStateDurationMs.searching : 0,
    )
    this.#testSimilarPaths(
      path,
      'news',
      (other) => !other.isSilent && hasCommonPointOfFailure(other.current, path.current),
    )
  }

  scheduleExpiry(path: PathToPeer, condition: TemporaryCondition, extraMs: Millis = 0): void {
    const times = this.expiries.get(path) ?? new Map<TemporaryCondition, Millis>()
    this.expiries.set(
      path,
      times.set(condition, this.#context.now + temporaryStateDurationMs[condition] + extraMs),
    )
  }

  expireTemporaryStates(): void {
    for (const [path, times] of this.expiries) {
      for (const [condition, at] of times) {
        if (at > this.#context.now) continue
        times.delete(condition)
        if (condition === 'former') this.updatePath(path, { previousCandidate: undefined })
        if (condition === 'searching' && path.isSilent) this.#abandonCurrentCandidate(path)
        if (condition === 'doubted' || (condition === 'split' && path.crossesSites))
          this.#schedule.queueTest(path, 'news')
        if (condition !== 'trial' || !path.trial || this.runningTests.has(path)) continue
        // The remote agent tried an alternative path, but never told us the result. Run our own test to find out which
        // path works.
        this.updatePath(path, { trial: undefined })
        this.#schedule.queueTest(path, 'news')
      }
      if (times.size === 0) this.expiries.delete(path)
    }
  }

  updatePath(path: PathToPeer, fields: Partial<PathToPeer>): void {
    this.#deps.paths.change(path, () => Object.assign(path, fields))
  }

  readinessToProbe(path: PathToPeer, candidate: PathCandidate): ProbeReadiness {
    if (this.persistentSendError(path) !== undefined) return 'unable'
    return this.hasGateway(path) ? this.#deps.readinessToProbe(path, candidate) : 'unready'
  }

  hasGateway(path: PathToPeer): boolean {
    const subnet = this.ownSubnet(path)
    return subnet !== undefined && this.#deps.hasGateway(subnet)
  }

  ownSubnet({ family }: PathToPeer): Prefix | undefined {
    return this.#deps.paths.ownSubnetOf(family)
  }

  /**
   * Repeats an inconclusive test after a backoff, because the next routine test may be minutes away. Applies only to
   * tests of a path that has just changed (`news`) or is degraded (`retry`).
   */
  #repeatIfInconclusive(path: PathToPeer, result: PathTestResult, reason: PathTestReason): void {
    const count = 1 + (this.#inconclusiveTestCounts.get(path) ?? 0)
    if ((result !== 'unknown' && result !== 'unable') || count > inconclusiveRetriesMax) {
      this.#inconclusiveTestCounts.delete(path)
      this.expiries.get(path)?.delete('doubted')
    } else if (!path.isSilent && (reason === 'news' || reason === 'retry')) {
      this.#inconclusiveTestCounts.set(path, count)
      this.scheduleExpiry(
        path,
        'doubted',
        backoffMs(inconclusiveRetryBackoff, count, this.#context.rng),
      )
    }
  }

  #handlePassedTest(test: PathTest, reason: PathTestReason): void {
    const { path, candidate, purpose } = test.plan
    const { isSilent: wasSilent, mtu: before } = path
    this.#unreachablePaths.delete(path)
    this.#deps.paths.change(path, () =>
      path.recordSuccessfulTest(test.mtuSearch.largestAnswered, test.rttMs, this.#context.now),
    )
    const { mtu, betterCandidates } = path
    if (this.pathsOwedSuccessMessage.delete(path) || test.isJoint || wasSilent)
      this.#sender.sendStep(test, 'works')
    if (wasSilent) this.#testSimilarPaths(path, 'news', (other) => other.isSilent)
    if (mtu !== before) {
      this.#context.note(describePathChange(path, this.#deps.records))
      this.#testSimilarPaths(path, mtu > before ? 'retry' : 'news', (other) => other.mtu === before)
      // The path's MTU has changed. Start a test in which both agents probe, so that the MTU of the reverse direction
      // is measured too.
      this.startTest({ path, candidate, purpose: 'check', isJoint: true }, 'news')
    } else if (reason === 'retry' && purpose === 'check') {
      // Try just one of the better candidate paths, chosen at random, to keep each retry cheap.
      const at =
        betterCandidates.length > 1 ? Math.floor(this.#context.rng() * betterCandidates.length) : 0
      this.#tryAlternatives(path, betterCandidates.slice(at, at + 1))
    }
  }

  #handleFailedTest(
    test: PathTest,
    result: Exclude<PathTestResult, 'works'>,
    reason: PathTestReason,
  ): void {
    const { path, candidate } = test.plan
    this.updatePath(path, { probeSendError: this.persistentSendError(path) })
    if (result === 'unknown') return
    if (result === 'unable') return this.updatePath(path, { state: 'untested' })
    // The probes failed and the remote agent is unreachable over TCP, so its whole host may be down. Repeat the test
    // once before blaming the path. That gives the failure detector time to report a dead host.
    if (result === 'unreached' && reason !== 'unanswered' && !this.#unreachablePaths.has(path)) {
      this.#unreachablePaths.add(path)
      return this.#schedule.queueTest(path, 'news')
    }
    if (result === 'dropped') this.#sender.sendStep(test, result)
    const wasSilent = path.isSilent
    this.markPathFailing(path, result === 'differs' ? 'unrouted' : result)
    if (candidate.kind === 'wireguard') {
      this.updatePath(path, { failures: path.failures + 1 })
      // On the first failure, do not switch to a relay yet, because a new WireGuard handshake may repair the direct
      // path. We prefer the direct path, since a relay can read the traffic.
      if (!wasSilent && result !== 'differs') return
    }
    if (result === 'differs') this.#tryAlternatives(path, path.candidates)
    if (result === 'unrouted') this.#tryAlternatives(path, path.betterCandidates)
    if (result === 'dropped' || (result === 'unreached' && isEncrypted(candidate)))
      this.#tryAlternatives(
        path,
        path.candidates.filter(({ id }) => id !== candidate.id),
      )
  }

  /**
   * Tries to improve a path by testing the given alternatives in turn. When none is left, probes for a larger MTU on
   * the current path.
   */
  #tryAlternatives(
    path: PathToPeer,
    [candidate, ...remainingCandidates]: readonly PathCandidate[],
  ): void {
    const { current, state, measuredMtu, mtu } = path
    if (candidate) this.startTest({ path, candidate, purpose: 'try', remainingCandidates }, 'retry')
    else if (current && state === 'works' && measuredMtu === mtu) {
      this.startTest({ path, candidate: current, purpose: 'widen' }, 'retry')
    }
  }

  #testSimilarPaths(
    path: PathToPeer,
    reason: PathTestReason,
    isAlike: (other: PathToPeer) => boolean,
  ): void {
    this.#sender.resetDialRateLimit()
    for (const other of this.#schedule.pickSimilarPaths(path, isAlike)) {
      if (reason === 'news') this.pathsAwaitingResult.add(other)
      this.#schedule.queueTest(other, reason)
    }
  }

  /**
   * Gives up on the current way of reaching a peer. A path that had fallen back to a relay returns to its first-choice
   * candidate, as the peer may already have done. Any other path is marked `silent` (failed).
   */
  #abandonCurrentCandidate(path: PathToPeer): void {
    if (path.fallbackRelay)
      this.#deps.paths.change(path, () => path.selectCandidate(path.candidates[0]))
    else this.updatePath(path, { state: 'silent' })
  }

  persistentSendError(path: PathToPeer): string | undefined {
    const { count = 0, error } = this.#sendFailures.get(path) ?? {}
    return count >= sendFailuresMax ? error : undefined
  }
}
