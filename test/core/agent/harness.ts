/** A test cluster of real agent cores. Each has a fake kernel, and all share one clock that only the test advances. */

import assert from 'node:assert/strict'
import type {
  AdapterCallKind,
  AdapterCallWrapper,
} from '../../../simulations/sim/fake-kernel-adapters.ts'
import { createFakeKernelAdapters } from '../../../simulations/sim/fake-kernel-adapters.ts'
import { FakeKernel } from '../../../simulations/sim/kernel.ts'
import { LeaseTable } from '../../../simulations/sim/lease-table.ts'
import { FakeProbeSender } from '../../../simulations/sim/probes.ts'
import { Random } from '../../../simulations/sim/random.ts'
import { replaceContainerListsOfNode } from '../../../simulations/sim/store.ts'
import { VirtualTimePromise } from '../../../simulations/sim/virtual-promise.ts'
import type { LeaseChange } from '../../../src/core/addresses/lease.ts'
import { Agent } from '../../../src/core/agent/agent.ts'
import type { AgentConfig } from '../../../src/core/agent/components.ts'
import type { Address } from '../../../src/core/ip/address.ts'
import type {
  DesiredResources,
  ResourceName,
  ResourceReconcileResult,
} from '../../../src/core/kernel/resources.ts'
import {
  dockerReservationMetric,
  type KernelChange,
  type RouteChange,
} from '../../../src/core/kernel/route.ts'
import type { NftTableDefinition as NftTable } from '../../../src/core/kernel/tables/table.ts'
import type { PeerProbeResult } from '../../../src/core/liveness/ring-failure-detector.ts'
import type { NodeId, SignedEntry } from '../../../src/core/records/record.ts'
import type { Millis } from '../../../src/core/step/rng.ts'
import type { CoreLimits, CoreTiming } from '../../../src/core/vocabulary/config.ts'
import { defaultLimits, defaultTiming } from '../../../src/core/vocabulary/config.ts'
import type {
  CommandResult,
  Effect,
  FeatureEffect,
  GossipVerdict,
  StoredState,
} from '../../../src/core/vocabulary/effect.ts'
import type { AgentCommand, AgentEvent } from '../../../src/core/vocabulary/event.ts'
import type { LogNote, Problem } from '../../../src/core/vocabulary/note.ts'
import type { AsyncResult } from '../../../src/ports/async-result.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import type { EffectRunnerDeps } from '../../../src/runtime/effect-runner.ts'
import { EffectRunner } from '../../../src/runtime/effect-runner.ts'
import { EventLoop } from '../../../src/runtime/event-loop.ts'
import { decodeSyncMessage, encodeSyncMessage } from '../../../src/wire/codec.ts'
import {
  defaultPool,
  findNodeFixture,
  makeCoreConfig,
  type NodeFixture,
  testNode,
} from '../fixtures.ts'
import { AgentInvariantChecker } from './agent-invariant-checker.ts'

/** The limit on steps without time passing. No test needs this many, so reaching it indicates an endless loop. */
const stepsMax = 20_000

const emptyStoredState: StoredState = {
  own: { entry: undefined, incarnation: 0, announced: [], gateways: [] },
  known: [],
  leases: { leases: [], resting: [] },
}

export interface TestHostOptions
  extends Partial<Omit<AgentConfig, 'self' | 'signEntry' | 'timing' | 'limits'>> {
  readonly timing?: Partial<CoreTiming>
  readonly limits?: Partial<CoreLimits>
  readonly snapshot?: StoredState
  readonly kernel?: FakeKernel
  /** The address at which other hosts reach this host. Defaults to the node fixture's `nextHop`. */
  readonly address?: Address
}

/** Perturbs how simultaneous events reach an agent. By default they arrive one by one, in order. */
export interface DeliveryFaults {
  /** If true, simultaneous events are delivered as one batch. */
  readonly batch?: boolean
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
  #invariantChecker: AgentInvariantChecker
  #inbox: AgentEvent[] = []
  #loop: EventLoop
  /** Callbacks that the event loop has deferred with `defer`. */
  #deferredCallbacks: (() => void)[] = []
  #timer: { readonly at: Millis; readonly callback: () => void } | undefined
  #pendingKernelCalls: (() => void)[] = []
  #pendingDiskWrites: (() => void)[] = []
  /** Notifications that the kernel has not delivered yet. */
  #pendingNotifications: (() => void)[] = []
  #lastEventId = 0
  stored: StoredState
  readonly leaseTable = new LeaseTable()
  /** Every effect that the agent has emitted, in order. */
  readonly effects: Effect[] = []
  readonly steps: RecordedStep[] = []
  readonly replies = new Map<number, CommandResult>()
  exitCode: number | undefined
  /** While true, kernel calls stay pending. */
  isKernelStalled = false
  /** The disk's condition: `full` fails every write, and `hung` blocks every write. */
  diskState: 'well' | 'full' | 'hung' = 'well'
  /**
   * Overrides the result that the fake firewall reports when it applies a resource, such as an nftables table. Keyed by
   * resource name.
   */
  firewallResults: Record<string, ResourceReconcileResult> = {}
  readonly failingAdapters = new Set<AdapterCallKind>()
  deliveryFaults: DeliveryFaults = {}
  probes: FakeProbeSender | undefined
  /** A filter that drops every event for which it returns true. */
  shouldDropEvent: (event: AgentEvent) => boolean = () => false

  constructor(cluster: TestCluster, node: NodeFixture, options: TestHostOptions) {
    this.number = cluster.nextHostNumber()
    this.#cluster = cluster
    this.#options = options
    this.node = node
    this.stored = options.snapshot ?? emptyStoredState
    this.#invariantChecker = new AgentInvariantChecker(this.node.id, this.stored.own)
    this.kernel = options.kernel ?? this.#makeKernel()
    this.#agent = this.#makeAgent()
    this.#loop = this.#makeLoop()
  }

  get agent(): Agent {
    return this.#agent
  }

  /** The address at which other hosts reach this host. */
  get address(): Address {
    return this.#options.address ?? this.node.nextHop
  }

  /** Kills the agent without a graceful shutdown. It stays down until `restart`. */
  kill(): void {
    for (const peer of [...this.#cluster.peersOf(this)]) this.#cluster.disconnect(this, peer)
    this.exitCode = 1
  }

  problems(code: Problem['code']): Problem[] {
    return this.#agent.view().problems.filter((problem) => problem.code === code)
  }

  get isIdle(): boolean {
    const hasRunnableCalls =
      (this.#pendingKernelCalls.length > 0 && !this.isKernelStalled) ||
      (this.#pendingDiskWrites.length > 0 && this.diskState !== 'hung')
    return (
      this.#inbox.length + this.#pendingNotifications.length + this.#deferredCallbacks.length ===
        0 && !hasRunnableCalls
    )
  }

  start(): this {
    this.kernel.watch((event) => this.push(event))
    return this.push({ type: 'started' })
  }

  /** Kills the agent, like `kill -9`, and starts it again from its stored state. The kernel keeps its routes. */
  restart(overrides: Partial<TestHostOptions> = {}): this {
    for (const peer of [...this.#cluster.peersOf(this)]) this.#cluster.disconnect(this, peer)
    this.#inbox = []
    this.#pendingNotifications = []
    this.#pendingKernelCalls = []
    this.#pendingDiskWrites = []
    this.#deferredCallbacks = []
    this.#timer = undefined
    this.exitCode = undefined
    this.#invariantChecker = new AgentInvariantChecker(this.node.id, this.stored.own)
    this.#agent = this.#makeAgent(overrides)
    this.#loop.close()
    this.#loop = this.#makeLoop()
    return this.start()
  }

  push(event: AgentEvent): this {
    if (!this.shouldDropEvent(event)) this.#inbox.push(event)
    return this
  }

  /** Delivers signed node records or tombstones to the agent, as gossip from another node. */
  receive(...entries: readonly SignedEntry[]): this {
    for (const entry of entries) this.receiveGossip(entry, testNode(999).id)
    return this
  }

  receiveGossip(entry: SignedEntry, from: NodeId): void {
    this.#lastEventId += 1
    this.#awaitingValidation.set(this.#lastEventId, { entry, from })
    this.push({ type: 'gossip-received', id: this.#lastEventId, from, entry })
  }

  pushKernelChanges(...changes: readonly KernelChange[]): this {
    return this.push({ type: 'kernel-changed', changes })
  }

  /** Sends a command. Returns the id under which its result will appear in `replies`. */
  command(command: AgentCommand): number {
    this.#lastEventId += 1
    this.push({ type: 'command', id: this.#lastEventId, command })
    return this.#lastEventId
  }

  /** Processes this host's pending events. Any new events that they cause are left for the next call. */
  processPendingEvents(): void {
    if (this.exitCode !== undefined) {
      this.#inbox = []
      return
    }
    for (const deliver of this.#pendingNotifications.splice(0)) deliver()
    const events = this.#applyDeliveryFaults(this.#inbox)
    this.#inbox = []
    for (const batch of this.deliveryFaults.batch ? [events] : events.map((event) => [event])) {
      for (const event of batch) this.#loop.push(event)
      this.#runDeferredCallbacks()
    }
    if (this.#timer && this.#timer.at <= this.#cluster.now) {
      const { callback } = this.#timer
      this.#timer = undefined
      callback()
      this.#runDeferredCallbacks()
    }
    const kernelCalls = this.isKernelStalled ? [] : this.#pendingKernelCalls.splice(0)
    const diskWrites = this.diskState === 'hung' ? [] : this.#pendingDiskWrites.splice(0)
    for (const answer of [...diskWrites, ...kernelCalls]) answer()
  }

  #runDeferredCallbacks(): void {
    for (const callback of this.#deferredCallbacks.splice(0)) callback()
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

  effectsOfType<T extends Effect['type']>(type: T): Extract<Effect, { type: T }>[] {
    return this.effects.filter((effect) => effect.type === type) as Extract<Effect, { type: T }>[]
  }

  /** Returns each state that the agent has requested for a host resource, such as an nftables table, oldest first. */
  desiredStates<Name extends ResourceName>(name: Name): DesiredResources[Name][]
  desiredStates<State>(table: NftTable<State>): (State | undefined)[]
  desiredStates(requested: string | NftTable): unknown[] {
    const name = typeof requested === 'string' ? requested : requested.name
    return this.effectsOfType('reconcile').flatMap(({ resource, desired }) =>
      resource === name ? [desired] : [],
    )
  }

  get routeChanges(): RouteChange[] {
    return this.effectsOfType('apply-routes').flatMap(({ changes }) => changes)
  }

  /** The subnets that have a second route, which only Docker looks at. */
  get subnetsShownToDocker(): string[] {
    return this.kernel.routes
      .filter(({ metric }) => metric === dockerReservationMetric)
      .map(({ prefix }) => prefix.text)
      .sort()
  }

  /** The agent's other routes in the fake kernel, as `ip route` would print them. */
  get routes(): string[] {
    return this.kernel.routes
      .filter(({ owned, metric }) => owned && metric !== dockerReservationMetric)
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
    const effects = this.#agent.step(event, now)
    this.#invariantChecker.checkStep(event, effects)
    this.steps.push({ at: now, event, effects })
    this.effects.push(...effects)
    return effects
  }

  /**
   * Builds the daemon's real event loop and effect runner on top of fake adapters. Calls to the adapters complete when
   * `processPendingEvents()` runs.
   */
  #makeLoop(): EventLoop {
    const clock: Clock = {
      now: () => this.#cluster.now,
      schedule: (at, callback) => {
        const timer = { at, callback }
        this.#timer = timer
        return () => {
          if (this.#timer === timer) this.#timer = undefined
        }
      },
    }
    this.probes = new FakeProbeSender({
      kernel: this.kernel,
      random: this.#cluster.random,
      now: clock.now,
      afterLatency: (callback) => this.#pendingNotifications.push(callback),
      wireguardRecipient: () => undefined,
      senderAt: (address) => this.#cluster.reachableHostAt(this, address)?.probes,
      deliver: (event) => this.push(event),
    })
    const runner = new EffectRunner({
      clock,
      ...createFakeKernelAdapters(this.kernel, this.#queueAdapterCall),
      probes: {
        send: (sent) => {
          if (this.failingAdapters.has('probes'))
            this.push({ type: 'probes-blocked', probes: sent, error: 'EPERM' })
          else this.probes?.send(sent)
        },
      },
      store: {
        persistOwnState: (own) => this.#queueDiskWrite(() => ({ ...this.stored, own })),
        persistKnownEntries: (known) => this.#queueDiskWrite(() => ({ ...this.stored, known })),
        persistLists: (lists) =>
          this.#queueDiskWrite(() => ({
            ...this.stored,
            lists: replaceContainerListsOfNode(this.stored.lists ?? [], lists),
          })),
      },
      leases: {
        commit: (changes) => this.#queueDiskWrite(() => this.#applyLeaseChanges(changes)),
        replace: (changes) => this.#queueDiskWrite(() => this.#applyLeaseChanges(changes)),
      },
      firewall: {
        reconcile: (request) =>
          this.#queueAdapterCall(
            'firewall',
            () => this.firewallResults[request.resource] ?? this.kernel.configureFirewall(request),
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
      defer: (callback) => this.#deferredCallbacks.push(callback),
      perform: runner.perform,
      onError: (error) => {
        throw error
      },
    })
  }

  #transportPort(): EffectRunnerDeps['transport'] {
    return {
      setOnline: (isOnline) => {
        if (!isOnline)
          for (const peer of this.#cluster.peersOf(this)) this.#cluster.disconnect(this, peer)
      },
      publish: (entry) => {
        for (const peer of this.#cluster.peersOf(this)) peer.receiveGossip(entry, this.node.id)
      },
      reportVerdict: (id, verdict) => this.#applyValidation({ id, verdict }),
      send: (to, message) => {
        const decoded = decodeSyncMessage(encodeSyncMessage(message))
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
          ? this.#cluster.probeForTwin(this, addresses)
          : this.#cluster.dialOutcome(this, peer)
        this.push({ type: 'peer-probed', peer, answer: { type } })
      },
      setDigest: () => undefined,
      setWantedPeers: () => undefined,
      setDiscoveredHosts: () => undefined,
      disconnect: () => undefined,
    }
  }

  readonly #queueAdapterCall: AdapterCallWrapper = (port, act) =>
    new VirtualTimePromise(
      (answer) => this.#pendingKernelCalls.push(answer),
      () => {
        if (this.failingAdapters.has(port)) throw new Error('EIO')
        return act()
      },
    )

  #queueDiskWrite(change: () => StoredState): AsyncResult<void> {
    return new VirtualTimePromise(
      (answer) => this.#pendingDiskWrites.push(answer),
      () => {
        if (this.diskState === 'full') throw new Error('ENOSPC')
        this.stored = change()
      },
    )
  }

  #applyLeaseChanges(changes: readonly LeaseChange[]): StoredState {
    this.leaseTable.apply(changes)
    return { ...this.stored, leases: this.leaseTable.snapshot() }
  }

  #applyValidation({ id, verdict }: { id: number; verdict: GossipVerdict }): void {
    const validated = this.#awaitingValidation.get(id)
    assert.ok(validated, 'a verdict on gossip that was judged before, or never came')
    this.#awaitingValidation.delete(id)
    if (verdict !== 'accept') return
    for (const peer of this.#cluster.peersOf(this)) {
      if (peer.node.id !== validated.from) peer.receiveGossip(validated.entry, this.node.id)
    }
  }

  #applyDeliveryFaults(events: readonly AgentEvent[]): AgentEvent[] {
    const { duplicate, shuffle } = this.deliveryFaults
    if (!duplicate && !shuffle) return [...events]
    const isPeerMessage = ({ type }: AgentEvent) =>
      type === 'gossip-received' || type === 'sync-received'
    const messages = events.filter(isPeerMessage)
    const rest = events.filter((event) => !isPeerMessage(event))
    const duplicates = duplicate ? messages.map((event) => this.#duplicateEvent(event)) : []
    const all = [...messages, ...duplicates]
    return [...rest, ...(shuffle ? this.#cluster.random.shuffled(all) : all)]
  }

  /** Duplicates an event. Duplicated gossip gets a new id, because it is validated separately. */
  #duplicateEvent(event: AgentEvent): AgentEvent {
    if (event.type !== 'gossip-received') return event
    this.#lastEventId += 1
    this.#awaitingValidation.set(this.#lastEventId, event)
    return { ...event, id: this.#lastEventId }
  }

  #makeAgent(changed: Partial<TestHostOptions> = {}): Agent {
    const {
      timing,
      limits,
      snapshot: _,
      kernel: __,
      address: ___,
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
    const tables = this.kernel.readSets(config.featureTables ?? [])
    return new Agent(config, { ...this.stored, tables }, rng, this.#cluster.now)
  }

  #makeKernel(): FakeKernel {
    const pools = this.#options.pools ?? [defaultPool]
    return new FakeKernel({
      scope: { table: 254, protocol: 83, interest: pools.map((pool) => pool.prefix) },
      addresses: [{ address: this.address, length: 16 }],
      scheduleDelivery: (deliver) => this.#pendingNotifications.push(deliver),
    })
  }
}

export class TestCluster {
  readonly random: Random
  readonly #hosts: TestHost[] = []
  readonly #connections = new Set<string>()
  readonly #cutLinks = new Set<string>()
  #lastHostNumber = 0
  now: Millis = 1_000

  constructor(seed = 1) {
    this.random = new Random(seed)
  }

  nextHostNumber(): number {
    this.#lastHostNumber += 1
    return this.#lastHostNumber
  }

  addHost(node: NodeFixture, options: TestHostOptions = {}): TestHost {
    const host = new TestHost(this, node, options)
    this.#hosts.push(host)
    return host
  }

  /** Starts a host and waits until it has settled. */
  startHost(node: NodeFixture, options: TestHostOptions = {}): TestHost {
    const host = this.addHost(node, options).start()
    this.settle()
    return host
  }

  connect(a: TestHost, b: TestHost): void {
    if (this.#connections.has(pairKey(a, b))) return
    this.#connections.add(pairKey(a, b))
    this.#cutLinks.delete(pairKey(a, b))
    a.push({ type: 'peer-connected', peer: b.node.id, address: b.address.text })
    b.push({ type: 'peer-connected', peer: a.node.id, address: a.address.text })
  }

  cutLink(a: TestHost, b: TestHost): void {
    this.disconnect(a, b)
    this.#cutLinks.add(pairKey(a, b))
  }

  /** Closes the connection between two hosts. They can still dial each other. */
  disconnect(a: TestHost, b: TestHost): void {
    if (!this.#connections.delete(pairKey(a, b))) return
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
  dialOutcome(host: TestHost, peer: NodeId): PeerProbeResult['type'] {
    if (this.peersOf(host).some(({ node }) => node.id === peer)) return 'connected'
    const target = this.#hosts.find(
      ({ node, exitCode }) => node.id === peer && exitCode === undefined,
    )
    const { nextHop } = findNodeFixture(peer)
    const isTaken = this.#hosts.some(
      ({ node, exitCode }) => node.nextHop.text === nextHop.text && exitCode === undefined,
    )
    if (!target) return isTaken ? 'displaced' : 'refused'
    return this.#cutLinks.has(pairKey(host, target)) ? 'silent' : 'unknown'
  }

  /**
   * Simulates `host` probing `addresses` for a twin, another host with the same node id, and returns the outcome. If
   * the probe reaches a twin, the twin learns of the duplicate id through a `self-met` event.
   */
  probeForTwin(host: TestHost, addresses: readonly string[]): PeerProbeResult['type'] {
    const isThere = ({ address }: TestHost) =>
      addresses.some((at) => at.includes(`/${address.text}/`))
    const all = this.#hosts.filter((other) => other !== host && isThere(other))
    const target = all.find(({ exitCode }) => exitCode === undefined) ?? all[0]
    if (!target || this.#cutLinks.has(pairKey(host, target))) return 'silent'
    if (target.exitCode !== undefined) return 'refused'
    if (target.node.id !== host.node.id) return 'displaced'
    target.push({ type: 'self-met', address: host.address })
    return 'connected'
  }

  reachableHostAt(from: TestHost, address: Address): TestHost | undefined {
    return this.#hosts.find(
      (host) =>
        host.exitCode === undefined &&
        host.kernel.hasAddress(address) &&
        !this.#cutLinks.has(pairKey(from, host)),
    )
  }

  peersOf(host: TestHost): TestHost[] {
    return this.#hosts.filter(
      (other) => other.exitCode === undefined && this.#connections.has(pairKey(host, other)),
    )
  }

  /** Runs all hosts until they are idle, without advancing the clock. */
  settle(): void {
    for (let turns = 0; ; turns += 1) {
      assert.ok(turns < stepsMax, 'the agents do not come to rest')
      for (const host of this.#hosts) host.processPendingEvents()
      if (this.#hosts.every((host) => host.isIdle || host.exitCode !== undefined)) return
    }
  }

  advance(ms: Millis): void {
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

const pairKey = (a: TestHost, b: TestHost): string =>
  [a.number, b.number].sort((x, y) => x - y).join('-')
