/** Responds to the path tests that another host's agent has started. */

import type { NodeId } from '../records/record.ts'
import type { AgentContext } from '../step/context.ts'
import type { HostOverloadTracker } from '../step/overload.ts'
import type { Millis } from '../step/rng.ts'
import { isEncrypted } from './candidates.ts'
import { detectNat } from './diagnosis.ts'
import { probeBytesMin } from './mtu-search.ts'
import type { PathToPeer } from './path.ts'
import type { PathTestSender } from './path-test-sender.ts'
import type { PathTestMessage, ReadinessToProbePath } from './probe.ts'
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
   * For each path, the latest test that this host answered with `unready`. `test` is the test's id, and `since` is
   * when this host first gave that answer.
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
  ): ReadinessToProbePath | 'differs' | undefined {
    const { now } = this.#context
    if (now < this.#overload.resumeAt) return path ? this.#declineAndReschedule(path) : 'unable'
    if (!path || path.isUndecided) return this.#replyWithoutChosenPath(path)
    const reply = this.#joinPeerTest(path, message)
    if (reply !== 'unready') return reply
    const last = this.#lastUnreadyReplies.get(path)
    const since = last?.test === message.test ? last.since : now
    this.#lastUnreadyReplies.set(path, { test: message.test, since })
    // This host may be unready only because it is busy with setup, or has no address to probe from. If that lasts
    // longer than `kernelSetupMsMax`, decline the test. If we kept replying `unready`, the peer would conclude that we have no
    // route back to it.
    const isExcused = this.#deps.isBusy() || path.sharesGateway
    return isExcused && now > since + kernelSetupMsMax ? this.#declineAndReschedule(path) : reply
  }

  /**
   * Declines a peer's request to test the path, and schedules our own test for later. Used when lost probes would
   * prove nothing, for example while this agent is overloaded.
   */
  #declineAndReschedule(path: PathToPeer): 'unable' | undefined {
    // If the path is known to be broken, do not reply. Replying `unable` (cannot test now) would make the peer mark
    // the path as untested, which would hide the failure.
    if (path.isSilent) return undefined
    this.#tester.pathsOwedSuccessMessage.add(path)
    this.#schedule.queueTest(path, 'retry')
    return 'unable'
  }

  /**
   * Answers a peer's request for a path test when this host has not yet chosen a path to that peer.
   *
   * The answer is normally `unready`. But repeated `unready` answers make the peer conclude that we have no route to
   * it, although the route may work. So once the agent has run for `kernelSetupMsMax`, answer `unable` if the path is still
   * undecided or the kernel's state is still unknown.
   */
  #replyWithoutChosenPath(path: PathToPeer | undefined): ReadinessToProbePath {
    const { now, startedAt } = this.#context
    const isBlind = path !== undefined || !this.#context.isMet('kernel')
    return isBlind && now > startedAt + kernelSetupMsMax ? 'unable' : 'unready'
  }

  #joinPeerTest(
    path: PathToPeer,
    { step, candidate: id, mtu, sharesGateway = false }: PathTestMessage,
  ): ReadinessToProbePath | 'differs' | undefined {
    if (!path.current || !path.subnet) return 'unready'
    this.#deps.paths.chooseProbeAddresses(path)
    if (sharesGateway !== path.sharesGateway) return 'unable'
    const isLeadingTrial = this.#tester.runningTests.get(path)?.test.plan.purpose === 'try'
    if (step === 'check' && path.trial && !isLeadingTrial) {
      // The remote agent has finished testing an alternative path (`path.trial`), but we missed the result. `id` names
      // the path that the agent uses now. Switch to the alternative if the agent did, and otherwise discard it.
      if (id === path.trial.id) this.#tester.switchToCandidate(path, path.trial)
      else this.#tester.updatePath(path, { trial: undefined })
    }
    const candidate = (step === 'try' ? path.candidates : [path.current]).find(
      (one) => one?.id === id,
    )
    // If we do not know the requested encrypted path, reply `unready` so that the other agent retries. Both hosts
    // derive these paths from node records alone, so they will agree once the records converge.
    if (isEncrypted(path.current) && !path.candidates.some((one) => one.id === id)) return 'unready'
    if (!candidate) return 'differs'
    if (step === 'try') {
      if (isLeadingTrial && this.#context.config.self < path.node) return undefined
      // The peer wants to try an alternative path, which cancels any test that we are running on this one. Reschedule
      // our test, because it may have been measuring the MTU.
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
        if (path.state !== 'works') return this.#schedule.queueTest(path, 'news')
        if (isCurrent || isEncrypted(path.current)) return
        // This host and the peer have chosen different paths to each other. Keep testing until they agree. Otherwise
        // they would soon drop each other's traffic, because each host's tunnel firewall accepts only the path that
        // the host chose.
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
        // When both hosts have the same bridge address, probes must use alternative addresses. A reply without
        // `sharesGateway` comes from an older agent that cannot do that, so treat the reply as `unable`.
        test.handlePeerReadiness(
          path.sharesGateway && !message.sharesGateway ? 'unable' : step,
          this.#context.now,
        )
    }
  }
}
