/**
 * One test of one candidate, led by this node. Silence counts only in rounds that the other agent has confirmed over
 * their connection, so an agent that is starved or stopped never makes a path look broken.
 */

import type { Millis } from '../step/rng.ts'
import type { Candidate } from './candidates.ts'
import { MtuSearch, probeBytesMin } from './mtu-search.ts'
import type { Path } from './path.ts'
import type { ProbeEcho, Readiness, Silence } from './probe.ts'

/** `differs`: the other host uses another candidate, or lacks this one. */
export type TestResult = 'works' | Silence | 'differs' | 'unable' | 'unknown'

export interface TestPlan {
  readonly path: Path
  readonly candidate: Candidate
  /** `check` tests the current candidate, `try` another one, and `widen` looks for a larger MTU. */
  readonly purpose: 'check' | 'try' | 'widen'
  /** The other agent takes part from the start, as it does in every `try`. */
  readonly isJoint?: true
  /** The candidates to try next. */
  readonly rest?: readonly Candidate[]
}

export interface TestTools {
  readiness(test: PathTest): Readiness
  probe(test: PathTest, sizes: readonly number[]): void
  /** Asks the other agent to join the next round. */
  ask(test: PathTest): Asking
}

/** `unconnected`: the question waits for a connection. `declined`: one would cost too much now. */
export type Asking = 'asked' | 'unconnected' | 'declined'

const roundMs = 100
const askAgainMs = 2 * roundMs
/** The pause between questions doubles up to this while the other agent is slow, because each makes it slower. */
const pauseMsMax = 1_600
/** A healthy agent admits a new candidate within this time. */
const guardMs = 1_500
/** How long a test waits for the other agent, or for this host's own kernel. */
const patienceMs = 6_000
/** Unanswered rounds before the other agent is asked, and then before the path counts as silent. */
const missesMax = { alone: 3, together: 10 }
/** A candidate gets the traffic after this many answers. */
const answersMin = 3
const roundsMax = 100

export class PathTest {
  readonly id: number
  readonly plan: TestPlan
  readonly search: MtuSearch
  readonly startedAt: Millis
  result: TestResult | undefined
  dueAt: Millis
  /** The other agent takes part. */
  isJoint: boolean
  /** The state of the dial to the other agent. */
  dial: 'pending' | 'silent' | undefined
  rttMs: Millis | undefined
  readonly #tools: TestTools
  /** Set while a reply is due. */
  #askedAt: Millis | undefined
  #progressAt: Millis
  #isHeld = false
  #rounds = 0
  #misses = 0
  #answers = 0
  /** The pause after the last question. Half a round if the other agent was ready. */
  #pauseMs = roundMs / 2
  /** The sum of the pauses after which one of the two was not ready. */
  #waitedMs = 0

  constructor(id: number, plan: TestPlan, tools: TestTools, now: Millis) {
    const { path, candidate, purpose } = plan
    const { mtu } = path
    this.id = id
    this.plan = plan
    this.#tools = tools
    this.search = new MtuSearch(
      purpose === 'widen' ? { ceiling: candidate.mtu, known: mtu } : { ceiling: mtu },
    )
    this.isJoint = plan.isJoint ?? purpose === 'try'
    this.startedAt = now
    this.dueAt = now
    this.#progressAt = now
  }

  /** Called at `dueAt`, and when the kernel has changed. */
  advance(now: Millis): void {
    if (this.result || (now < this.dueAt && !this.#isHeld)) return
    this.result = this.#next(now)
  }

  replied(theirs: Readiness | 'differs', now: Millis): void {
    if (this.result || this.#askedAt === undefined) return
    const isReady = theirs === 'ready' && this.#tools.readiness(this) === 'ready'
    this.dueAt = Math.max(now, this.#askedAt + (isReady ? roundMs : this.#pauseMs))
    this.#askedAt = undefined
    this.#progressAt = now
    if (isReady) this.#pauseMs = roundMs / 2
    const { path, purpose } = this.plan
    // Nothing is lost if a better candidate gets few chances while the current one works.
    const isOptional = purpose === 'try' && !path.isSilent
    if (theirs === 'differs' || theirs === 'unable') this.result = theirs
    else if (!isReady) {
      const isLate = this.#waitedMs >= patienceMs
      this.#waitedMs += this.#pauseMs
      // Packets are being lost, and the other host's guard is about to follow.
      if (path.isSilent && this.#waitedMs < guardMs)
        this.#pauseMs = Math.min(this.#pauseMs, askAgainMs)
      if (!isLate) return
      this.result = theirs === 'unready' ? 'unrouted' : 'unable'
    } else if (this.#misses >= missesMax[isOptional ? 'alone' : 'together']) this.result = 'dropped'
    else this.#probe()
  }

  echoed({ size, rttMs }: ProbeEcho): void {
    this.rttMs = Math.min(rttMs, this.rttMs ?? rttMs)
    this.#misses = 0
    this.#answers += 1
    this.search.answered(size)
    const isDone = this.plan.purpose === 'try' ? this.#answers >= answersMin : this.search.isDone
    if (isDone) this.result ??= 'works'
  }

  #next(now: Millis): TestResult | undefined {
    const readiness = this.#tools.readiness(this)
    this.#isHeld = !this.isJoint && readiness === 'unready'
    const isLate = now >= this.#progressAt + patienceMs
    if (readiness === 'unable' || (isLate && this.#isHeld)) return 'unable'
    if (isLate || this.#rounds >= roundsMax) return this.dial === 'silent' ? 'unreached' : 'unknown'
    this.dueAt = now + askAgainMs
    if (this.#isHeld) return undefined
    if (!this.isJoint && this.#misses < missesMax.alone) {
      this.#progressAt = now
      this.dueAt = now + roundMs + Math.min(askAgainMs, this.plan.path.rttMs ?? 0)
      this.#probe()
      return undefined
    }
    const asking = this.#tools.ask(this)
    if (asking === 'declined') return 'unknown'
    if (!this.isJoint) this.#misses = 0
    this.isJoint = true
    this.#askedAt = now
    this.#pauseMs = Math.min(2 * this.#pauseMs, pauseMsMax)
    this.dueAt = Math.min(now + Math.max(askAgainMs, this.#pauseMs), this.#progressAt + patienceMs)
    // The other host may only have been late, and then an answer saves the handshake.
    if (asking === 'unconnected' && this.plan.purpose === 'check')
      this.#tools.probe(this, this.search.takeRound())
    return undefined
  }

  #probe(): void {
    this.#rounds += 1
    this.#misses += 1
    this.#tools.probe(this, this.plan.purpose === 'try' ? [probeBytesMin] : this.search.takeRound())
  }
}
