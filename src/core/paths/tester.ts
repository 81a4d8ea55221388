/**
 * Runs the path tests that this agent initiates, and acts on their results.
 *
 * A path has several candidates: possible ways to reach its host. There are three kinds of test:
 * - `check` probes the candidate in use and measures its MTU.
 * - `try` probes another candidate over a separate host route. After a failed check, the candidates are tried in
 *   order, and both hosts switch to the first that answers.
 * - `widen` looks for a larger MTU. A degraded path is retested first for a better candidate, then for a larger MTU.
 *
 * When a test finds a change, similar paths are tested too. An inconclusive test never moves traffic. Traffic moves
 * only to a candidate that has answered, with one exception: if a fallback relay fails, traffic returns to the
 * preferred candidate without a test.
 */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import { hasCommonPointOfFailure, isEncrypted, type PathCandidate } from './candidates.ts'
import { logNoteForPathChange } from './diagnosis.ts'
import type { Path } from './path.ts'
import { PathTest, type PathTestDeps, type PathTestPlan, type PathTestResult } from './path-test.ts'
import type { PathTestSender, PathTestSenderDeps } from './path-test-sender.ts'
import type { ProbeBatch, ProbeFailureReason, ReadinessToProbePath } from './probe.ts'
import type { PathTestReason, PathTestSchedule } from './test-schedule.ts'

export interface PathTesterDeps extends PathTestSenderDeps {
  /** Checks whether this host's kernel is set up to send and accept probes over the candidate path. */
  readiness(path: Path, candidate: PathCandidate): ReadinessToProbePath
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
const refusalsMax = 3
const repeatBackoff: Backoff = { minMs: 4_000, maxMs: 30_000 }
/**
 * The maximum number of times that an inconclusive path test is repeated. Some hosts can never take part in tests, and
 * without a limit all nodes would keep dialling them.
 */
const repeatsMax = 8

/**
 * How long each temporary state of a path lasts:
 * - `trial`: the other agent is testing an alternative path. This must outlast its test.
 * - `former`: packets are still accepted over the previously used path.
 * - `searching`: probes fail, and alternatives are being tried.
 * - `doubted`: the path is waiting for another test.
 * - `split`: the path is waiting for a test, because its hosts appear to be behind different NATs.
 *
 * The last two are 0 here, because the code that sets those states chooses the delay.
 */
const lifetimeMs = { trial: 15_000, former: 2_000, searching: 5_000, doubted: 0, split: 0 } as const
type TemporaryCondition = keyof typeof lifetimeMs

export class PathTester {
  readonly #context: AgentContext
  readonly #deps: PathTesterDeps
  readonly #schedule: PathTestSchedule
  readonly #outbox: PathTestSender
  readonly tests = new Map<Path, { readonly test: PathTest; readonly occasion: PathTestReason }>()
  readonly expiries = new Map<Path, Map<TemporaryCondition, Millis>>()
  /** New or suspect paths whose next test result is still awaited. */
  readonly awaited = new Set<Path>()
  /**
   * Paths whose last test got no answer at all: the remote host answered neither the probes nor a TCP connection to
   * its agent.
   */
  readonly #unreached = new WeakSet<Path>()
  /** When one of these paths next passes a test, we must send a `works` message to the agent at its far end. */
  readonly owed = new WeakSet<Path>()
  /** For each path, how many tests in a row have failed to show whether it works. */
  readonly #inconclusive = new WeakMap<Path, number>()
  #ids = 0
  /**
   * For each path, the number of probes that this host could not send, and the send error. The count restarts with
   * each test of the path.
   */
  readonly #refusals = new WeakMap<Path, { readonly count: number; readonly error: string }>()
  readonly #tools: PathTestDeps = {
    readiness: ({ plan }) => this.readiness(plan.path, plan.candidate),
    probe: ({ id, plan }, sizes) => this.#outbox.probe(plan.path, id, sizes),
    ask: (test) => this.#outbox.ask(test, this.tests.get(test.plan.path)?.occasion),
  }

  constructor(
    context: AgentContext,
    deps: PathTesterDeps,
    schedule: PathTestSchedule,
    outbox: PathTestSender,
  ) {
    this.#context = context
    this.#deps = deps
    this.#schedule = schedule
    this.#outbox = outbox
  }

  blocked({ node, to }: ProbeBatch, error: string): void {
    const path = this.#deps.paths.get(node, to.family)
    if (path) this.#refusals.set(path, { count: 1 + (this.#refusals.get(path)?.count ?? 0), error })
  }

  start(plan: PathTestPlan, occasion: PathTestReason): void {
    const { path, candidate, purpose } = plan
    this.#refusals.delete(path)
    this.#deps.paths.chooseProbeAddresses(path)
    this.#ids = (this.#ids % 0xffff_ffff) + 1
    this.tests.set(path, {
      test: new PathTest(this.#ids, plan, this.#tools, this.#context.now),
      occasion,
    })
    if (purpose === 'try') this.change(path, { trial: candidate })
    if (purpose === 'widen') this.change(path, { isWidened: true })
  }

  end(path: Path): void {
    const { purpose } = this.tests.get(path)?.test.plan ?? {}
    this.tests.delete(path)
    this.awaited.delete(path)
    if (purpose === 'try' || purpose === 'widen')
      this.change(path, { trial: undefined, isWidened: false })
  }

  /**
   * Cancels a test and reschedules it. Used when this agent is overloaded, because probe replies that it has not read
   * yet would be counted as lost.
   */
  putOff(test: PathTest): void {
    const { path, purpose } = test.plan
    const isAwaited = this.awaited.has(path)
    if (purpose === 'try') this.#outbox.sendStep(test, 'discard')
    this.end(path)
    if (isAwaited) this.awaited.add(path)
    this.#schedule.add(path, 'retry')
  }

  conclude(test: PathTest, result: PathTestResult, occasion: PathTestReason): void {
    const { path, candidate, purpose, rest = [] } = test.plan
    this.#context.wake('paths')
    if (purpose === 'try') this.#outbox.sendStep(test, result === 'works' ? 'use' : 'discard')
    const { trial } = path
    if (purpose === 'try' && result === 'works')
      return trial ? this.use(path, trial) : this.end(path)
    this.end(path)
    if (purpose === 'check') this.#repeatIfInconclusive(path, result, occasion)
    if (result === 'works') this.#passed(test, occasion)
    else if (purpose === 'check') this.#failed(test, result, occasion)
    else if (purpose === 'try' && result !== 'unknown') {
      if (candidate.kind === 'wireguard' && result === 'dropped')
        this.change(path, { failures: path.failures + 1 })
      this.#improve(path, rest)
    }
  }

  use(path: Path, candidate: PathCandidate): void {
    const { current: former, isSilent: wasSilent } = path
    this.#deps.paths.change(path, () => path.switchTo(candidate))
    this.end(path)
    this.limit(path, 'former')
    this.awaited.add(path)
    this.start(
      { path, candidate, purpose: 'check', isJoint: true },
      path.measuredMtu ? 'retry' : 'news',
    )
    if (former?.id !== candidate.id)
      this.#context.note(logNoteForPathChange(path, this.#deps.records))
    this.#testSimilarPaths(path, 'retry', (other) =>
      wasSilent ? other.state === 'silent' : other.better.length > 0,
    )
  }

  fellSilent(path: Path, silence: ProbeFailureReason): void {
    if (path.isSilent) return this.change(path, { silence })
    this.change(path, { state: 'searching', silence })
    // Let an encrypted path stay in the `searching` state longer, because WireGuard waits 5 s to retry a lost
    // handshake.
    this.limit(path, 'searching', isEncrypted(path.current) ? lifetimeMs.searching : 0)
    this.#testSimilarPaths(
      path,
      'news',
      (other) => !other.isSilent && hasCommonPointOfFailure(other.current, path.current),
    )
  }

  limit(path: Path, condition: TemporaryCondition, extraMs: Millis = 0): void {
    const times = this.expiries.get(path) ?? new Map<TemporaryCondition, Millis>()
    this.expiries.set(
      path,
      times.set(condition, this.#context.now + lifetimeMs[condition] + extraMs),
    )
  }

  expire(): void {
    for (const [path, times] of this.expiries) {
      for (const [condition, at] of times) {
        if (at > this.#context.now) continue
        times.delete(condition)
        if (condition === 'former') this.change(path, { former: undefined })
        if (condition === 'searching' && path.isSilent) this.#giveUp(path)
        if (condition === 'doubted' || (condition === 'split' && path.crossesSites))
          this.#schedule.add(path, 'news')
        if (condition !== 'trial' || !path.trial || this.tests.has(path)) continue
        // The other agent was testing an alternative path, but never sent the result. It may have switched to that
        // path, so test again.
        this.change(path, { trial: undefined })
        this.#schedule.add(path, 'news')
      }
      if (times.size === 0) this.expiries.delete(path)
    }
  }

  change(path: Path, fields: Partial<Path>): void {
    this.#deps.paths.change(path, () => Object.assign(path, fields))
  }

  readiness(path: Path, candidate: PathCandidate): ReadinessToProbePath {
    if (this.refusal(path) !== undefined) return 'unable'
    return this.hasGateway(path) ? this.#deps.readiness(path, candidate) : 'unready'
  }

  hasGateway(path: Path): boolean {
    const subnet = this.ownSubnet(path)
    return subnet !== undefined && this.#deps.hasGateway(subnet)
  }

  ownSubnet({ family }: Path): Prefix | undefined {
    return this.#deps.paths.subnetOf(family)
  }

  /**
   * Schedules an inconclusive test to run again after a backoff, because the next routine test may be minutes away.
   * Applies only to retries, and to tests that were prompted by a change.
   */
  #repeatIfInconclusive(path: Path, result: PathTestResult, occasion: PathTestReason): void {
    const count = 1 + (this.#inconclusive.get(path) ?? 0)
    if ((result !== 'unknown' && result !== 'unable') || count > repeatsMax) {
      this.#inconclusive.delete(path)
      this.expiries.get(path)?.delete('doubted')
    } else if (!path.isSilent && (occasion === 'news' || occasion === 'retry')) {
      this.#inconclusive.set(path, count)
      this.limit(path, 'doubted', backoffMs(repeatBackoff, count, this.#context.rng))
    }
  }

  #passed(test: PathTest, occasion: PathTestReason): void {
    const { path, candidate, purpose } = test.plan
    const { isSilent: wasSilent, mtu: before } = path
    this.#unreached.delete(path)
    this.#deps.paths.change(path, () =>
      path.answered(test.search.largest, test.rttMs, this.#context.now),
    )
    const { mtu, better } = path
    if (this.owed.delete(path) || test.isJoint || wasSilent) this.#outbox.sendStep(test, 'works')
    if (wasSilent) this.#testSimilarPaths(path, 'news', (other) => other.isSilent)
    if (mtu !== before) {
      this.#context.note(logNoteForPathChange(path, this.#deps.records))
      this.#testSimilarPaths(path, mtu > before ? 'retry' : 'news', (other) => other.mtu === before)
      // The path's MTU has changed. Start a test in which both agents probe, so that the MTU of the reverse direction
      // is measured too.
      this.start({ path, candidate, purpose: 'check', isJoint: true }, 'news')
    } else if (occasion === 'retry' && purpose === 'check') {
      // Try just one of the better candidate paths, chosen at random, to keep each retry cheap.
      const at = better.length > 1 ? Math.floor(this.#context.rng() * better.length) : 0
      this.#improve(path, better.slice(at, at + 1))
    }
  }

  #failed(
    test: PathTest,
    result: Exclude<PathTestResult, 'works'>,
    occasion: PathTestReason,
  ): void {
    const { path, candidate } = test.plan
    this.change(path, { blockedBy: this.refusal(path) })
    if (result === 'unknown') return
    if (result === 'unable') return this.change(path, { state: 'untested' })
    // The probes failed and the remote agent is unreachable over TCP, so its whole host may be down. Repeat the test
    // once before blaming the path. That gives the failure detector time to report a dead host.
    if (result === 'unreached' && occasion !== 'unanswered' && !this.#unreached.has(path)) {
      this.#unreached.add(path)
      return this.#schedule.add(path, 'news')
    }
    if (result === 'dropped') this.#outbox.sendStep(test, result)
    const wasSilent = path.isSilent
    this.fellSilent(path, result === 'differs' ? 'unrouted' : result)
    if (candidate.kind === 'wireguard') {
      this.change(path, { failures: path.failures + 1 })
      // On the first failure, do not switch to a relay yet, because a new WireGuard handshake may repair the direct
      // path. We prefer the direct path, since a relay can read the traffic.
      if (!wasSilent && result !== 'differs') return
    }
    if (result === 'differs') this.#improve(path, path.candidates)
    if (result === 'unrouted') this.#improve(path, path.better)
    if (result === 'dropped' || (result === 'unreached' && isEncrypted(candidate)))
      this.#improve(
        path,
        path.candidates.filter(({ id }) => id !== candidate.id),
      )
  }

  /**
   * Tries to improve a path by testing the given alternatives in turn. When none is left, probes for a larger MTU on
   * the current path.
   */
  #improve(path: Path, [candidate, ...rest]: readonly PathCandidate[]): void {
    const { current, state, measuredMtu, mtu } = path
    if (candidate) this.start({ path, candidate, purpose: 'try', rest }, 'retry')
    else if (current && state === 'works' && measuredMtu === mtu) {
      this.start({ path, candidate: current, purpose: 'widen' }, 'retry')
    }
  }

  #testSimilarPaths(path: Path, occasion: PathTestReason, isAlike: (other: Path) => boolean): void {
    this.#outbox.allowDial()
    for (const other of this.#schedule.takeSimilar(path, isAlike)) {
      if (occasion === 'news') this.awaited.add(other)
      this.#schedule.add(other, occasion)
    }
  }

  /**
   * Gives up on the current way of reaching the peer. If that was a fallback relay, switches back to the top-ranked
   * candidate path, which the peer may already be using. Otherwise marks the path as failed.
   */
  #giveUp(path: Path): void {
    if (path.detour) this.#deps.paths.change(path, () => path.choose(path.candidates[0]))
    else this.change(path, { state: 'silent' })
  }

  refusal(path: Path): string | undefined {
    const { count = 0, error } = this.#refusals.get(path) ?? {}
    return count >= refusalsMax ? error : undefined
  }
}
