/** One simulated host: its kernel, its disk, and its agent in virtual time. */

import { Agent } from '../../src/core/agent/agent.ts'
import type { AgentConfig } from '../../src/core/agent/components.ts'
import { type Address, isPrivate } from '../../src/core/ip/address.ts'
import { baseNftTables } from '../../src/core/kernel/tables/tables.ts'
import type { EntrySigner, SignedEntry } from '../../src/core/records/record.ts'
import { invariant } from '../../src/core/step/invariant.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { EncryptionConfig } from '../../src/core/vocabulary/config.ts'
import type { CommandResult, Effect, StoredState } from '../../src/core/vocabulary/effect.ts'
import type { AgentCommand, AgentEvent } from '../../src/core/vocabulary/event.ts'
import type { LogNote } from '../../src/core/vocabulary/note.ts'
import type { AsyncResult } from '../../src/ports/async-result.ts'
import type { Clock } from '../../src/ports/clock.ts'
import type { EffectRunnerDeps } from '../../src/runtime/effect-runner.ts'
import { EffectRunner } from '../../src/runtime/effect-runner.ts'
import { EventLoop } from '../../src/runtime/event-loop.ts'
import { createKeyring } from '../../src/wire/cluster-key.ts'
import type { KeyHistory } from '../../src/wire/key-history.ts'
import type { KeyPair } from '../../src/wire/signature.ts'
import type { SimulatedCertificateIssuer } from './certificate-issuer.ts'
import type { AdapterCallKind, AdapterCallWrapper } from './fake-kernel-adapters.ts'
import { createFakeKernelAdapters } from './fake-kernel-adapters.ts'
import { HostClock } from './host-clock.ts'
import type { FakeKernel } from './kernel.ts'
import type { NetworkLocation } from './location.ts'
import type { SimulatedNetwork } from './network.ts'
import { FakeProbeSender } from './probes.ts'
import type { Random } from './random.ts'
import type { FakeStore } from './store.ts'
import { summariseForTrace } from './summary.ts'
import type { SimulatedTransport } from './transport.ts'
import { VirtualTimePromise } from './virtual-promise.ts'
import { FakeWireguard } from './wireguard.ts'
import type { SimulatedWorld } from './world.ts'

/** Hooks through which a simulated host reports its activity to the checkers. */
export interface HostObserver {
  /**
   * Called when the host starts to write its own record or tombstone to disk. From then on, the checkers treat the
   * entry as possibly published.
   */
  onPersist(host: SimulatedHost, entry: SignedEntry): void
  onPublish(host: SimulatedHost, entry: SignedEntry): void
  /** Called with the effects that the agent produced for one event, in order. */
  onEffects(host: SimulatedHost, effects: readonly Effect[]): void
  /**
   * Called after the simulator has performed one of the agent's adapter calls, such as a route write or a firewall
   * update.
   */
  onAdapterCall(host: SimulatedHost, kind: AdapterCallKind): void
  /** Called with the result of each command. */
  onReply(host: SimulatedHost, id: number, result: CommandResult): void
  onNote(host: SimulatedHost, note: LogNote): void
}

export interface SimulatedHostOptions {
  readonly world: SimulatedWorld
  readonly network: SimulatedNetwork
  readonly kernel: FakeKernel
  readonly store: FakeStore
  readonly observer: HostObserver
  readonly hostAt: (address: Address) => SimulatedHost | undefined
  readonly allHosts: () => readonly SimulatedHost[]
  /** Issues the host's certificate. Undefined if the cluster key alone is enough to join. */
  readonly operator: SimulatedCertificateIssuer | undefined
  /** The agent's configuration, except for the values that are determined at each start. */
  readonly config: Omit<AgentConfig, 'wallOffsetMs' | 'hasSeeds'>
  /** The addresses of the host's uplink. */
  readonly uplinkAddresses: readonly Address[]
  readonly seeds: readonly string[]
  readonly keys: KeyPair
  /** Encodes and signs records and tombstones as a newer version of the agent would. */
  readonly newerVersionSigner: EntrySigner
  /** The offset of the host's wall clock from the true time. */
  readonly clockSkewMs: Millis
}

/** The contents of a host's settings directory. */
export type HostSettings = Pick<
  SimulatedHost,
  'encryption' | 'keyHistory' | 'configOverrides' | 'enforcedSettings'
>

export type AdapterFault = 'failing' | 'slow' | 'hung'

interface AgentProcess {
  readonly agent: Agent
  readonly transport: SimulatedTransport
  readonly loop: EventLoop
  readonly probes: FakeProbeSender
}

// The latency of disk syncs and kernel calls on a healthy host, in ms.
const diskSyncRangeMs: readonly [Millis, Millis] = [0.3, 4]
const kernelCallRangeMs: readonly [Millis, Millis] = [0.1, 1.5]
const latencyPerItemMs = 0.005
const slowCallDelayMs = 2_000
const timerDelayMsMin = 0.001
/** The most by which a host's clock runs fast or slow, as a fraction of the true rate. */
const clockDriftMax = 0.002
/** The wall clock at the start of the simulation. */
const epochMs = 1_800_000_000_000

export class SimulatedHost {
  readonly wireguard: FakeWireguard
  /** The WireGuard settings, which take effect at the next start. */
  encryption: EncryptionConfig | undefined
  /** The host's cluster key and its rotation history. Undefined if the host has no key. */
  keyHistory: KeyHistory | undefined
  /** Settings that override `config` at the next start. */
  configOverrides: Partial<AgentConfig> = {}
  /** The settings that the agent lists as in effect beside its settings file. Undefined if it cannot write there. */
  enforcedSettings: readonly string[] | undefined = []
  readonly kernel: FakeKernel
  readonly store: FakeStore
  readonly config: SimulatedHostOptions['config']
  readonly #options: SimulatedHostOptions
  readonly #world: SimulatedWorld
  readonly #random: Random
  readonly #replies = new Map<number, CommandResult>()
  #process: AgentProcess | undefined
  /**
   * How many agent processes have exited on this host. If this changes while a callback is pending, the process that
   * scheduled the callback is gone.
   */
  #exitedProcesses = 0
  #lastCommandId = 0
  #exitCode: number | undefined
  #isFrozen = false
  /** Callbacks that are postponed while the agent is frozen. */
  #postponedCallbacks: (() => void)[] = []
  #uplinkAddresses: readonly Address[]
  #privateAddress: Address | undefined
  #clockSkewMs: Millis
  #certificate: Uint8Array | undefined
  /** If true, the next start simulates a newer version of the agent. */
  isUpgraded = false
  /**
   * If set, the host's outgoing connections come from this address. Peers still dial the host at its usual addresses.
   */
  sourceAddress: Address | undefined
  probesSent = 0
  /** The wall clock's offset from the true time when the agent started. */
  agentSkewMs: Millis = 0
  readonly adapterFaults = new Map<AdapterCallKind, AdapterFault>()
  /** Crashes the agent before or after its n-th disk write, counted from its start. */
  crashAt: { readonly write: number; readonly moment: 'before' | 'after' } | undefined
  #diskWrites = 0

  constructor(options: SimulatedHostOptions) {
    this.kernel = options.kernel
    this.wireguard = new FakeWireguard(options.kernel)
    this.wireguard.deps = {
      now: () => options.world.now,
      reachableDevices: () =>
        options
          .allHosts()
          .flatMap((other) =>
            options.network.canDeliver(this.config.self, other.config.self) ? other.wireguard : [],
          ),
    }
    this.store = options.store
    this.config = options.config
    this.#options = options
    this.#world = options.world
    this.#random = options.world.random.fork()
    this.#uplinkAddresses = options.uplinkAddresses
    this.#clockSkewMs = options.clockSkewMs
    this.#certificate = options.operator?.certify(options.config.self, options.config.name)
  }

  get name(): string {
    return this.config.name
  }

  get settings(): HostSettings {
    const { encryption, keyHistory, configOverrides, enforcedSettings } = this
    return { encryption, keyHistory, configOverrides, enforcedSettings }
  }

  set settings(settings: HostSettings) {
    Object.assign(this, settings)
  }

  /** The multiaddrs at which the host can be dialled. */
  get addresses(): readonly string[] {
    const all = [this.location.publicAddress, ...this.#uplinkAddresses, this.#privateAddress]
    return all.flatMap((address) => (address ? toMultiaddr(address, this.config.port) : []))
  }

  /**
   * The host's local network and the NAT in front of it, if any. A change affects a running agent only after
   * `setUplinkAddresses`.
   */
  get location(): NetworkLocation {
    return this.wireguard.location
  }

  set location(location: NetworkLocation) {
    this.wireguard.location = location
  }

  /** The host's address on a second interface, if it has one. */
  get privateAddress(): Address | undefined {
    return this.#privateAddress
  }

  set privateAddress(address: Address | undefined) {
    this.#privateAddress = address
    this.kernel.setSecondInterface(address)
    if (this.#process) this.#options.network.setAddresses(this.#process.transport, this.addresses)
  }

  get keys(): KeyPair {
    return this.#options.keys
  }

  /** The addresses of the host's uplink. */
  get uplinkAddresses(): readonly Address[] {
    return this.#uplinkAddresses
  }

  get isRunning(): boolean {
    return this.#process !== undefined
  }

  get agent(): Agent | undefined {
    return this.#process?.agent
  }

  /** The agent's exit code, if it exited by itself. */
  get exitCode(): number | undefined {
    return this.#exitCode
  }

  /** Starts an agent process with the state stored on the host's disk. */
  start(): void {
    invariant(!this.#process, 'a host runs one agent')
    const snapshot = this.#loadState()
    const transport = this.#options.network.attach({
      id: this.config.self,
      addresses: this.addresses,
      location: this.location,
      sourceAddress: () => this.#sourceMultiaddr,
      seeds: this.#options.seeds,
      hasMember: (node) => this.#process?.agent.transportView.isDialableMember(node) === true,
      memberAt: (address) => this.#process?.agent.transportView.memberAt(address),
      keyIds: () => this.#process?.agent.transportView.keyIds() ?? [],
      admitsKey: (peer, keyId) =>
        this.#process?.agent.transportView.admitsKey(peer, keyId) === true,
      certificate: () => this.#process?.agent.transportView.certificate() ?? new Uint8Array(),
      refusalReason: (peer, certificate) =>
        this.#process?.agent.transportView.refusalReason(peer, certificate),
      deliver: (event) => this.deliver(event),
    })
    const clock = new HostClock(this.#world.now, {
      start: this.#random.below(1_000_000),
      rate: 1 + this.#random.between(-clockDriftMax, clockDriftMax),
    })
    const agent = this.#createAgent(snapshot, clock)
    const components = { agent, transport, probes: this.#createProbeSender() }
    this.#process = { ...components, loop: this.#createEventLoop(components, clock) }
    this.agentSkewMs = this.#clockSkewMs
    this.#diskWrites = 0
    this.#exitCode = undefined
    this.#postponedCallbacks = []
    this.kernel.watch((event) => this.deliver(event))
    this.deliver({ type: 'started' })
  }

  /** Like kill -9: the kernel keeps its routes, and the disk keeps what was synced. */
  crash(): void {
    this.#trace('! crash')
    this.store.crash()
    this.#endProcess()
  }

  /** Like SIGTERM: the agent stores all that it knows, and ends. */
  stop(): void {
    this.#trace('! stop')
    const unsaved = this.agent?.unsavedState()
    this.store.crash()
    if (unsaved) this.store.save(unsaved)
    this.#endProcess()
  }

  /** Suspends the agent, like SIGSTOP. The kernel keeps working. */
  freeze(): void {
    this.#trace('! freeze')
    this.#isFrozen = true
    if (this.#process) this.#options.network.freeze(this.#process.transport)
  }

  /** Resumes a frozen agent and runs the postponed callbacks. */
  thaw(): void {
    this.#trace('! thaw')
    this.#isFrozen = false
    if (!this.#process) return
    this.#options.network.thaw(this.#process.transport)
    // Imitate the real transport, which sends `starved` when it notices that its timers fired late.
    this.deliver({ type: 'starved' })
    for (const callback of this.#postponedCallbacks.splice(0)) callback()
  }

  /** Sets the wall clock's offset from the true time. The agent sees the change only at its next start. */
  setClockSkew(skewMs: Millis): void {
    this.#trace(`! clock ${skewMs}`)
    this.#clockSkewMs = skewMs
  }

  /** Replaces the addresses of the uplink. */
  setUplinkAddresses(addresses: readonly Address[]): void {
    this.#trace(`! addresses ${addresses.map(({ text }) => text).join(' ')}`)
    this.#uplinkAddresses = addresses
    if (this.#process)
      this.#options.network.move(this.#process.transport, this.addresses, this.location)
    this.kernel.setUplinkAddresses(
      addresses.map((address) => ({ address, length: lanPrefixLengthFor(address) })),
    )
  }

  /** Connects to another host immediately, without waiting for the next scheduled dial. */
  connectNow(other: SimulatedHost): void {
    const from = this.#process?.transport
    const to = other.#process?.transport
    if (from?.isOnline && to?.isOnline) from.connect(to, other.addresses[0] ?? '')
  }

  /**
   * Gives the host a cluster membership certificate. Installs it now if the agent is running, and again whenever the
   * agent starts.
   */
  installCertificate(certificate: Uint8Array): void {
    this.#certificate = certificate
    if (this.#process) this.command({ type: 'install', credentials: [certificate] })
  }

  command(command: AgentCommand): number {
    this.#lastCommandId += 1
    this.deliver({ type: 'command', id: this.#lastCommandId, command })
    return this.#lastCommandId
  }

  replyTo(id: number): CommandResult | undefined {
    return this.#replies.get(id)
  }

  get replyToLastCommand(): CommandResult | undefined {
    return this.replyTo(this.#lastCommandId)
  }

  /** The source multiaddr of the host's outgoing connections. */
  get #sourceMultiaddr(): string {
    const global = this.#uplinkAddresses.find((one) => one.family === 6 && !isPrivate(one))
    const address = this.sourceAddress ?? global ?? this.#privateAddress ?? this.#uplinkAddresses[0]
    return address ? toMultiaddr(address, 1) : ''
  }

  /** Returns the stored state, with the evidence of the kernel and the settings directory, as the daemon does. */
  #loadState(): StoredState {
    const stored = this.store.load()
    const inEffect = [...(stored.own.inEffect ?? []), ...(this.enforcedSettings ?? [])]
    const tables = this.kernel.readSets([...baseNftTables, ...(this.config.featureTables ?? [])])
    return { ...stored, tables, own: { ...stored.own, ...(inEffect.length > 0 && { inEffect }) } }
  }

  #createAgent(snapshot: StoredState, clock: HostClock): Agent {
    const { seeds, operator } = this.#options
    const { now } = this.#world
    const config: AgentConfig = {
      ...this.config,
      ...this.configOverrides,
      ...(this.keyHistory && {
        keyring: createKeyring(this.keyHistory.key, this.keyHistory.changes),
      }),
      ...(this.encryption && { encryption: this.encryption }),
      ...(this.location.publicAddress && { publicAddresses: [this.location.publicAddress] }),
      ...(operator &&
        this.#certificate && { admission: operator.admissionConfig(this.#certificate) }),
      ...(this.isUpgraded
        ? { signEntry: this.#options.newerVersionSigner, software: 'starling/later' }
        : {}),
      wallOffsetMs: epochMs + now + this.#clockSkewMs - clock.toHostTime(now),
      hasSeeds: seeds.length > 0 || snapshot.known.length > 0,
    }
    const rng = this.#random.fork()
    return new Agent(config, snapshot, () => rng.next(), clock.toHostTime(now))
  }

  #endProcess(): void {
    const ended = this.#process
    if (!ended) return
    this.#process = undefined
    this.#exitedProcesses += 1
    ended.loop.close()
    this.kernel.unwatch()
    this.#options.network.detach(ended.transport)
  }

  deliver(event: AgentEvent): void {
    this.#process?.loop.push(event)
  }

  /** Builds the daemon's real event loop and effect runner on top of simulated adapters. */
  #createEventLoop(
    { agent, transport, probes }: Omit<AgentProcess, 'loop'>,
    hostClock: HostClock,
  ): EventLoop {
    const { observer } = this.#options
    const clock = this.#clockFor(hostClock)
    const runner = new EffectRunner({
      clock,
      ...createFakeKernelAdapters(
        this.kernel,
        this.#callAdapter,
        this.wireguard.createReconciler(this.#wireguardPublicKey),
      ),
      probes: {
        send: (sent) => {
          this.probesSent += sent.sizes.length
          if (this.adapterFaults.has('probes'))
            loop.push({ type: 'probes-blocked', probes: sent, error: 'EPERM' })
          else probes.send(sent)
        },
      },
      store: {
        persistOwnState: (own) => {
          if (own.entry) observer.onPersist(this, own.entry)
          this.enforcedSettings &&= own.inEffect ?? []
          return this.#writeToDisk(() => this.store.persistOwn(own))
        },
        persistKnownEntries: (known) => this.store.persistKnown(known),
        persistLists: (lists) => this.store.persistLists(lists),
      },
      leases: {
        commit: (changes) => this.#writeToDisk(() => this.store.persistLeases(changes)),
        replace: (changes) => this.#writeToDisk(() => this.store.persistLeases(changes)),
      },
      transport: this.#createTransportAdapter(transport),
      telemetry: { note: (note) => observer.onNote(this, note) },
      deliver: (event) => loop.push(event),
      reply: (id, result) => {
        this.#replies.set(id, result)
        observer.onReply(this, id, result)
      },
      stop: (exitCode) => {
        this.#exitCode = exitCode
        this.#endProcess()
      },
    })
    const loop: EventLoop = new EventLoop({
      machine: {
        step: (event, now) => {
          this.#trace(`< ${summariseForTrace(event)}`)
          const effects = agent.step(event, now)
          observer.onEffects(this, effects)
          return effects
        },
        nextDeadline: () => agent.nextDeadline(),
      },
      clock,
      defer: (callback) => this.#scheduleForProcess(0, callback),
      perform: (effects) => {
        for (const effect of effects) this.#trace(`> ${summariseForTrace(effect)}`)
        runner.perform(effects)
      },
      onError: (error) => {
        throw error
      },
    })
    return loop
  }

  /**
   * The public key of the simulated WireGuard device. A host that advertises a stolen public key lacks the private key,
   * so it gets an empty key here and its handshakes fail.
   */
  get #wireguardPublicKey(): string {
    const { advertised, isKeyProven } = this.encryption ?? {}
    return advertised && isKeyProven?.(advertised, this.config.self) ? advertised.publicKey : ''
  }

  #createProbeSender(): FakeProbeSender {
    const { network, hostAt, allHosts } = this.#options
    return new FakeProbeSender({
      kernel: this.kernel,
      random: this.#random,
      now: () => this.#world.now,
      afterLatency: (callback) => this.#scheduleForProcess(kernelCallRangeMs[1], callback),
      wireguardRecipient: (packet) => {
        const kernel = this.wireguard.routePacket(packet, 'send')
        const other = allHosts().find((each) => each.kernel === kernel)
        return other ? other.#process?.probes : undefined
      },
      senderAt: (address) => {
        const other = hostAt(address)
        return other && network.canDeliver(this.config.self, other.config.self)
          ? other.#process?.probes
          : undefined
      },
      deliver: (event) => this.deliver(event),
    })
  }

  /**
   * Schedules a callback for the current agent process. It is dropped if the process exits, and postponed while the
   * process is frozen.
   */
  #scheduleForProcess(delayMs: Millis, callback: () => void): void {
    const process = this.#exitedProcesses
    this.#world.after(delayMs, () => {
      if (this.#exitedProcesses !== process) return
      if (this.#isFrozen) this.#postponedCallbacks.push(callback)
      else callback()
    })
  }

  #clockFor(clock: HostClock): Clock {
    return {
      now: () => clock.toHostTime(this.#world.now),
      schedule: (at, callback) => {
        let isCancelled = false
        // Enforce a minimum delay. Rounding could otherwise make a timer fire just before its deadline, again and
        // again.
        const delayMs = Math.max(clock.toWorldTime(at) - this.#world.now, timerDelayMsMin)
        this.#scheduleForProcess(delayMs, () => {
          if (!isCancelled) callback()
        })
        return () => {
          isCancelled = true
        }
      },
    }
  }

  #createTransportAdapter(transport: SimulatedTransport): EffectRunnerDeps['transport'] {
    const { network, observer } = this.#options
    const call = (act: () => void, failed = (): void => undefined): void => {
      if (!this.adapterFaults.has('transport')) return act()
      this.#callAdapter('transport', act).then(() => undefined, failed)
    }
    return {
      publish: (entry) => {
        observer.onPublish(this, entry)
        call(() => network.publish(transport, entry))
      },
      setOnline: (isOnline) => network.setOnline(transport, isOnline),
      reportVerdict: (id, verdict) => {
        const gossip = transport.reportValidation(id, verdict)
        if (gossip) network.forward(transport, gossip)
      },
      send: (peer, message) => call(() => network.send(transport, peer, message)),
      setDigest: (stateDigest) => {
        transport.stateDigest = stateDigest
      },
      probe: (peer, addresses) =>
        call(
          () => network.probe(transport, peer, addresses),
          () => this.deliver({ type: 'peer-probed', peer, answer: { type: 'unknown' } }),
        ),
      dialBack: (peer, addresses) => network.dialBack(transport, peer, addresses),
      setWantedPeers: (peers) => transport.setWantedPeers(peers),
      // Discovery does nothing, because simulated hosts find each other only through seeds.
      setDiscoveredHosts: () => undefined,
      disconnect: (peer) => network.disconnect(transport, peer),
    }
  }

  /**
   * Runs an adapter call after a simulated delay, and applies any injected fault. The result is delivered without
   * further delay, so events stay in order.
   */
  readonly #callAdapter: AdapterCallWrapper = (port, act, items = 0) => {
    const fault = this.adapterFaults.get(port)
    const delayMs =
      this.#random.between(...kernelCallRangeMs) +
      items * latencyPerItemMs +
      (fault === 'slow' ? slowCallDelayMs : 0)
    const answer = (callback: () => void): void => {
      if (this.adapterFaults.get(port) === 'hung')
        this.#scheduleForProcess(slowCallDelayMs, () => answer(callback))
      else callback()
    }
    return new VirtualTimePromise(
      (callback) => this.#scheduleForProcess(delayMs, () => answer(callback)),
      () => {
        // Half of the failing firewall calls still take effect, like an external program that times out after doing its
        // work.
        if (fault === 'failing' && !(port === 'firewall' && this.#random.chance(0.5)))
          throw new Error('EIO')
        const value = act()
        this.#options.observer.onAdapterCall(this, port)
        if (fault === 'failing') throw new Error('timed out')
        return value
      },
    )
  }

  /** Performs a disk write, and crashes the agent before or after it if `crashAt` says so. */
  #writeToDisk(persist: () => AsyncResult<void>): AsyncResult<void> {
    this.#diskWrites += 1
    const shouldCrash = this.#diskWrites === this.crashAt?.write
    if (!shouldCrash) return persist()
    const crash = () => this.#scheduleForProcess(0, () => this.crash())
    if (this.crashAt?.moment === 'before') return new VirtualTimePromise(crash, () => undefined)
    const written = persist()
    return new VirtualTimePromise(
      () => written.then(crash, crash),
      () => undefined,
    )
  }

  #trace(what: string): void {
    this.#world.trace.add(`${this.#world.now} ${this.name} ${what}`)
  }
}

export const lanPrefixLengthFor = ({ family }: Address): number => (family === 4 ? 16 : 64)

export const toMultiaddr = (address: Address, port: number): string =>
  `/ip${address.family}/${address.text}/tcp/${port}`

/** Returns the duration of a write to the simulated disk. */
export const randomDiskWriteDelayMs = (random: Random): Millis => random.between(...diskSyncRangeMs)
