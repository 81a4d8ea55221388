/**
 * A single test of one candidate path, led by this node. A lost probe counts against the path only if the other agent
 * has confirmed over TCP that it was ready. An overloaded or stopped agent therefore never makes a path look broken.
 */

import type { Millis } from '../step/rng.ts'
import type { PathCandidate } from './candidates.ts'
import { MtuSearch, probeBytesMin } from './mtu-search.ts'
import type { PathToPeer } from './path-to-peer.ts'
import type { ProbeFailureReason, ProbeReadiness, ProbeReply } from './probe.ts'

/**
 * The outcome of testing a candidate path to a host, such as a direct route or a tunnel. `differs` means that the
 * remote host uses a different candidate, or does not know the one being tested.
 */
export type PathTestResult = 'works' | ProbeFailureReason | 'differs' | 'unable' | 'unknown'

export interface PathTestPlan {
  readonly path: PathToPeer
  readonly candidate: PathCandidate
  /** `check` tests the candidate path in use, `try` tests an alternative, and `widen` looks for a larger MTU. */
  readonly purpose: 'check' | 'try' | 'widen'
  /**
   * If true, the remote agent sends probes too, from the start of the test. A test of an alternative path always works
   * this way.
   */
  readonly isJoint?: true
  /** The candidate paths to try next if this one fails. */
  readonly remainingCandidates?: readonly PathCandidate[]
}

export interface PathTestDeps {
  readinessToProbe(test: PathTest): ProbeReadiness
  sendProbes(test: PathTest, sizes: readonly number[]): void
  /** Asks the agent at the other end of the path to take part in the next round of probes. */
  requestJointTest(test: PathTest): TestRequestOutcome
}

/**
 * The outcome of asking the other agent to take part in a test:
 * - `requested`: the request was sent.
 * - `unconnected`: it will be sent once we are connected.
 * - `declined`: we are not connected, and chose not to dial just for this test.
 */
export type TestRequestOutcome = 'requested' | 'unconnected' | 'declined'

const roundMs = 100
const askAgainMs = 2 * roundMs
/**
 * The longest pause between requests for the other agent to join a test. The pause doubles while that agent is slow,
 * because each request adds to its load.
 */
const requestPauseMsMax = 1_600
/** The longest that a healthy agent takes to open its firewall for a new tunnel path. */
const firewallUpdateMsMax = 1_500
/** How long a test waits for the other agent, or for this host's own kernel. */
const progressTimeoutMs = 6_000
/**
 * How many rounds of probes may go unanswered in each phase of a test. We first probe `alone`, and next `together`
 * with the remote agent. If both phases fail, the path is down.
 */
const unansweredRoundsMax = { alone: 3, together: 10 }
/** How many probes must be answered on a candidate path before traffic moves to it. */
const answeredProbesMin = 3
const roundsMax = 100

export class PathTest {
  readonly id: number
  readonly plan: PathTestPlan
  readonly mtuSearch: MtuSearch
  readonly startedAt: Millis
  result: PathTestResult | undefined
  dueAt: Millis
  /** True if the agent at the other end of the path takes part in the test. */
  isJoint: boolean
  /** The state of our attempt to connect to the other agent. `silent` means that the attempt got no answer. */
  dialState: 'pending' | 'silent' | undefined
  rttMs: Millis | undefined
  readonly #deps: PathTestDeps
  /** When the remote agent was asked to join the test. Set only while we wait for its reply. */
  #requestedAt: Millis | undefined
  #progressAt: Millis
  #isWaitingForKernel = false
  #rounds = 0
  #unansweredRounds = 0
  #answers = 0
  /**
   * How long to wait before asking the remote agent again to take part in the test. Reset once both hosts are ready to
   * probe.
   */
  #requestPauseMs = roundMs / 2
  /** The total time that this test has waited for either host to become ready to probe. */
  #waitedMs = 0

  constructor(id: number, plan: PathTestPlan, deps: PathTestDeps, now: Millis) {
    const { path, candidate, purpose } = plan
    const { mtu } = path
    this.id = id
    this.plan = plan
    this.#deps = deps
    this.mtuSearch = new MtuSearch(
      purpose === 'widen' ? { ceiling: candidate.mtu, known: mtu } : { ceiling: mtu },
    )
    this.isJoint = plan.isJoint ?? purpose === 'try'
    this.startedAt = now
    this.dueAt = now
    this.#progressAt = now
  }

  /** Runs the next step of the test. Called at the time `dueAt`, and when the kernel's network state has changed. */
  advance(now: Millis): void {
    if (this.result || (now < this.dueAt && !this.#isWaitingForKernel)) return
    this.result = this.#runNextStep(now)
  }

  handlePeerReadiness(theirs: ProbeReadiness | 'differs', now: Millis): void {
    if (this.result || this.#requestedAt === undefined) return
    const isReady = theirs === 'ready' && this.#deps.readinessToProbe(this) === 'ready'
    this.dueAt = Math.max(now, this.#requestedAt + (isReady ? roundMs : this.#requestPauseMs))
    this.#requestedAt = undefined
    this.#progressAt = now
    if (isReady) this.#requestPauseMs = roundMs / 2
    const { path, purpose } = this.plan
    // If the current path works, testing an alternative is optional, so give up after fewer unanswered probes.
    const isOptional = purpose === 'try' && !path.isSilent
    if (theirs === 'differs' || theirs === 'unable') this.result = theirs
    else if (!isReady) {
      const isLate = this.#waitedMs >= progressTimeoutMs
      this.#waitedMs += this.#requestPauseMs
      // While the path is losing traffic, wait at most `askAgainMs` before repeating our test request. The peer should
      // be ready soon, because it only has to update its firewall.
      if (path.isSilent && this.#waitedMs < firewallUpdateMsMax)
        this.#requestPauseMs = Math.min(this.#requestPauseMs, askAgainMs)
      if (!isLate) return
      this.result = theirs === 'unready' ? 'unrouted' : 'unable'
    } else if (this.#unansweredRounds >= unansweredRoundsMax[isOptional ? 'alone' : 'together'])
      this.result = 'dropped'
    else this.#sendProbeRound()
  }

  handleProbeReply({ size, rttMs }: ProbeReply): void {
    this.rttMs = Math.min(rttMs, this.rttMs ?? rttMs)
    this.#unansweredRounds = 0
    this.#answers += 1
    this.mtuSearch.recordReply(size)
    const isDone =
      this.plan.purpose === 'try' ? this.#answers >= answeredProbesMin : this.mtuSearch.isDone
    if (isDone) this.result ??= 'works'
  }

  #runNextStep(now: Millis): PathTestResult | undefined {
    const readiness = this.#deps.readinessToProbe(this)
    this.#isWaitingForKernel = !this.isJoint && readiness === 'unready'
    const isLate = now >= this.#progressAt + progressTimeoutMs
    if (readiness === 'unable' || (isLate && this.#isWaitingForKernel)) return 'unable'
    if (isLate || this.#rounds >= roundsMax)
      return this.dialState === 'silent' ? 'unreached' : 'unknown'
    this.dueAt = now + askAgainMs
    if (this.#isWaitingForKernel) return undefined
    if (!this.isJoint && this.#unansweredRounds < unansweredRoundsMax.alone) {
      this.#progressAt = now
      this.dueAt = now + roundMs + Math.min(askAgainMs, this.plan.path.rttMs ?? 0)
      this.#sendProbeRound()
      return undefined
    }
    const asking = this.#deps.requestJointTest(this)
    if (asking === 'declined') return 'unknown'
    if (!this.isJoint) this.#unansweredRounds = 0
    this.isJoint = true
    this.#requestedAt = now
    this.#requestPauseMs = Math.min(2 * this.#requestPauseMs, requestPauseMsMax)
    this.dueAt = Math.min(
      now + Math.max(askAgainMs, this.#requestPauseMs),
      this.#progressAt + progressTimeoutMs,
    )
    // Keep probing while we wait for a connection to the remote agent. If a probe is answered, the test passes without
    // that connection.
    if (asking === 'unconnected' && this.plan.purpose === 'check')
      this.#deps.sendProbes(this, this.mtuSearch.nextProbeSizes())
    return undefined
  }

  #sendProbeRound(): void {
    this.#rounds += 1
    this.#unansweredRounds += 1
    this.#deps.sendProbes(
      this,
      this.plan.purpose === 'try' ? [probeBytesMin] : this.mtuSearch.nextProbeSizes(),
    )
  }
}
