/** A test cluster of real agent cores. Each has a fake kernel, and all share one clock that only the test advances. */

import assert from 'node:assert/strict'
import {
  handleEventAsLegacyAgent,
  signerThatMimicsOlderAgent,
  toLegacyState,
} from '../../../simulations/sim/earlier-version.ts'
import type { AdapterCallKind, AdapterCallWrapper } from '../../../simulations/sim/host-ports.ts'
import { createFakeKernelAdapters } from '../../../simulations/sim/host-ports.ts'
import { FakeKernel } from '../../../simulations/sim/kernel.ts'
import { LeaseTable } from '../../../simulations/sim/lease-table.ts'
import { FakeProbeSender } from '../../../simulations/sim/probes.ts'
import { Random } from '../../../simulations/sim/random.ts'
import { replaceContainerListsOfNode } from '../../../simulations/sim/store.ts'
import { VirtualTimePromise } from '../../../simulations/sim/virtual-promise.ts'
import type { LeaseChange } from '../../../src/core/addresses/lease.ts'
import { Agent } from '../../../src/core/agent.ts'
import type { CoreLimits, CoreTiming } from '../../../src/core/config.ts'
import { defaultLimits, defaultTiming } from '../../../src/core/config.ts'
import type {
  CommandResult,
  Effect,
  FeatureEffect,
  GossipVerdict,
  StoredState,
} from '../../../src/core/effect.ts'
import type { AgentCommand, AgentEvent } from '../../../src/core/event.ts'
import type { Address } from '../../../src/core/ip/address.ts'
import type {
  DesiredResources,
  ResourceName,
  ResourceReconcileResult,
} from '../../../src/core/kernel/resources.ts'
import type { KernelChange, RouteChange } from '../../../src/core/kernel/route.ts'
import type { NftTableDefinition as NftTable } from '../../../src/core/kernel/tables/table.ts'
import type { PeerProbeResult } from '../../../src/core/liveness/watch.ts'
import type { LogNote, Problem } from '../../../src/core/note.ts'
import type { AgentConfig } from '../../../src/core/parts.ts'
import type { NodeId, SignedEntry } from '../../../src/core/records/record.ts'
import type { Millis } from '../../../src/core/step/rng.ts'
import type { AsyncResult } from '../../../src/ports/async-result.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import type { EffectRunnerDeps } from '../../../src/runtime/effect-runner.ts'
import { EffectRunner } from '../../../src/runtime/effect-runner.ts'
import { EventLoop } from '../../../src/runtime/event-loop.ts'
import { decodeMessage, encodeMessage } from '../../../src/wire/codec.ts'
import {
  defaultPool,
  findNodeFixture,
  makeCoreConfig,
  type NodeFixture,
  testNode,
} from '../fixtures.ts'
import { AgentInvariantChecker } from './contract.ts'

/** The limit on steps without time passing. No test needs this many, so reaching it indicates an endless loop. */
const stepsMax = 20_000

const nothing: StoredState = {
  own: { entry: undefined, incarnation: 0, announced: [], gateways: [] },
  known: [],
  leases: { leases: [], resting: [] },
}

export interface TestHostOptions
  extends Partial<Omit<AgentConfig, 'self' | 'seal' | 'timing' | 'limits'>> {
  readonly timing?: Partial<CoreTiming>
  readonly limits?: Partial<CoreLimits>
  readonly snapshot?: StoredState
  readonly kernel?: FakeKernel
  /** The address at which other hosts reach this host. Defaults to the node fixture's `nextHop`. */
  readonly place?: Address
  /** Simulates an older version of the agent, which cannot replicate published container lists in chunks ("pages"). */
  readonly isEarlier?: boolean
}

/** Perturbs how simultaneous events reach an agent. By default they arrive one by one, in order. */
export interface DeliveryFaults {
  /** If true, simultaneous events are delivered as one batch. */
  readonly squash?: boolean
  /** Delivers messages from other nodes twice. */
  readonly duplicate?: boolean
  /** Delivers messages from other nodes in random order. */
  readonly shuffle?: boolean
}

export interface RecordedStep {
  readonly at: Millis
  readonly event: AgentEvent
  readonly effects: readonly Effect[]
}

export class TestHost {
  /** A number unique to this host, which tells hosts apart even if they share a node id. */
  readonly number: number
  readonly node: NodeFixture
  readonly kernel: FakeKernel
  readonly #cluster: TestCluster
  readonly #options: TestHostOptions
  readonly #awaitingValidation = new Map<number, { entry: SignedEntry; from: NodeId }>()
  #agent: Agent
  #contract: AgentInvariantChecker
  #inbox: AgentEvent[] = []
  #loop: EventLoop
  /** Callbacks that the event loop has deferred with `soon`. */
  #soon: (() => void)[] = []
  #alarm: { readonly at: Millis; readonly callback: () => void } | undefined
  #kernelWork: (() => void)[] = []
  #diskWork: (() => void)[] = []
  /** Notifications that the kernel has not delivered yet. */
  #news: (() => void)[] = []
  #ids = 0
  stored: StoredState
  readonly leaseTable = new LeaseTable()
  /** Every effect that the agent has emitted, in order. */
  readonly effects: Effect[] = []
  readonly steps: RecordedStep[] = []
  readonly replies = new Map<number, CommandResult>()
  exitCode: number | undefined
  /** While true, kernel calls stay pending. */
  kernelIsSlow = false
  /** The disk's condition: `full` fails every write, and `hung` blocks every write. */
  disk: 'well' | 'full' | 'hung' = 'well'
  /**
   * Overrides the result that the fake firewall reports when it applies a resource, such as an nftables table. Keyed by
   * resource name.
   */
  firewallAnswers: Record<string, ResourceReconcileResult> = {}
  readonly failing = new Set<AdapterCallKind>()
  disorder: DeliveryFaults = {}
  probes: FakeProbeSender | undefined
  /** A filter that drops every event for which it returns true. */
  loses: (event: AgentEvent) => boolean = () => false
  #isEarlier = false

  constructor(cluster: TestCluster, node: NodeFixture, options: TestHostOptions) {
    this.number = cluster.nextNumber()
    this.#cluster = cluster
    this.#options = options
    this.node = node
    this.stored = options.snapshot ?? nothing
    this.#contract = new AgentInvariantChecker(this.node.id, this.stored.own)
    this.kernel = options.kernel ?? this.#makeKernel()
    this.#agent = this.#makeAgent()
    this.#loop = this.#makeLoop()
  }

  get agent(): Agent {
    return this.#agent
  }

  /** The address at which other hosts reach this host. */
  get place(): Address {
    return this.#options.place ?? this.node.nextHop
  }

  /** Kills the agent without a graceful shutdown. It stays down until `restart`. */
  end(): void {
    for (const peer of [...this.#cluster.peersOf(this)]) this.#cluster.close(this, peer)
    this.exitCode = 1
  }

  problems(code: Problem['code']): Problem[] {
    return this.#agent.view().problems.filter((problem) => problem.code === code)
  }

  get isIdle(): boolean {
    const isAsked =
      (this.#kernelWork.length > 0 && !this.kernelIsSlow) ||
      (this.#diskWork.length > 0 && this.disk !== 'hung')
    return this.#inbox.length + this.#news.length + this.#soon.length === 0 && !isAsked
  }

  start(): this {
    this.kernel.watch((event) => this.push(event))
    return this.push({ type: 'started' })
  }

  /** Kills the agent, like `kill -9`, and starts it again from its stored state. The kernel keeps its routes. */
  restart(changed: Partial<TestHostOptions> = {}): this {
    for (const peer of [...this.#cluster.peersOf(this)]) this.#cluster.close(this, peer)
    this.#inbox = []
    this.#news = []
    this.#kernelWork = []
    this.#diskWork = []
    this.#soon = []
    this.#alarm = undefined
    this.exitCode = undefined
    this.#contract = new AgentInvariantChecker(this.node.id, this.stored.own)
    this.#agent = this.#makeAgent(changed)
    this.#loop.close()
    this.#loop = this.#makeLoop()
    return this.start()
  }

  push(event: AgentEvent): this {
    if (!this.loses(event)) this.#inbox.push(event)
    return this
  }

  /** Delivers signed node records or tombstones to the agent, as gossip from another node. */
  receive(...entries: readonly SignedEntry[]): this {
    for (const entry of entries) this.gossip(entry, testNode(999).id)
    return this
  }

  gossip(entry: SignedEntry, from: NodeId): void {
    this.#ids += 1
    this.#awaitingValidation.set(this.#ids, { entry, from })
    this.push({ type: 'gossip-received', id: this.#ids, from, entry })
  }

  kernelReports(...changes: readonly KernelChange[]): this {
    return this.push({ type: 'kernel-changed', changes })
  }

  /** Sends a command. Returns the id under which its result will appear in `replies`. */
  command(command: AgentCommand): number {
    this.#ids += 1
    this.push({ type: 'command', id: this.#ids, command })
    return this.#ids
  }

  /** Processes this host's pending events. Any new events that they cause are left for the next call. */
  turn(): void {
    if (this.exitCode !== undefined) {
      this.#inbox = []
      return
    }
    for (const deliver of this.#news.splice(0)) deliver()
    const events = this.#arranged(this.#inbox)
    this.#inbox = []
    for (const batch of this.disorder.squash ? [events] : events.map((event) => [event])) {
      for (const event of batch) this.#loop.push(event)
      this.#drain()
    }
    if (this.#alarm && this.#alarm.at <= this.#cluster.now) {
      const { callback } = this.#alarm
      this.#alarm = undefined
      callback()
      this.#drain()
    }
    const isAsked = this.kernelIsSlow ? [] : this.#kernelWork.splice(0)
    const isWritten = this.disk === 'hung' ? [] : this.#diskWork.splice(0)
    for (const answer of [...isWritten, ...isAsked]) answer()
  }

  #drain(): void {
    for (const callback of this.#soon.splice(0)) callback()
  }

  featureEffects<T extends FeatureEffect['type']>(type: T): Extract<FeatureEffect, { type: T }>[] {
    return this.effects
      .flatMap((each) => (each.type === 'feature' ? each.effect : []))
      .filter((effect) => effect.type === type) as Extract<FeatureEffect, { type: T }>[]
  }

  notes<C extends LogNote['code']>(code: C): Extract<LogNote, { code: C }>[] {
    return this.effects
      .flatMap((effect) => (effect.type === 'note' ? [effect.note] : []))
      .filter((note) => note.code === code) as Extract<LogNote, { code: C }>[]
  }

  of<T extends Effect['type']>(type: T): Extract<Effect, { type: T }>[] {
    return this.effects.filter((effect) => effect.type === type) as Extract<Effect, { type: T }>[]
  }

  /** Returns each state that the agent has requested for a host resource, such as an nftables table, oldest first. */
  desired<Name extends ResourceName>(name: Name): DesiredResources[Name][]
  desired<State>(table: NftTable<State>): (State | undefined)[]
  desired(requested: string | NftTable): unknown[] {
    const name = typeof requested === 'string' ? requested : requested.name
    return this.of('reconcile').flatMap(({ resource, desired }) =>
      resource === name ? [desired] : [],
    )
  }

  get writes(): RouteChange[] {
    return this.of('apply-routes').flatMap(({ changes }) => changes)
  }

  /** The agent's own routes in the fake kernel, as `ip route` would print them. */
  get routes(): string[] {
    return this.kernel.routes
      .filter(({ owned }) => owned)
      .map(({ prefix, target }) =>
        target.type === 'via' ? `${prefix.text} via ${target.nextHop.text}` : prefix.text,
      )
      .sort()
  }

  get claims(): string[] {
    return this.#agent
      .view()
      .own.claims.map(({ prefix, state }) =>
        state === 'confirmed' ? prefix.text : `(${prefix.text})`,
      )
  }

  #step(event: AgentEvent, now: Millis): Effect[] {
    const step = (each: AgentEvent) => this.#agent.step(each, now)
    const effects = this.#isEarlier ? handleEventAsLegacyAgent(event, step) : step(event)
    this.#contract.observe(event, effects)
    this.steps.push({ at: now, event, effects })
    this.effects.push(...effects)
    return effects
  }

  /**
   * Builds the daemon's real event loop and effect runner on top of fake adapters. Calls to the adapters complete when
   * `turn()` runs.
   */
  #makeLoop(): EventLoop {
    const clock: Clock = {
      now: () => this.#cluster.now,
      schedule: (at, callback) => {
        const alarm = { at, callback }
        this.#alarm = alarm
        return () => {
          if (this.#alarm === alarm) this.#alarm = undefined
        }
      },
    }
    this.probes = new FakeProbeSender({
      kernel: this.kernel,
      random: this.#cluster.random,
      now: clock.now,
      later: (callback) => this.#news.push(callback),
      behindWireguard: () => undefined,
      at: (address) => this.#cluster.reachedAt(this, address)?.probes,
      deliver: (event) => this.push(event),
    })
    const runner = new EffectRunner({
      clock,
      ...createFakeKernelAdapters(this.kernel, this.#call),
      probes: {
        send: (sent) => {
          if (this.failing.has('probes'))
            this.push({ type: 'probes-blocked', probes: sent, error: 'EPERM' })
          else this.probes?.send(sent)
        },
      },
      store: {
        persistOwn: (own) => this.#written(() => ({ ...this.stored, own })),
        persistKnown: (known) => this.#written(() => ({ ...this.stored, known })),
        persistLists: (lists) =>
          this.#written(() => ({
            ...this.stored,
            lists: replaceContainerListsOfNode(this.stored.lists ?? [], lists),
          })),
      },
      leases: {
        commit: (changes) => this.#written(() => this.#withLeases(changes)),
        replace: (changes) => this.#written(() => this.#withLeases(changes)),
      },
      firewall: {
        reconcile: (request) =>
          this.#call(
            'firewall',
            () => this.firewallAnswers[request.resource] ?? this.kernel.configureFirewall(request),
          ),
      },
      transport: this.#transportPort(),
      telemetry: { note: () => undefined },
      deliver: (event) => this.push(event),
      reply: (id, result) => {
        assert.ok(!this.replies.has(id), `command ${id} is answered twice`)
        this.replies.set(id, result)
      },
      stop: (exitCode) => {
        this.exitCode = exitCode
      },
    })
    return new EventLoop({
      machine: {
        step: (event, now) => this.#step(event, now),
        nextDeadline: () => this.#agent.nextDeadline(),
      },
      clock,
      soon: (callback) => this.#soon.push(callback),
      perform: runner.perform,
      failed: (error) => {
        throw error
      },
    })
  }

  #transportPort(): EffectRunnerDeps['transport'] {
    return {
      goOnline: (isOnline) => {
        if (!isOnline)
          for (const peer of this.#cluster.peersOf(this)) this.#cluster.close(this, peer)
      },
      publish: (entry) => {
        for (const peer of this.#cluster.peersOf(this)) peer.gossip(entry, this.node.id)
      },
      reportVerdict: (id, verdict) => this.#applyValidation({ id, verdict }),
      send: (to, message) => {
        const decoded = decodeMessage(encodeMessage(message))
        assert.ok(decoded.ok, decoded.ok ? '' : decoded.reason)
        const peer = this.#cluster.peersOf(this).find(({ node }) => node.id === to)
        peer?.push({ type: 'sync-received', peer: this.node.id, message: decoded.value })
      },
      // Dialling a peer back tests whether it is behind NAT. That is a no-op here, because these hosts share one LAN.
      // The simulator tests NAT.
      dialBack: () => undefined,
      probe: (peer, addresses) => {
        const isSelf = peer === this.node.id
        const type = isSelf
          ? this.#cluster.twinAt(this, addresses)
          : this.#cluster.answers(this, peer)
        this.push({ type: 'peer-probed', peer, answer: { type } })
      },
      digest: () => undefined,
      connect: () => undefined,
      seek: () => undefined,
      disconnect: () => undefined,
    }
  }

  readonly #call: AdapterCallWrapper = (port, act) =>
    new VirtualTimePromise(
      (answer) => this.#kernelWork.push(answer),
      () => {
        if (this.failing.has(port)) throw new Error('EIO')
        return act()
      },
    )

  #written(change: () => StoredState): AsyncResult<void> {
    return new VirtualTimePromise(
      (answer) => this.#diskWork.push(answer),
      () => {
        if (this.disk === 'full') throw new Error('ENOSPC')
        this.stored = change()
      },
    )
  }

  #withLeases(changes: readonly LeaseChange[]): StoredState {
    this.leaseTable.apply(changes)
    return { ...this.stored, leases: this.leaseTable.stored() }
  }

  #applyValidation({ id, verdict }: { id: number; verdict: GossipVerdict }): void {
    const validated = this.#awaitingValidation.get(id)
    assert.ok(validated, 'a verdict on gossip that was judged before, or never came')
    this.#awaitingValidation.delete(id)
    if (verdict !== 'accept') return
    for (const peer of this.#cluster.peersOf(this)) {
      if (peer.node.id !== validated.from) peer.gossip(validated.entry, this.node.id)
    }
  }

  #arranged(events: readonly AgentEvent[]): AgentEvent[] {
    const { duplicate, shuffle } = this.disorder
    if (!duplicate && !shuffle) return [...events]
    const isWord = ({ type }: AgentEvent) => type === 'gossip-received' || type === 'sync-received'
    const word = events.filter(isWord)
    const rest = events.filter((event) => !isWord(event))
    const again = duplicate ? word.map((event) => this.#again(event)) : []
    const all = [...word, ...again]
    return [...rest, ...(shuffle ? this.#cluster.random.shuffled(all) : all)]
  }

  /** Duplicates an event. Duplicated gossip gets a new id, because it is validated separately. */
  #again(event: AgentEvent): AgentEvent {
    if (event.type !== 'gossip-received') return event
    this.#ids += 1
    this.#awaitingValidation.set(this.#ids, event)
    return { ...event, id: this.#ids }
  }

  #makeAgent(changed: Partial<TestHostOptions> = {}): Agent {
    const {
      timing,
      limits,
      snapshot: _,
      kernel: __,
      place: ___,
      isEarlier = false,
      ...core
    } = { ...this.#options, ...changed }
    const config: AgentConfig = {
      ...makeCoreConfig(this.node),
      ...core,
      timing: { ...defaultTiming, ...timing },
      limits: { ...defaultLimits, ...limits },
    }
    const random = this.#cluster.random.fork()
    const rng = () => random.next()
    this.#isEarlier = isEarlier
    if (!isEarlier) return new Agent(config, this.stored, rng, this.#cluster.now)
    const earlier = { ...config, seal: signerThatMimicsOlderAgent(config.seal) }
    return new Agent(earlier, toLegacyState(this.stored), rng, this.#cluster.now)
  }

  #makeKernel(): FakeKernel {
    const pools = this.#options.pools ?? [defaultPool]
    return new FakeKernel({
      scope: { table: 254, protocol: 83, interest: pools.map((pool) => pool.prefix) },
      addresses: [{ address: this.place, length: 16 }],
      later: (deliver) => this.#news.push(deliver),
    })
  }
}

export class TestCluster {
  readonly random: Random
  readonly #hosts: TestHost[] = []
  readonly #connections = new Set<string>()
  readonly #cut = new Set<string>()
  #numbers = 0
  now: Millis = 1_000

  constructor(seed = 1) {
    this.random = new Random(seed)
  }

  nextNumber(): number {
    this.#numbers += 1
    return this.#numbers
  }

  host(node: NodeFixture, options: TestHostOptions = {}): TestHost {
    const host = new TestHost(this, node, options)
    this.#hosts.push(host)
    return host
  }

  /** Starts a host and waits until it has settled. */
  running(node: NodeFixture, options: TestHostOptions = {}): TestHost {
    const host = this.host(node, options).start()
    this.settle()
    return host
  }

  connect(a: TestHost, b: TestHost): void {
    if (this.#connections.has(pairOf(a, b))) return
    this.#connections.add(pairOf(a, b))
    this.#cut.delete(pairOf(a, b))
    a.push({ type: 'peer-connected', peer: b.node.id, address: b.place.text })
    b.push({ type: 'peer-connected', peer: a.node.id, address: a.place.text })
  }

  cut(a: TestHost, b: TestHost): void {
    this.close(a, b)
    this.#cut.add(pairOf(a, b))
  }

  /** Closes the connection between two hosts. They can still dial each other. */
  close(a: TestHost, b: TestHost): void {
    if (!this.#connections.delete(pairOf(a, b))) return
    a.push({ type: 'peer-disconnected', peer: b.node.id })
    b.push({ type: 'peer-disconnected', peer: a.node.id })
  }

  connectAll(): void {
    for (const a of this.#hosts) for (const b of this.#hosts) if (a !== b) this.connect(a, b)
  }

  /**
   * Returns the outcome of `host` dialling `peer`. The dial times out if the test has cut the link between them. It is
   * refused if no agent runs at the peer's address.
   */
  answers(host: TestHost, peer: NodeId): PeerProbeResult['type'] {
    if (this.peersOf(host).some(({ node }) => node.id === peer)) return 'connected'
    const there = this.#hosts.find(
      ({ node, exitCode }) => node.id === peer && exitCode === undefined,
    )
    const { nextHop } = findNodeFixture(peer)
    const isTaken = this.#hosts.some(
      ({ node, exitCode }) => node.nextHop.text === nextHop.text && exitCode === undefined,
    )
    if (!there) return isTaken ? 'displaced' : 'refused'
    return this.#cut.has(pairOf(host, there)) ? 'silent' : 'unknown'
  }

  /**
   * Simulates `host` probing `addresses` for a twin, another host with the same node id, and returns the outcome. If
   * the probe reaches a twin, the twin learns of the duplicate id through a `self-met` event.
   */
  twinAt(host: TestHost, addresses: readonly string[]): PeerProbeResult['type'] {
    const isThere = ({ place }: TestHost) => addresses.some((at) => at.includes(`/${place.text}/`))
    const all = this.#hosts.filter((other) => other !== host && isThere(other))
    const there = all.find(({ exitCode }) => exitCode === undefined) ?? all[0]
    if (!there || this.#cut.has(pairOf(host, there))) return 'silent'
    if (there.exitCode !== undefined) return 'refused'
    if (there.node.id !== host.node.id) return 'displaced'
    there.push({ type: 'self-met', address: host.place })
    return 'connected'
  }

  reachedAt(from: TestHost, address: Address): TestHost | undefined {
    return this.#hosts.find(
      (host) =>
        host.exitCode === undefined &&
        host.kernel.has(address) &&
        !this.#cut.has(pairOf(from, host)),
    )
  }

  peersOf(host: TestHost): TestHost[] {
    return this.#hosts.filter(
      (other) => other.exitCode === undefined && this.#connections.has(pairOf(host, other)),
    )
  }

  /** Runs all hosts until they are idle, without advancing the clock. */
  settle(): void {
    for (let turns = 0; ; turns += 1) {
      assert.ok(turns < stepsMax, 'the agents do not come to rest')
      for (const host of this.#hosts) host.turn()
      if (this.#hosts.every((host) => host.isIdle || host.exitCode !== undefined)) return
    }
  }

  pass(ms: Millis): void {
    const until = this.now + ms
    this.settle()
    for (let turns = 0; ; turns += 1) {
      assert.ok(turns < stepsMax, 'the deadlines follow each other too fast')
      const running = this.#hosts.filter(({ exitCode }) => exitCode === undefined)
      const next = Math.min(...running.map(({ agent }) => agent.nextDeadline().at))
      this.now = Math.min(Math.max(next, this.now), until)
      this.settle()
      if (next > until) return
    }
  }
}

const pairOf = (a: TestHost, b: TestHost): string =>
  [a.number, b.number].sort((x, y) => x - y).join('-')
