/** One simulated host: its kernel, its disk, and its agent in virtual time. */

import { Agent } from '../../src/core/agent.ts'
import type { EncryptionConfig } from '../../src/core/config.ts'
import type { CommandResult, Effect, StoredState } from '../../src/core/effect.ts'
import type { Command, Event } from '../../src/core/event.ts'
import { type Address, isPrivate } from '../../src/core/ip/address.ts'
import type { Note } from '../../src/core/note.ts'
import type { AgentConfig } from '../../src/core/parts.ts'
import type { Entry, Seal } from '../../src/core/records/record.ts'
import { invariant } from '../../src/core/step/invariant.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { Answer } from '../../src/ports/answer.ts'
import type { Clock } from '../../src/ports/clock.ts'
import type { RunnerOptions } from '../../src/runtime/effect-runner.ts'
import { EffectRunner } from '../../src/runtime/effect-runner.ts'
import { EventLoop } from '../../src/runtime/event-loop.ts'
import { keyringOf } from '../../src/wire/cluster-key.ts'
import type { KeyHistory } from '../../src/wire/key-history.ts'
import type { KeyPair } from '../../src/wire/signature.ts'
import { earlierSealer, earlierState, earlierStep } from './earlier-version.ts'
import { HostClock } from './host-clock.ts'
import type { PortCall, PortName } from './host-ports.ts'
import { hostPorts } from './host-ports.ts'
import type { FakeKernel } from './kernel.ts'
import { Later } from './later.ts'
import type { Location } from './location.ts'
import type { Network } from './network.ts'
import type { Operator } from './operator.ts'
import { FakeProbes } from './probes.ts'
import type { Random } from './random.ts'
import type { Station } from './station.ts'
import type { FakeStore } from './store.ts'
import { summary } from './summary.ts'
import { FakeWireguard } from './wireguard.ts'
import type { World } from './world.ts'

/** Called by a host for the checkers. */
export interface Watcher {
  /** The entry is about to be stored. From now on others may receive it. */
  wrote(host: Host, entry: Entry): void
  published(host: Host, entry: Entry): void
  /** Called with the effects of one event, in order. */
  decided(host: Host, effects: readonly Effect[]): void
  /** Called when a port has acted on the kernel. */
  called(host: Host, port: PortName): void
  /** Called when a command was answered. */
  replied(host: Host, id: number, result: CommandResult): void
  noted(host: Host, note: Note): void
}

export interface HostOptions {
  readonly world: World
  readonly network: Network
  readonly kernel: FakeKernel
  readonly store: FakeStore
  readonly watcher: Watcher
  readonly hostAt: (address: Address) => Host | undefined
  readonly allHosts: () => readonly Host[]
  /** Absent if everybody with the cluster's key may join. */
  readonly operator: Operator | undefined
  /** Without the values that each process determines at its start. */
  readonly config: Omit<AgentConfig, 'wallOffsetMs' | 'seeded'>
  /** Addresses of its uplink. */
  readonly place: readonly Address[]
  readonly seeds: readonly string[]
  readonly keys: KeyPair
  /** Signs like an agent of a later version. */
  readonly laterSeal: Seal
  /** The error of the host's wall clock. */
  readonly clockSkewMs: Millis
}

export type PortFault = 'failing' | 'slow' | 'hung'

interface Process {
  readonly agent: Agent
  readonly station: Station
  readonly loop: EventLoop
  readonly probes: FakeProbes
}

// How long calls take on a healthy host, in ms.
const syncMs: readonly [Millis, Millis] = [0.3, 4]
const callMs: readonly [Millis, Millis] = [0.1, 1.5]
const routeMs = 0.005
const slowMs = 2_000
const alarmMsMin = 0.001
/** The maximum relative error of clocks. */
const driftMax = 0.002
/** The wall clock at the start of the simulation. */
const epochMs = 1_800_000_000_000

export class Host {
  readonly wireguard: FakeWireguard
  /** For the next start. */
  encryption: EncryptionConfig | undefined
  /** Undefined without a cluster key. */
  keyFiles: KeyHistory | undefined
  /** Settings that replace those of `config`. */
  nextStart: Partial<AgentConfig> = {}
  readonly kernel: FakeKernel
  readonly store: FakeStore
  readonly config: HostOptions['config']
  readonly #options: HostOptions
  readonly #world: World
  readonly #random: Random
  readonly #replies = new Map<number, CommandResult>()
  #process: Process | undefined
  /** The number of ended processes. Pending callbacks of an ended process are ignored. */
  #ended = 0
  #commandIds = 0
  #exitCode: number | undefined
  #isFrozen = false
  /** Callbacks that wait until the agent runs again. */
  #held: (() => void)[] = []
  #place: readonly Address[]
  #privateAddress: Address | undefined
  #clockSkewMs: Millis
  #certificate: Uint8Array | undefined
  /** The next start uses a later version of the agent. */
  isUpgraded = false
  /** The next start uses an agent that knows no pages. */
  isDowngraded = false
  /** An address that its connections come from, although nobody dials it there. */
  sourceAddress: Address | undefined
  probesSent = 0
  /** The error of the wall clock when the agent started. */
  agentSkewMs: Millis = 0
  readonly portFaults = new Map<PortName, PortFault>()
  /** Ends the next process before or after its n-th write. */
  crashAt: { readonly write: number; readonly moment: 'before' | 'after' } | undefined
  #writes = 0

  constructor(options: HostOptions) {
    this.kernel = options.kernel
    this.wireguard = new FakeWireguard(options.kernel)
    this.wireguard.around = {
      now: () => options.world.now,
      reached: () =>
        options
          .allHosts()
          .flatMap((other) =>
            options.network.carries(this.config.self, other.config.self) ? other.wireguard : [],
          ),
    }
    this.store = options.store
    this.config = options.config
    this.#options = options
    this.#world = options.world
    this.#random = options.world.random.fork()
    this.#place = options.place
    this.#clockSkewMs = options.clockSkewMs
    this.#certificate = options.operator?.certify(options.config.self, options.config.name)
  }

  get name(): string {
    return this.config.name
  }

  /** Multiaddrs for dialling it. */
  get addresses(): readonly string[] {
    const all = [this.location.publicAddress, ...this.#place, this.#privateAddress]
    return all.flatMap((address) => (address ? dialable(address, this.config.port) : []))
  }

  /** A running agent notices a change only with `readdress`. */
  get location(): Location {
    return this.wireguard.location
  }

  set location(location: Location) {
    this.wireguard.location = location
  }

  /** Its address on a second interface. */
  get privateAddress(): Address | undefined {
    return this.#privateAddress
  }

  set privateAddress(address: Address | undefined) {
    this.#privateAddress = address
    this.kernel.setSecondInterface(address)
    if (this.#process) this.#options.network.extend(this.#process.station, this.addresses)
  }

  get keys(): KeyPair {
    return this.#options.keys
  }

  /** Addresses of its uplink. */
  get place(): readonly Address[] {
    return this.#place
  }

  get isRunning(): boolean {
    return this.#process !== undefined
  }

  get agent(): Agent | undefined {
    return this.#process?.agent
  }

  /** The exit code of the last process that ended by itself. */
  get exitCode(): number | undefined {
    return this.#exitCode
  }

  /** Starts a process with the state on the disk. */
  start(): void {
    invariant(!this.#process, 'a host runs one agent')
    const snapshot = this.isDowngraded ? earlierState(this.store.load()) : this.store.load()
    const station = this.#options.network.attach({
      id: this.config.self,
      addresses: this.addresses,
      location: this.location,
      source: () => this.#source,
      seeds: this.#options.seeds,
      hasMember: (node) => this.#process?.agent.forTransport.hasMember(node) === true,
      memberAt: (address) => this.#process?.agent.forTransport.memberAt(address),
      keyIds: () => this.#process?.agent.forTransport.keyIds() ?? [],
      admitsKey: (peer, keyId) => this.#process?.agent.forTransport.admitsKey(peer, keyId) === true,
      certificate: () => this.#process?.agent.forTransport.certificate() ?? new Uint8Array(),
      refusal: (peer, certificate) =>
        this.#process?.agent.forTransport.refusal(peer, certificate) ?? '',
      deliver: (event) => this.#deliver(event),
    })
    const clock = new HostClock(this.#world.now, {
      start: this.#random.below(1_000_000),
      rate: 1 + this.#random.between(-driftMax, driftMax),
    })
    const agent = this.#agentFrom(snapshot, clock)
    const parts = { agent, station, probes: this.#makeProbes() }
    this.#process = { ...parts, loop: this.#loopOf(parts, clock) }
    this.agentSkewMs = this.#clockSkewMs
    this.#writes = 0
    this.#exitCode = undefined
    this.#held = []
    this.kernel.watch((event) => this.#deliver(event))
    this.#deliver({ type: 'started' })
  }

  /** Like kill -9: the kernel keeps its routes, and the disk keeps what was synced. */
  crash(): void {
    this.#trace('! crash')
    this.store.crash()
    this.#end()
  }

  /** Stops the agent but not the kernel. */
  freeze(): void {
    this.#trace('! freeze')
    this.#isFrozen = true
    if (this.#process) this.#options.network.freeze(this.#process.station)
  }

  /** Delivers everything that was held back. */
  thaw(): void {
    this.#trace('! thaw')
    this.#isFrozen = false
    if (!this.#process) return
    this.#options.network.thaw(this.#process.station)
    // The real transport notices that its timers are late.
    this.#deliver({ type: 'starved' })
    for (const callback of this.#held.splice(0)) callback()
  }

  /** Running processes do not notice a change of the wall clock. */
  setClock(skewMs: Millis): void {
    this.#trace(`! clock ${skewMs}`)
    this.#clockSkewMs = skewMs
  }

  /** Replaces the addresses of the uplink. */
  readdress(place: readonly Address[]): void {
    this.#trace(`! addresses ${place.map(({ text }) => text).join(' ')}`)
    this.#place = place
    if (this.#process)
      this.#options.network.move(this.#process.station, this.addresses, this.location)
    this.kernel.readdress(place.map((address) => ({ address, length: lengthOf(address) })))
  }

  /** Opens a connection without waiting for its next dial. */
  connectNow(other: Host): void {
    const from = this.#process?.station
    const to = other.#process?.station
    if (from?.isOnline && to?.isOnline) from.connect(to, other.addresses[0] ?? '')
  }

  /** Installs the certificate now and at each start. */
  certify(certificate: Uint8Array): void {
    this.#certificate = certificate
    if (this.#process) this.command({ type: 'install', credentials: [certificate] })
  }

  command(command: Command): number {
    this.#commandIds += 1
    this.#deliver({ type: 'command', id: this.#commandIds, command })
    return this.#commandIds
  }

  replyTo(id: number): CommandResult | undefined {
    return this.#replies.get(id)
  }

  get replyToLastCommand(): CommandResult | undefined {
    return this.replyTo(this.#commandIds)
  }

  /** The address that its connections come from. */
  get #source(): string {
    const global = this.#place.find((one) => one.family === 6 && !isPrivate(one))
    const address = this.sourceAddress ?? global ?? this.#privateAddress ?? this.#place[0]
    return address ? dialable(address, 1) : ''
  }

  #agentFrom(snapshot: StoredState, clock: HostClock): Agent {
    const { seeds, operator } = this.#options
    const { now } = this.#world
    const config: AgentConfig = {
      ...this.config,
      ...this.nextStart,
      ...(this.keyFiles && { keyring: keyringOf(this.keyFiles.key, this.keyFiles.changes) }),
      ...(this.encryption && { encryption: this.encryption }),
      ...(this.location.publicAddress && { publicAddresses: [this.location.publicAddress] }),
      ...(operator && this.#certificate && { admission: operator.admission(this.#certificate) }),
      ...(this.isUpgraded ? { seal: this.#options.laterSeal, software: 'starling/later' } : {}),
      ...(this.isDowngraded && { seal: earlierSealer(this.config.seal) }),
      wallOffsetMs: epochMs + now + this.#clockSkewMs - clock.at(now),
      seeded: seeds.length > 0 || snapshot.known.length > 0,
    }
    const rng = this.#random.fork()
    return new Agent(config, snapshot, () => rng.next(), clock.at(now))
  }

  #end(): void {
    const ended = this.#process
    if (!ended) return
    this.#process = undefined
    this.#ended += 1
    ended.loop.close()
    this.kernel.unwatch()
    this.#options.network.detach(ended.station)
  }

  #deliver(event: Event): void {
    this.#process?.loop.push(event)
  }

  /** Uses the daemon's event loop and effect runner with simulated ports. */
  #loopOf({ agent, station, probes }: Omit<Process, 'loop'>, hostClock: HostClock): EventLoop {
    const { watcher } = this.#options
    const { isDowngraded } = this
    const clock = this.#clockFor(hostClock)
    const runner = new EffectRunner({
      clock,
      ...hostPorts(this.kernel, this.#call, this.wireguard.adapter(this.#deviceKey)),
      probes: {
        send: (sent) => {
          this.probesSent += sent.sizes.length
          if (this.portFaults.has('probes'))
            loop.push({ type: 'probes-blocked', probes: sent, error: 'EPERM' })
          else probes.send(sent)
        },
      },
      store: {
        persistOwn: (own) => {
          if (own.entry) watcher.wrote(this, own.entry)
          return this.#write(() => this.store.persistOwn(own))
        },
        persistKnown: (known) => this.store.persistKnown(known),
        persistLists: (lists) => this.store.persistLists(lists),
      },
      leases: {
        commit: (changes) => this.#write(() => this.store.persistLeases(changes)),
        replace: (changes) => this.#write(() => this.store.persistLeases(changes)),
      },
      transport: this.#transportPort(station),
      telemetry: { note: (note) => watcher.noted(this, note) },
      deliver: (event) => loop.push(event),
      reply: (id, result) => {
        this.#replies.set(id, result)
        watcher.replied(this, id, result)
      },
      stop: (exitCode) => {
        this.#exitCode = exitCode
        this.#end()
      },
    })
    const loop: EventLoop = new EventLoop({
      machine: {
        step: (event, now) => {
          this.#trace(`< ${summary(event)}`)
          const step = (each: Event) => agent.step(each, now)
          const effects = isDowngraded ? earlierStep(event, step) : step(event)
          watcher.decided(this, effects)
          return effects
        },
        nextDeadline: () => agent.nextDeadline(),
      },
      clock,
      soon: (callback) => this.#after(0, callback),
      perform: (effects) => {
        for (const effect of effects) this.#trace(`> ${summary(effect)}`)
        runner.perform(effects)
      },
      failed: (error) => {
        throw error
      },
    })
    return loop
  }

  /** A host that only copied a public key cannot shake hands with it. */
  get #deviceKey(): string {
    const { offer, isProven } = this.encryption ?? {}
    return offer && isProven?.(offer, this.config.self) ? offer.publicKey : ''
  }

  #makeProbes(): FakeProbes {
    const { network, hostAt, allHosts } = this.#options
    return new FakeProbes({
      kernel: this.kernel,
      random: this.#random,
      now: () => this.#world.now,
      later: (callback) => this.#after(callMs[1], callback),
      behindWireguard: (packet) => {
        const kernel = this.wireguard.carry(packet, 'send')
        const other = allHosts().find((each) => each.kernel === kernel)
        return other ? other.#process?.probes : undefined
      },
      at: (address) => {
        const other = hostAt(address)
        return other && network.carries(this.config.self, other.config.self)
          ? other.#process?.probes
          : undefined
      },
      deliver: (event) => this.#deliver(event),
    })
  }

  /** Callbacks are dropped if the process has ended, and delayed while it is frozen. */
  #after(delayMs: Millis, callback: () => void): void {
    const process = this.#ended
    this.#world.after(delayMs, () => {
      if (this.#ended !== process) return
      if (this.#isFrozen) this.#held.push(callback)
      else callback()
    })
  }

  #clockFor(clock: HostClock): Clock {
    return {
      now: () => clock.at(this.#world.now),
      schedule: (at, callback) => {
        let isCancelled = false
        // Because of rounding, a timer could otherwise fire just before its deadline forever.
        const delayMs = Math.max(clock.worldAt(at) - this.#world.now, alarmMsMin)
        this.#after(delayMs, () => {
          if (!isCancelled) callback()
        })
        return () => {
          isCancelled = true
        }
      },
    }
  }

  #transportPort(station: Station): RunnerOptions['transport'] {
    const { network, watcher } = this.#options
    const call = (act: () => void, failed = (): void => undefined): void => {
      if (!this.portFaults.has('transport')) return act()
      this.#call('transport', act).then(() => undefined, failed)
    }
    return {
      publish: (entry) => {
        watcher.published(this, entry)
        call(() => network.publish(station, entry))
      },
      goOnline: (isOnline) => network.goOnline(station, isOnline),
      judge: (id, verdict) => {
        const gossip = station.judge(id, verdict)
        if (gossip) network.forward(station, gossip)
      },
      send: (peer, message) => call(() => network.send(station, peer, message)),
      digest: (root) => {
        station.root = root
      },
      probe: (peer, addresses) =>
        call(
          () => network.probe(station, peer, addresses),
          () => this.#deliver({ type: 'peer-probed', peer, answer: { type: 'unknown' } }),
        ),
      dialBack: (peer, addresses) => network.dialBack(station, peer, addresses),
      connect: (peers) => station.want(peers),
      // Simulated hosts find each other only through seeds.
      seek: () => undefined,
      disconnect: (peer) => network.disconnect(station, peer),
    }
  }

  /** The kernel acts and answers at the same moment, so later notifications follow the answer. */
  readonly #call: PortCall = (port, act, items = 0) => {
    const fault = this.portFaults.get(port)
    const delayMs =
      this.#random.between(...callMs) + items * routeMs + (fault === 'slow' ? slowMs : 0)
    const answer = (callback: () => void): void => {
      if (this.portFaults.get(port) === 'hung') this.#after(slowMs, () => answer(callback))
      else callback()
    }
    return new Later(
      (callback) => this.#after(delayMs, () => answer(callback)),
      () => {
        // A program that times out may or may not have done its work.
        if (fault === 'failing' && !(port === 'firewall' && this.#random.chance(0.5)))
          throw new Error('EIO')
        const value = act()
        this.#options.watcher.called(this, port)
        if (fault === 'failing') throw new Error('timed out')
        return value
      },
    )
  }

  /** Ends the process before or after a write, if that was requested. */
  #write(persist: () => Answer<void>): Answer<void> {
    this.#writes += 1
    const isLast = this.#writes === this.crashAt?.write
    if (!isLast) return persist()
    const crash = () => this.#after(0, () => this.crash())
    if (this.crashAt?.moment === 'before') return new Later(crash, () => undefined)
    const written = persist()
    return new Later(
      () => written.then(crash, crash),
      () => undefined,
    )
  }

  #trace(what: string): void {
    this.#world.trace.add(`${this.#world.now} ${this.name} ${what}`)
  }
}

export const lengthOf = ({ family }: Address): number => (family === 4 ? 16 : 64)

export const dialable = (address: Address, port: number): string =>
  `/ip${address.family}/${address.text}/tcp/${port}`

/** Returns the duration of a write to the simulated disk. */
export const syncDelay = (random: Random): Millis => random.between(...syncMs)
