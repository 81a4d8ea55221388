/**
 * Drives the tests of paths.
 *
 * Each call of `flush` feeds changed paths into the schedule, starts the tests that are due, advances the running
 * tests, and passes their results to `PathTester`. A path has at most one test at a time, and scheduled tests start
 * only while fewer than `testsMax` are running. While this agent is overloaded, no test starts and running tests are
 * postponed, so that local delays are not mistaken for packet loss.
 */

import type { PeerProbeResult } from '../liveness/watch.ts'
import { fullMeshNodeLimit } from '../records/peers.ts'
import type { NodeId } from '../records/record.ts'
import type { AgentContext } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import { HostOverloadTracker } from '../step/overload.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { findEncryptionProblem, findPathProblem } from './diagnosis.ts'
import type { Path } from './path.ts'
import { PathTestSender } from './path-test-sender.ts'
import type { ProbeReply } from './probe.ts'
import { PathTestResponder } from './responder.ts'
import { PathTestSchedule, type TrafficDirectionality } from './test-schedule.ts'
import { PathTester, type PathTesterDeps } from './tester.ts'

const testsMax = 32
/**
 * Some path tests start after a random delay, so that a new node is not dialled by all others at once. The maximum
 * delay is this value times the number of nodes.
 */
const spreadMs = 100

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
    const outbox = new PathTestSender(context, deps)
    const overload = this.#overload
    const schedule = new PathTestSchedule(context, deps.peers, deps.paths)
    this.#schedule = schedule
    this.tester = new PathTester(context, deps, schedule, outbox)
    this.responder = new PathTestResponder(context, {
      ...deps,
      tester: this.tester,
      schedule,
      outbox,
      overload,
    })
    this.#timer = context.timer('paths', () => context.wake('paths'))
  }

  /** False while a new path awaits its first test, or a failed path is trying other candidates. */
  get isSettled(): boolean {
    const isSearching = [...this.tester.expiries.keys()].some(({ state }) => state === 'searching')
    return !isSearching && ![...this.tester.awaited].some((path) => this.tester.ownSubnet(path))
  }

  flush(): void {
    const { now, phase, config } = this.#context
    const restsUntil = this.#overload.until
    this.tester.expire()
    this.#takeChanges()
    this.#schedule.tick()
    const isFree = (path: Path) =>
      !this.tester.tests.has(path) && !path.trial && this.tester.hasGateway(path)
    this.#mayStartAt = Math.max(this.#mayStartAt, restsUntil)
    while (phase !== 'joining' && now >= this.#mayStartAt && this.tester.tests.size < testsMax) {
      const [path, occasion] = this.#schedule.take(isFree) ?? []
      if (!path?.current || !occasion) break
      this.tester.start({ path, candidate: path.current, purpose: 'check' }, occasion)
      // Wait a millisecond before starting more tests, so that thousands of short tests cannot block the agent.
      if (this.tester.tests.size === testsMax) this.#mayStartAt = now + 1
    }
    for (const { test, occasion } of this.tester.tests.values()) {
      if (now < restsUntil && !test.result) {
        this.tester.putOff(test)
        continue
      }
      test.advance(now)
      if (test.result) this.tester.conclude(test, test.result, occasion)
    }
    let dueAt = now < this.#mayStartAt ? this.#mayStartAt : this.#schedule.dueAt
    for (const { test } of this.tester.tests.values()) dueAt = Math.min(dueAt, test.dueAt)
    for (const times of this.tester.expiries.values()) dueAt = Math.min(dueAt, ...times.values())
    const isLasting = now < restsUntil && this.#overload.hasLasted
    this.#context.report('probes', isLasting && { code: 'probes-overrun', port: config.port })
    this.#timer.dueAt(dueAt)
  }

  connected(peer: NodeId): void {
    for (const path of this.#deps.paths.to(peer)) {
      const test = this.tester.tests.get(path)?.test
      if (test) test.dueAt = this.#context.now
      else if (path.state !== 'works') this.#schedule.add(path, 'news')
      this.#context.wake('paths')
    }
  }

  /**
   * Schedules a test of the path if one is due. Called every few seconds for each path on which this host sends
   * packets.
   */
  carries(path: Path, flow: TrafficDirectionality): void {
    if (!this.tester.tests.has(path)) this.#schedule.carries(path, flow)
    this.#context.wake('paths')
  }

  dialled(peer: NodeId, { type }: PeerProbeResult): void {
    for (const path of this.#deps.paths.to(peer)) {
      const test = this.tester.tests.get(path)?.test
      if (!test?.isJoint) continue
      if (type === 'silent') test.dial = 'silent'
      if (type === 'refused') test.result ??= 'unable'
      this.#context.wake('paths')
    }
  }

  echoed(echo: ProbeReply): void {
    for (const { test } of this.tester.tests.values()) if (test.id === echo.test) test.echoed(echo)
    this.#context.wake('paths')
  }

  /** Called when the agent is short of CPU time, or its UDP socket may have dropped probes. */
  overrun(): void {
    this.#overload.noticed(this.#context.now)
    this.#context.wake('paths')
  }

  #takeChanges(): void {
    const { paths, peers, records } = this.#deps
    for (const path of paths.dirty) {
      paths.dirty.delete(path)
      const { node, family, current, candidates } = path
      this.#context.report(`path/${node}/${family}`, findPathProblem(path, paths.here, records))
      const [first] = paths.to(node)
      this.#context.report(`path/${node}`, first && findEncryptionProblem(first, paths.here))
      const isTestable = current !== undefined && paths.isTestable(path)
      const plan = this.tester.tests.get(path)?.test.plan
      const valid = plan?.purpose === 'try' ? candidates : [current]
      if (!isTestable || (plan && !valid.some((one) => isEqual(one, plan.candidate))))
        this.tester.end(path)
      if (!isTestable) {
        this.#schedule.delete(path, (other) => records.record(other) !== undefined)
        this.tester.change(path, {
          state: 'untested',
          measuredMtu: undefined,
          blockedBy: undefined,
        })
        continue
      }
      this.#schedule.put(path)
      if (path.hasNewCandidate) this.#schedule.add(path, 'retry')
      path.hasNewCandidate = false
      const delayMs = () => spreadMs * records.size * this.#context.rng()
      // This path uses WireGuard without a relay, but the two hosts appear to be behind different NATs. They may be
      // unable to reach each other directly, so schedule a test of the path.
      if (path.crossesSites && current.kind === 'wireguard')
        this.tester.limit(path, 'split', delayMs())
      if (path.state !== 'untested') continue
      if (records.size > fullMeshNodeLimit && !peers.has(node)) {
        if (this.#schedule.isSuspect(path)) this.tester.limit(path, 'doubted', delayMs())
        continue
      }
      this.tester.awaited.add(path)
      if (!this.tester.tests.has(path)) this.#schedule.add(path, 'retry')
    }
  }
}
