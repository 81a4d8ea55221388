/** Responds to the path tests that another host's agent has started. */

import type { NodeId } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { HostOverloadTracker } from '../step/host-overload-tracker.ts'
import type { Millis } from '../step/rng.ts'
import { isEncrypted } from './candidates.ts'
import { detectNat } from './diagnosis.ts'
import { probeBytesMin } from './mtu-search.ts'
import type { PathTestSender } from './path-test-sender.ts'
import type { PathToPeer } from './path-to-peer.ts'
import type { PathTestMessage, ProbeReadiness } from './probe.ts'
import type { PathTestSchedule } from './test-schedule.ts'
import type { PathTester, PathTesterDeps } from './tester.ts'

/** How long a healthy agent may need to read or update its kernel state before it can take part in a path test. */
const kernelSetupMsMax = 3_000

interface PathTestResponderDeps extends PathTesterDeps {
  readonly tester: PathTester
  readonly schedule: PathTestSchedule
  readonly sender: PathTestSender
  readonly overload: HostOverloadTracker
}

export class PathTestResponder {
  readonly #context: AgentContext
  readonly #deps: PathTesterDeps
  readonly #tester: PathTester
  readonly #schedule: PathTestSchedule
  readonly #sender: PathTestSender
  readonly #overload: HostOverloadTracker
  /**
   * For each path, the id of the latest test to which this host replied "not ready", and the time of its first such
   * reply to the test.
   */
  readonly #lastUnreadyReplies = new WeakMap<
    PathToPeer,
    { readonly test: number; readonly since: Millis }
  >()

  constructor(context: AgentContext, deps: PathTestResponderDeps) {
    this.#context = context
    this.#deps = deps
    this.#tester = deps.tester
    this.#schedule = deps.schedule
    this.#sender = deps.sender
    this.#overload = deps.overload
  }

  handle(sender: NodeId, message: PathTestMessage): void {
    const peer = this.#sender.acceptOrForward(sender, message)
    if (!peer) return
    const { step, family, seenAt } = message
    const { paths, isOwnAddress } = this.#deps
    const path = paths.get(peer, family)
    this.#context.wake('paths')
    if (path) {
      const here = seenAt && !isOwnAddress(seenAt) ? seenAt : undefined
      path.nat = detectNat(
        { here: paths.ownUnderlay, there: path.record },
        { here, there: this.#sender.observedIpv4AddressOf(peer) },
      )
    }
    if (step === 'check' || step === 'try') {
      const reply = this.#chooseReply(path, message)
      if (reply) this.#sender.send(peer, { ...message, step: reply })
    } else if (path) this.#handleResult(path, step, message)
  }

  #chooseReply(
    path: PathToPeer | undefined,
    message: PathTestMessage,
  ): ProbeReadiness | 'differs' | undefined {
    const { now } = this.#context
    if (now < this.#overload.resumeAt) return path ? this.#declineAndReschedule(path) : 'unable'
    if (!path || path.isUndecided) return this.#replyWithoutChosenPath(path)
    const reply = this.#joinPeerTest(path, message)
    if (reply !== 'unready') return reply
    const last = this.#lastUnreadyReplies.get(path)
    const since = last?.test === message.test ? last.since : now
    this.#lastUnreadyReplies.set(path, { test: message.test, since })
    // Repeated `unready` replies make the peer conclude that we have no route to it. But the route may be fine if we
    // are just busy, or if both hosts have the same gateway address. To avoid a false verdict, decline the test after
    // `kernelSetupMsMax`.
    const isExcused = this.#deps.isBusy() || path.sharesGateway
    return isExcused && now > since + kernelSetupMsMax ? this.#declineAndReschedule(path) : reply
  }

  /**
   * Declines a peer's request to test the path, and schedules our own test for later. Used when a test would be
   * unreliable, for example while this agent is overloaded.
   */
  #declineAndReschedule(path: PathToPeer): 'unable' | undefined {
    // Send no reply if our probes have already failed (`isSilent`). Replying `unable` would make the peer show the
    // path as untested rather than broken.
    if (path.isSilent) return undefined
    this.#tester.pathsOwedSuccessMessage.add(path)
    this.#schedule.queueTest(path, 'retry')
    return 'unable'
  }

  /**
   * Answers a peer's test request before we have chosen a path to the peer.
   *
   * The usual answer is `unready`: the peer retries, and eventually reports that we have no route. If we still cannot
   * tell whether we have a route `kernelSetupMsMax` after startup, the answer is `unable`, which cancels the test
   * without a verdict.
   */
  #replyWithoutChosenPath(path: PathToPeer | undefined): ProbeReadiness {
    const { now, startedAt } = this.#context
    const isBlind = path !== undefined || !this.#context.isMet('kernel')
    return isBlind && now > startedAt + kernelSetupMsMax ? 'unable' : 'unready'
  }

  #joinPeerTest(
    path: PathToPeer,
    { step, candidate: id, mtu, sharesGateway = false }: PathTestMessage,
  ): ProbeReadiness | 'differs' | undefined {
    if (!path.current || !path.subnet) return 'unready'
    this.#deps.paths.chooseProbeAddresses(path)
    if (sharesGateway !== path.sharesGateway) return 'unable'
    const isLeadingTrial = this.#tester.runningTests.get(path)?.test.plan.purpose === 'try'
    if (step === 'check' && path.trial && !isLeadingTrial) {
      // The peer was trying an alternative path (`path.trial`), and we missed the result. `id` names the path that the
      // peer uses now, so switch to the alternative if the ids match, and discard it if not.
      if (id === path.trial.id) this.#tester.switchToCandidate(path, path.trial)
      else this.#tester.updatePath(path, { trial: undefined })
    }
    const candidate = (step === 'try' ? path.candidates : [path.current]).find(
      (one) => one?.id === id,
    )
    // The peer wants to test an encrypted path that we do not know yet. Ask it to retry. We will derive the same path
    // once our node records have caught up.
    if (isEncrypted(path.current) && !path.candidates.some((one) => one.id === id)) return 'unready'
    if (!candidate) return 'differs'
    if (step === 'try') {
      if (isLeadingTrial && this.#context.config.self < path.node) return undefined
      // The peer wants to try an alternative path, which ends our running test. Queue our test again, so that its MTU
      // measurement still gets finished.
      if (this.#tester.runningTests.has(path) && !path.isSilent)
        this.#schedule.queueTest(path, 'news')
      this.#tester.endTest(path)
      this.#tester.updatePath(path, { trial: candidate })
      this.#tester.scheduleExpiry(path, 'trial')
    } else if (path.trial) return 'unready'
    else if (path.state === 'works' && mtu !== path.mtu)
      this.#schedule.queueTest(path, mtu < path.mtu ? 'news' : 'retry')
    // If this host's firewall blocked our earlier probes on this path, schedule a new test from our side to see
    // whether it still blocks them.
    if (this.#tester.persistentSendError(path) !== undefined)
      this.#schedule.queueTest(path, 'retry')
    const readiness = this.#tester.readinessToProbe(path, candidate)
    // Send one outbound probe to open this host's stateful firewall. The firewall then treats the peer's incoming
    // probes as replies, and lets them in.
    if (readiness === 'ready') this.#sender.sendProbes(path, 0, [probeBytesMin])
    return readiness
  }

  #handleResult(
    path: PathToPeer,
    step: Exclude<PathTestMessage['step'], 'check' | 'try'>,
    message: PathTestMessage,
  ): void {
    const test = this.#tester.runningTests.get(path)?.test
    const isCurrent = message.candidate === path.current?.id
    switch (step) {
      case 'works':
        // The peer declined our first test, and can take part now. The path is still new, and its MTU unknown.
        if (path.state === 'untested' && path.current && this.#deps.paths.isTestable(path))
          this.#tester.pathsAwaitingResult.add(path)
        if (path.state !== 'works') return this.#schedule.queueTest(path, 'news')
        if (isCurrent || isEncrypted(path.current)) return
        // The peer uses a different path than we do, so each side's firewall will soon drop the other side's traffic.
        // Schedule another test, and tell the peer when the test succeeds.
        this.#tester.pathsOwedSuccessMessage.add(path)
        return this.#tester.scheduleExpiry(path, 'doubted', kernelSetupMsMax)
      case 'dropped':
        return isCurrent ? this.#tester.markPathFailing(path, step) : undefined
      case 'use': {
        const candidate = path.candidates.find(({ id }) => id === message.candidate)
        return candidate && this.#tester.switchToCandidate(path, candidate)
      }
      case 'discard':
        return test ? undefined : this.#tester.updatePath(path, { trial: undefined })
      default:
        if (test?.id !== message.test) return
        // A peer that has not noticed that both hosts have the same gateway address cannot take part in the test.
        test.handlePeerReadiness(
          path.sharesGateway && !message.sharesGateway ? 'unable' : step,
          this.#context.now,
        )
    }
  }
}
