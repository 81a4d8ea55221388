/** Tests paths together with the other agents, and moves traffic to the best candidate that answers. */

import { fullMeshMax } from '../gossip/overlay.ts'
import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { ProbeAnswer } from '../liveness/watch.ts'
import type { NodeId } from '../records/record.ts'
import type { Context } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import { Overload } from '../step/overload.ts'
import type { Millis } from '../step/rng.ts'
import type { Candidate } from './candidates.ts'
import { isEncrypted, sharesFate } from './candidates.ts'
import { changeNote, natOf, problemOf, refusalOf } from './diagnosis.ts'
import { probeBytesMin } from './mtu-search.ts'
import type { OutboxWorld } from './outbox.ts'
import { Outbox } from './outbox.ts'
import type { Path } from './path.ts'
import type { TestPlan, TestResult, TestTools } from './path-test.ts'
import { PathTest } from './path-test.ts'
import type { PathMessage, ProbeEcho, Probes, Readiness, Silence } from './probe.ts'
import type { Occasion } from './test-schedule.ts'
import { TestSchedule } from './test-schedule.ts'

export interface ProberWorld extends OutboxWorld {
  /** Tells whether this host's kernel would send and admit probes of the candidate. */
  readiness(path: Path, candidate: Candidate): Readiness
  /** True once the kernel has this host's gateway in the subnet. */
  hasGateway(subnet: Prefix): boolean
  isOwnAddress(address: Address): boolean
}

const testsMax = 32
/** A healthy agent has read its kernel by then. */
const startMs = 3_000
/** The kernel also refuses a single datagram if two of one flow race for conntrack. */
const refusalsMax = 3

/**
 * How long each passing condition of a path lasts. A trial must outlast the patience of the agent that leads it.
 * `untested` counts per node of the cluster.
 */
const lifetimeMs = { trial: 15_000, former: 2_000, searching: 5_000, untested: 100 } as const
type Passing = keyof typeof lifetimeMs

export class Prober {
  readonly #context: Context
  readonly #world: ProberWorld
  readonly #schedule: TestSchedule
  readonly #outbox: Outbox
  readonly #tests = new Map<Path, { readonly test: PathTest; readonly occasion: Occasion }>()
  readonly #expiries = new Map<Path, Map<Passing, Millis>>()
  /** Paths that are new or suspect, until their next test ends. */
  readonly #awaited = new Set<Path>()
  /** Paths whose last test reached neither the gateway nor the agent. */
  readonly #unreached = new WeakSet<Path>()
  /** Paths whose other agent got no verdict from this one, and waits to hear that they work. */
  readonly #owed = new WeakSet<Path>()
  readonly #overload = new Overload()
  #ids = 0
  #mayStartAt: Millis = 0
  /** Probes that this host refused to send since the path's last test began. */
  readonly #refusals = new WeakMap<Path, { readonly count: number; readonly error: string }>()
  readonly #tools: TestTools = {
    readiness: ({ plan }) => this.#readiness(plan.path, plan.candidate),
    probe: ({ id, plan }, sizes) => this.#outbox.probe(plan.path, id, sizes),
    ask: (test) => this.#outbox.ask(test, this.#tests.get(test.plan.path)?.occasion),
  }

  constructor(context: Context, world: ProberWorld) {
    this.#context = context
    this.#world = world
    this.#outbox = new Outbox(context, world)
    this.#schedule = new TestSchedule(context, world.peers, world.paths)
  }

  /** False while a new path waits for its first test, or a silent one for a better candidate. */
  get isSettled(): boolean {
    const isSearching = [...this.#expiries.keys()].some(({ state }) => state === 'searching')
    return !isSearching && ![...this.#awaited].some((path) => this.#ownSubnet(path))
  }

  flush(): void {
    const { now, phase, config } = this.#context
    const restsUntil = this.#overload.until
    this.#expire()
    this.#takeChanges()
    this.#schedule.tick()
    const isFree = (path: Path) => !this.#tests.has(path) && !path.trial && this.#hasGateway(path)
    this.#mayStartAt = Math.max(this.#mayStartAt, restsUntil)
    while (phase !== 'joining' && now >= this.#mayStartAt && this.#tests.size < testsMax) {
      const [path, occasion] = this.#schedule.take(isFree) ?? []
      if (!path?.current || !occasion) break
      this.#start({ path, candidate: path.current, purpose: 'check' }, occasion)
      // Thousands of tests that end at once must not all run in one step.
      if (this.#tests.size === testsMax) this.#mayStartAt = now + 1
    }
    for (const { test, occasion } of this.#tests.values()) {
      if (now < restsUntil && !test.result) {
        this.#putOff(test)
        continue
      }
      test.advance(now)
      if (test.result) this.#conclude(test, test.result, occasion)
    }
    let dueAt = now < this.#mayStartAt ? this.#mayStartAt : this.#schedule.dueAt
    for (const { test } of this.#tests.values()) dueAt = Math.min(dueAt, test.dueAt)
    for (const times of this.#expiries.values()) dueAt = Math.min(dueAt, ...times.values())
    const isLasting = now < restsUntil && this.#overload.hasLasted
    this.#context.report('probes', isLasting && { code: 'probes-overrun', port: config.port })
    this.#context.dueAt('paths', dueAt)
  }

  connected(peer: NodeId): void {
    for (const path of this.#world.paths.to(peer)) {
      const test = this.#tests.get(path)?.test
      if (test) test.dueAt = this.#context.now
      else if (path.state !== 'works') this.#schedule.add(path, 'news')
      this.#context.wake('paths')
    }
  }

  dialled(peer: NodeId, { type }: ProbeAnswer): void {
    for (const path of this.#world.paths.to(peer)) {
      const test = this.#tests.get(path)?.test
      if (!test?.isJoint) continue
      if (type === 'silent') test.dial = 'silent'
      if (type === 'refused') test.result ??= 'unable'
      this.#context.wake('paths')
    }
  }

  echoed(echo: ProbeEcho): void {
    for (const { test } of this.#tests.values()) if (test.id === echo.test) test.echoed(echo)
    this.#context.wake('paths')
  }

  blocked({ node, to }: Probes, error: string): void {
    const path = this.#world.paths.get(node, to.family)
    if (path) this.#refusals.set(path, { count: 1 + (this.#refusals.get(path)?.count ?? 0), error })
  }

  /** Called when the agent is starved, or its socket may have dropped probes. */
  overrun(): void {
    this.#overload.noticed(this.#context.now)
    this.#context.wake('paths')
  }

  heard(sender: NodeId, message: PathMessage): void {
    const peer = this.#outbox.receive(sender, message)
    if (!peer) return
    const { step, family, seenAt } = message
    const { paths, isOwnAddress } = this.#world
    const path = paths.get(peer, family)
    this.#context.wake('paths')
    if (path) {
      const here = seenAt && !isOwnAddress(seenAt) ? seenAt : undefined
      path.nat = natOf(
        { here: paths.here, there: path.record },
        { here, there: this.#outbox.seenAt(peer) },
      )
    }
    if (step === 'check' || step === 'try') {
      const reply = this.#reply(path, message)
      if (reply) this.#outbox.send(peer, { ...message, step: reply })
    } else if (path) this.#told(path, step, message)
  }

  // Tests that the other agent leads

  /** An agent that is behind proves nothing by its silence. It tests the path itself when it has caught up. */
  #reply(path: Path | undefined, message: PathMessage): Readiness | 'differs' | undefined {
    if (this.#context.now < this.#overload.until) {
      if (!path) return 'unable'
      // `unable` would make the other agent forget that the path is silent.
      if (path.isSilent) return undefined
      this.#owed.add(path)
      this.#schedule.add(path, 'retry')
      return 'unable'
    }
    return path && !path.isUndecided ? this.#follow(path, message) : this.#unprepared(path)
  }

  /** An agent that cannot read its kernel knows nothing about the route, which may well carry traffic. */
  #unprepared(path: Path | undefined): Readiness {
    const { now, startedAt } = this.#context
    const isBlind = path !== undefined || !this.#context.isMet('kernel')
    return isBlind && now > startedAt + startMs ? 'unable' : 'unready'
  }

  #follow(
    path: Path,
    { step, candidate: id, mtu }: PathMessage,
  ): Readiness | 'differs' | undefined {
    if (!path.current || !path.subnet) return 'unready'
    const leads = this.#tests.get(path)?.test.plan.purpose === 'try'
    if (step === 'check' && path.trial && !leads) {
      // The result of the other agent's trial was lost, but this question tells it.
      if (id === path.trial.id) this.#use(path, path.trial)
      else this.#change(path, { trial: undefined })
    }
    const candidate = (step === 'try' ? path.candidates : [path.current]).find(
      (one) => one?.id === id,
    )
    // Only the records decide which encrypted candidates exist, and they agree again in a moment.
    if (isEncrypted(path.current) && !path.candidates.some((one) => one.id === id)) return 'unready'
    if (!candidate) return 'differs'
    if (step === 'try') {
      if (leads && this.#context.config.self < path.node) return undefined
      // The test that has to give way may be measuring the MTU.
      if (this.#tests.has(path) && !path.isSilent) this.#schedule.add(path, 'news')
      this.#end(path)
      this.#change(path, { trial: candidate })
      this.#limit(path, 'trial')
    } else if (path.trial) return 'unready'
    else if (path.state === 'works' && mtu !== path.mtu)
      this.#schedule.add(path, mtu < path.mtu ? 'news' : 'retry')
    const readiness = this.#readiness(path, candidate)
    // A stateful firewall takes the other agent's probes for replies to this one.
    if (readiness === 'ready') this.#outbox.probe(path, 0, [probeBytesMin])
    return readiness
  }

  #told(
    path: Path,
    step: Exclude<PathMessage['step'], 'check' | 'try'>,
    message: PathMessage,
  ): void {
    const test = this.#tests.get(path)?.test
    const isCurrent = message.candidate === path.current?.id
    switch (step) {
      case 'works':
        return path.state === 'works' ? undefined : this.#schedule.add(path, 'news')
      case 'dropped':
        return isCurrent ? this.#fellSilent(path, step) : undefined
      case 'use': {
        const candidate = path.candidates.find(({ id }) => id === message.candidate)
        return candidate && this.#use(path, candidate)
      }
      case 'discard':
        return test ? undefined : this.#change(path, { trial: undefined })
      default:
        if (test?.id === message.test) test.replied(step, this.#context.now)
    }
  }

  // Tests that this agent leads

  #start(plan: TestPlan, occasion: Occasion): void {
    const { path, candidate, purpose } = plan
    this.#refusals.delete(path)
    this.#ids = (this.#ids % 0xffff_ffff) + 1
    this.#tests.set(path, {
      test: new PathTest(this.#ids, plan, this.#tools, this.#context.now),
      occasion,
    })
    if (purpose === 'try') this.#change(path, { trial: candidate })
    if (purpose === 'widen') this.#change(path, { isWidened: true })
  }

  #end(path: Path): void {
    const { purpose } = this.#tests.get(path)?.test.plan ?? {}
    this.#tests.delete(path)
    this.#awaited.delete(path)
    if (purpose === 'try' || purpose === 'widen')
      this.#change(path, { trial: undefined, isWidened: false })
  }

  /** Answers may be waiting to be read, so the test begins again later. */
  #putOff(test: PathTest): void {
    const { path, purpose } = test.plan
    const isAwaited = this.#awaited.has(path)
    if (purpose === 'try') this.#outbox.tell(test, 'discard')
    this.#end(path)
    if (isAwaited) this.#awaited.add(path)
    this.#schedule.add(path, 'retry')
  }

  #conclude(test: PathTest, result: TestResult, occasion: Occasion): void {
    const { path, candidate, purpose, rest = [] } = test.plan
    this.#context.wake('paths')
    if (purpose === 'try') this.#outbox.tell(test, result === 'works' ? 'use' : 'discard')
    if (purpose === 'try' && result === 'works') return this.#use(path, candidate)
    this.#end(path)
    if (result === 'works') this.#passed(test, occasion)
    else if (purpose === 'check') this.#failed(test, result)
    else if (purpose === 'try' && result !== 'unknown') {
      if (candidate.kind === 'wireguard' && result === 'dropped')
        this.#change(path, { failures: path.failures + 1 })
      this.#improve(path, rest)
    }
  }

  #passed(test: PathTest, occasion: Occasion): void {
    const { path, candidate, purpose } = test.plan
    const { isSilent: wasSilent, mtu: before } = path
    this.#unreached.delete(path)
    this.#world.paths.change(path, () =>
      path.answered(test.search.largest, test.rttMs, this.#context.now),
    )
    const { mtu, better } = path
    if (this.#owed.delete(path) || test.isJoint || wasSilent) this.#outbox.tell(test, 'works')
    if (wasSilent) this.#spread(path, 'news', (other) => other.isSilent)
    if (mtu !== before) {
      this.#context.note(changeNote(path, this.#world.records))
      this.#spread(path, mtu > before ? 'retry' : 'news', (other) => other.mtu === before)
      // The other agent must measure its direction too.
      this.#start({ path, candidate, purpose: 'check', isJoint: true }, 'news')
    } else if (occasion === 'retry' && purpose === 'check') {
      // One candidate at a time keeps the cost of a retry low.
      const at = better.length > 1 ? Math.floor(this.#context.rng() * better.length) : 0
      this.#improve(path, better.slice(at, at + 1))
    }
  }

  #failed(test: PathTest, result: Exclude<TestResult, 'works'>): void {
    const { path, candidate } = test.plan
    this.#change(path, { blockedBy: this.#refusal(path) ?? '' })
    if (result === 'unknown') return
    if (result === 'unable') return this.#change(path, { state: 'untested' })
    // If the host is down, its watchers say so before a second test ends.
    if (result === 'unreached' && !this.#unreached.has(path)) {
      this.#unreached.add(path)
      return this.#schedule.add(path, 'news')
    }
    if (result === 'dropped') this.#outbox.tell(test, result)
    const wasSilent = path.isSilent
    this.#fellSilent(path, result === 'differs' ? 'unrouted' : result)
    if (candidate.kind === 'wireguard') {
      this.#change(path, { failures: path.failures + 1 })
      // A new handshake may be enough, and a relay sees the packets.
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

  /** Tries these candidates in turn, and then a larger MTU. */
  #improve(path: Path, [candidate, ...rest]: readonly Candidate[]): void {
    const { current, state, measuredMtu, mtu } = path
    if (candidate) this.#start({ path, candidate, purpose: 'try', rest }, 'retry')
    else if (current && state === 'works' && measuredMtu === mtu) {
      this.#start({ path, candidate: current, purpose: 'widen' }, 'retry')
    }
  }

  // Findings, whoever made them

  #use(path: Path, candidate: Candidate): void {
    const { current: former, isSilent: wasSilent } = path
    this.#world.paths.change(path, () => path.switchTo(candidate))
    this.#end(path)
    this.#limit(path, 'former')
    this.#awaited.add(path)
    this.#start(
      { path, candidate, purpose: 'check', isJoint: true },
      path.measuredMtu ? 'retry' : 'news',
    )
    if (former?.id !== candidate.id) this.#context.note(changeNote(path, this.#world.records))
    this.#spread(path, 'retry', (other) =>
      wasSilent ? other.state === 'silent' : other.better.length > 0,
    )
  }

  #fellSilent(path: Path, silence: Silence): void {
    if (path.isSilent) return this.#change(path, { silence })
    this.#change(path, { state: 'searching', silence })
    // WireGuard repeats a lost handshake only after 5 s.
    this.#limit(path, 'searching', isEncrypted(path.current) ? 2 : 1)
    this.#spread(
      path,
      'news',
      (other) => !other.isSilent && sharesFate(other.current, path.current),
    )
  }

  #spread(path: Path, occasion: Occasion, isAlike: (other: Path) => boolean): void {
    this.#outbox.allowDial()
    for (const other of this.#schedule.takeSimilar(path, isAlike)) {
      if (occasion === 'news') this.#awaited.add(other)
      this.#schedule.add(other, occasion)
    }
  }

  #takeChanges(): void {
    const { paths, peers, records } = this.#world
    for (const path of paths.dirty) {
      paths.dirty.delete(path)
      const { node, family, current, candidates } = path
      this.#context.report(`path/${node}/${family}`, problemOf(path, paths.here, records))
      const [first] = paths.to(node)
      this.#context.report(`path/${node}`, first && refusalOf(first, paths.here))
      const isTestable = current !== undefined && paths.isTestable(path)
      const plan = this.#tests.get(path)?.test.plan
      const valid = plan?.purpose === 'try' ? candidates : [current]
      if (!isTestable || (plan && !valid.some((one) => isEqual(one, plan.candidate))))
        this.#end(path)
      if (!isTestable) {
        this.#schedule.delete(path)
        this.#change(path, { state: 'untested', measuredMtu: undefined, blockedBy: '' })
        continue
      }
      this.#schedule.put(path)
      if (path.hasNewCandidate) this.#schedule.add(path, 'retry')
      path.hasNewCandidate = false
      if (path.state !== 'untested') continue
      if (records.size > fullMeshMax && !peers.has(node)) {
        // The delay keeps all nodes from dialling a newcomer at once.
        if (this.#schedule.isSuspect(path))
          this.#limit(path, 'untested', records.size * this.#context.rng())
        continue
      }
      this.#awaited.add(path)
      if (!this.#tests.has(path)) this.#schedule.add(path, 'retry')
    }
  }

  #limit(path: Path, condition: Passing, factor = 1): void {
    const times = this.#expiries.get(path) ?? new Map<Passing, Millis>()
    this.#expiries.set(
      path,
      times.set(condition, this.#context.now + factor * lifetimeMs[condition]),
    )
  }

  #expire(): void {
    for (const [path, times] of this.#expiries) {
      for (const [condition, at] of times) {
        if (at > this.#context.now) continue
        times.delete(condition)
        if (condition === 'former') this.#change(path, { former: undefined })
        if (condition === 'searching' && path.isSilent) this.#giveUp(path)
        if (condition === 'untested' && path.state === condition) this.#schedule.add(path, 'news')
        if (condition !== 'trial' || !path.trial || this.#tests.has(path)) continue
        // The verdict was lost, so the other host may have switched.
        this.#change(path, { trial: undefined })
        this.#schedule.add(path, 'news')
      }
      if (times.size === 0) this.#expiries.delete(path)
    }
  }

  /** A silent detour ends, because the other agent may have lost it, or been replaced by an older one. */
  #giveUp(path: Path): void {
    if (path.detour) this.#world.paths.change(path, () => path.choose(path.candidates[0]))
    else this.#change(path, { state: 'silent' })
  }

  #change(path: Path, fields: Partial<Path>): void {
    this.#world.paths.change(path, () => Object.assign(path, fields))
  }

  #readiness(path: Path, candidate: Candidate): Readiness {
    if (this.#refusal(path) !== undefined) return 'unable'
    return this.#hasGateway(path) ? this.#world.readiness(path, candidate) : 'unready'
  }

  #refusal(path: Path): string | undefined {
    const { count = 0, error } = this.#refusals.get(path) ?? {}
    return count >= refusalsMax ? error : undefined
  }

  #hasGateway(path: Path): boolean {
    const subnet = this.#ownSubnet(path)
    return subnet !== undefined && this.#world.hasGateway(subnet)
  }

  #ownSubnet({ family }: Path): Prefix | undefined {
    return this.#world.paths.subnetOf(family)
  }
}
