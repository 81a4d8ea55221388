/**
 * A fixture that runs the CNI listener with the real allocator, on a fake disk whose writes the test can delay or fail.
 */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { uptime } from 'node:os'
import { join } from 'node:path'
import { until as pollUntil } from '../../../simulations/lab/poll.ts'
import { LeaseTable } from '../../../simulations/sim/lease-table.ts'
import { hostContainerInspector } from '../../../src/adapters/host/container-inspector.ts'
import { Ipam } from '../../../src/core/addresses/ipam.ts'
import type { Lease, LeaseChange } from '../../../src/core/addresses/lease.ts'
import {
  AgentContext,
  flattenProblems,
  type ProblemsByTopic,
} from '../../../src/core/step/agent-context.ts'
import type { CommandResult } from '../../../src/core/vocabulary/effect.ts'
import type { AgentCommand } from '../../../src/core/vocabulary/event.ts'
import { listenForCni } from '../../../src/features/cni/listener.ts'
import type { AgentControl } from '../../../src/ports/agent-control.ts'
import type { ClosableListener } from '../../../src/ports/listener.ts'
import { healthyView } from '../../cli/fake-agent.ts'
import { makeCoreConfig, parsePrefixOrThrow, testNode } from '../../core/fixtures.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'
import { type EnvOverrides, encodeCniCall } from './wire/calls.ts'

export const hostBootId = readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim()

const subnets = ['172.16.0.0/22']

export class CniListenerFixture {
  readonly #problems: ProblemsByTopic = new Map()
  readonly directory = mkdtempSync('/run/starling-cni-')
  readonly socket = join(this.directory, 'cni.sock')
  readonly deleteQueueDirectory = join(this.directory, 'del')
  readonly clock = new ManualClock()
  readonly leaseTable = new LeaseTable()
  readonly reportedProblems: string[] = []
  /** The commands that the listener has sent to the agent, oldest first. */
  readonly commands: AgentCommand[] = []
  /** While true, disk writes stay pending. */
  areWritesPaused = false
  /** If set, simulates damaged storage: when the agent next starts, loading the leases fails with this reason. */
  leaseLoadError: string | undefined
  /** If set, disk writes fail with this error. */
  diskError: string | undefined
  #context = this.#createContext()
  #ipam = this.#createIpam()
  #pendingChanges: readonly LeaseChange[] | undefined
  #nextId = 1
  readonly #pendingCommands = new Map<number, (result: CommandResult) => void>()
  #listener: ClosableListener | undefined

  readonly #agentControl: AgentControl = {
    view: () => ({
      ...healthyView(),
      ipam: this.#ipam.view(),
      problems: flattenProblems(this.#problems),
    }),
    command: (command) => {
      this.commands.push(command)
      const id = this.#nextId
      this.#nextId += 1
      const answered = new Promise<CommandResult>((resolve) =>
        this.#pendingCommands.set(id, resolve),
      )
      this.#context.now = performance.now()
      if (command.type === 'allocate') this.#ipam.allocate(id, command.request)
      else if (command.type === 'release') {
        this.#ipam.release(id, command.attachment, command.address)
      } else assert.fail(command.type)
      this.#processEffects()
      return answered
    },
    watch: () => () => undefined,
  }

  async open(): Promise<void> {
    this.#listener = await listenForCni({
      agentControl: this.#agentControl,
      containers: hostContainerInspector,
      clock: this.clock,
      bootId: hostBootId,
      wallMs: () => performance.now() + wallOffsetMs,
      delQueueDirectory: this.deleteQueueDirectory,
      listen: (server) =>
        new Promise((resolve, reject) => {
          server.once('error', reject)
          server.listen(this.socket, resolve)
        }),
      reportProblem: ({ reason }) => this.reportedProblems.push(reason),
    })
  }

  /** Simulates a crash of the agent. Pending disk writes are lost. */
  async crash(): Promise<void> {
    await this.close()
    this.#pendingChanges = undefined
    this.#pendingCommands.clear()
    this.#context = this.#createContext()
    this.#ipam = this.#createIpam()
  }

  async close(): Promise<void> {
    const closed = this.#listener?.close()
    // Advance the clock past the listener's grace period, so that it closes the remaining connections.
    this.clock.advance(1_000)
    await closed
    this.#listener = undefined
  }

  async remove(): Promise<void> {
    await this.close()
    rmSync(this.directory, { recursive: true, force: true })
  }

  /** Lets pending disk writes complete. */
  resumeWrites(): void {
    this.areWritesPaused = false
    this.#processEffects()
  }

  /** Advances the allocator's clock, so that requests waiting for the disk time out. */
  expirePendingRequests(): void {
    this.#context.now = performance.now() + 10_000
    this.#context.runDueTimers()
    this.#processEffects()
  }

  get leases(): readonly Lease[] {
    return this.#ipam.view().leases()
  }

  addressesLeasedTo(id = 'c1'): string[] {
    return this.leases
      .filter(({ attachment }) => attachment.id === id)
      .map(({ address }) => address.text)
  }

  /** Writes a CNI DEL request to the on-disk queue, as the plugin does when it cannot reach the agent. */
  queueDelete(name: string, body: Buffer): void {
    mkdirSync(this.deleteQueueDirectory, { recursive: true })
    writeFileSync(join(this.deleteQueueDirectory, name), body)
  }

  get queuedDeletes(): string[] {
    return readdirSync(this.deleteQueueDirectory)
  }

  async startCall(
    command: string,
    config?: object | string,
    env?: EnvOverrides,
  ): Promise<FakePluginClient> {
    const caller = new FakePluginClient(connect(this.socket))
    await caller.send(encodeTimestampedCniCall(command, config, env))
    return caller
  }

  /** Acts as the CNI plugin: sends a CNI command to the agent's listener, reads the response, and acknowledges it. */
  async callAndAcknowledge(
    command: string,
    config?: object | string,
    env?: EnvOverrides,
  ): Promise<CniListenerResponse | undefined> {
    const caller = await this.startCall(command, config, env)
    const reply = await caller.waitForResponse()
    caller.acknowledge()
    await caller.closed
    return reply
  }

  #createContext(): AgentContext {
    const config = { ...makeCoreConfig(testNode(1)), wallOffsetMs, bootId: hostBootId }
    this.#problems.clear()
    return new AgentContext(config, () => 0, performance.now(), this.#problems)
  }

  #createIpam(): Ipam {
    const ipam = new Ipam(this.#context, this.leaseLoadError ?? this.leaseTable.snapshot())
    ipam.start()
    ipam.allocator.setActiveSubnets(subnets.map(parsePrefixOrThrow))
    return ipam
  }

  #processEffects(): void {
    for (;;) {
      if (this.#pendingChanges && !this.areWritesPaused) {
        if (this.diskError === undefined) this.leaseTable.apply(this.#pendingChanges)
        this.#pendingChanges = undefined
        this.#ipam.handleWriteResult(this.diskError)
      }
      this.#ipam.flush()
      const effects = this.#context.takeEffects()
      if (effects.length === 0) return
      for (const effect of effects) {
        if (effect.type === 'persist-leases') this.#pendingChanges = effect.changes
        else if (effect.type === 'reply') {
          this.#pendingCommands.get(effect.id)?.(effect.result)
          this.#pendingCommands.delete(effect.id)
        }
      }
    }
  }
}

export const encodeTimestampedCniCall = (
  command: string,
  config?: object | string,
  env: EnvOverrides = {},
): Buffer =>
  encodeCniCall(command, config, {
    STARLING_UPTIME_MS: uptimeMsAsString(),
    STARLING_BOOT_ID: hostBootId,
    ...env,
  })

export const uptimeMsAsString = (agoMs = 0): string => `${Math.round(uptime() * 1_000 - agoMs)}`

export interface CniListenerResponse {
  readonly exitCode: number
  readonly text: string
}

/** The plugin's end of a connection. */
export class FakePluginClient {
  readonly #socket: Socket
  readonly #response = Promise.withResolvers<CniListenerResponse | undefined>()
  readonly closed: Promise<unknown>
  #receivedBytes = Buffer.alloc(0)

  constructor(socket: Socket) {
    this.#socket = socket
    this.closed = once(socket, 'close')
    socket.on('error', () => {})
    socket.on('close', () => this.#response.resolve(undefined))
    socket.on('data', (chunk) => {
      this.#receivedBytes = Buffer.concat([this.#receivedBytes, chunk])
      if (this.#receivedBytes.length < 5) return
      const end = 5 + this.#receivedBytes.readUInt32BE(1)
      if (this.#receivedBytes.length < end) return
      const text = this.#receivedBytes.toString('utf8', 5, end)
      this.#response.resolve({ exitCode: this.#receivedBytes.readUInt8(), text })
    })
  }

  async send(body: Buffer): Promise<void> {
    const head = Buffer.alloc(4)
    head.writeUInt32BE(body.length)
    await this.sendRaw(Buffer.concat([head, body]))
  }

  sendRaw(bytes: Buffer): Promise<void> {
    return new Promise((resolve) => this.#socket.write(bytes, () => resolve()))
  }

  /** Resolves with the agent's response, or undefined if the agent closed the connection without one. */
  waitForResponse(): Promise<CniListenerResponse | undefined> {
    return this.#response.promise
  }

  acknowledge(): void {
    this.#socket.end('k')
  }

  /** Drops the connection, as if the plugin had been killed. */
  async dropConnection(): Promise<void> {
    this.#socket.destroy()
    await this.closed
  }
}

const wallOffsetMs = Date.now() - performance.now()

/**
 * Waits until a condition holds. It checks after each turn of the event loop, so that no step of the listener is
 * missed.
 */
export const until = (what: string, condition: () => boolean): Promise<true> =>
  pollUntil(what, condition, 10_000, { pauseMs: 0 })
