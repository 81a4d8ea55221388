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
import { hostContainerInspector } from '../../../src/adapters/host/containers.ts'
import { Ipam } from '../../../src/core/addresses/ipam.ts'
import type { Lease, LeaseChange } from '../../../src/core/addresses/lease.ts'
import type { CommandResult } from '../../../src/core/effect.ts'
import type { AgentCommand } from '../../../src/core/event.ts'
import {
  AgentContext,
  flattenProblems,
  type ProblemsByTopic,
} from '../../../src/core/step/context.ts'
import { listenForCni } from '../../../src/features/cni/listener.ts'
import type { AgentControl } from '../../../src/ports/agent-control.ts'
import type { ClosableListener } from '../../../src/ports/listener.ts'
import { healthyView } from '../../cli/fake-agent.ts'
import { makeCoreConfig, prefixOf, testNode } from '../../core/fixtures.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'
import { type EnvOverrides, encodeCniCall } from './wire/calls.ts'

export const hostBootId = readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim()

const subnets = ['172.16.0.0/22']

export class CniListenerFixture {
  readonly #problems: ProblemsByTopic = new Map()
  readonly directory = mkdtempSync('/run/starling-cni-')
  readonly socket = join(this.directory, 'cni.sock')
  readonly queue = join(this.directory, 'del')
  readonly clock = new ManualClock()
  readonly table = new LeaseTable()
  readonly reports: string[] = []
  /** The commands that the listener has sent to the agent, oldest first. */
  readonly commands: AgentCommand[] = []
  /** While true, disk writes stay pending. */
  isHeld = false
  /** If set, simulates damaged storage: when the agent next starts, loading the leases fails with this reason. */
  damage: string | undefined
  /** If set, disk writes fail with this error. */
  diskError: string | undefined
  #context = this.#open()
  #ipam = this.#make()
  #pending: readonly LeaseChange[] | undefined
  #nextId = 1
  readonly #waiting = new Map<number, (result: CommandResult) => void>()
  #listener: ClosableListener | undefined

  readonly #operator: AgentControl = {
    view: () => ({
      ...healthyView(),
      ipam: this.#ipam.view(),
      problems: flattenProblems(this.#problems),
    }),
    command: (command) => {
      this.commands.push(command)
      const id = this.#nextId
      this.#nextId += 1
      const answered = new Promise<CommandResult>((resolve) => this.#waiting.set(id, resolve))
      this.#context.now = performance.now()
      if (command.type === 'allocate') this.#ipam.allocate(id, command.request)
      else if (command.type === 'release') {
        this.#ipam.release(id, command.attachment, command.address)
      } else assert.fail(command.type)
      this.#perform()
      return answered
    },
    watch: () => () => undefined,
  }

  async open(): Promise<void> {
    this.#listener = await listenForCni({
      operator: this.#operator,
      containers: hostContainerInspector,
      clock: this.clock,
      bootId: hostBootId,
      wallMs: () => performance.now() + wallOffsetMs,
      queue: this.queue,
      listen: (server) =>
        new Promise((resolve, reject) => {
          server.once('error', reject)
          server.listen(this.socket, resolve)
        }),
      reportProblem: ({ reason }) => this.reports.push(reason),
    })
  }

  /** Simulates a crash of the agent. Pending disk writes are lost. */
  async crash(): Promise<void> {
    await this.close()
    this.#pending = undefined
    this.#waiting.clear()
    this.#context = this.#open()
    this.#ipam = this.#make()
  }

  async close(): Promise<void> {
    const closed = this.#listener?.close()
    // Advance the clock past the listener's grace period, so that it closes the remaining connections.
    this.clock.pass(1_000)
    await closed
    this.#listener = undefined
  }

  async remove(): Promise<void> {
    await this.close()
    rmSync(this.directory, { recursive: true, force: true })
  }

  /** Lets pending disk writes complete. */
  let(): void {
    this.isHeld = false
    this.#perform()
  }

  /** Advances the allocator's clock, so that requests waiting for the disk time out. */
  expire(): void {
    this.#context.now = performance.now() + 10_000
    this.#context.runDue()
    this.#perform()
  }

  get leases(): readonly Lease[] {
    return this.#ipam.view().leases()
  }

  held(id = 'c1'): string[] {
    return this.leases
      .filter(({ attachment }) => attachment.id === id)
      .map(({ address }) => address.text)
  }

  /** Writes a CNI DEL request to the on-disk queue, as the plugin does when it cannot reach the agent. */
  queueDelete(name: string, body: Buffer): void {
    mkdirSync(this.queue, { recursive: true })
    writeFileSync(join(this.queue, name), body)
  }

  get aside(): string[] {
    return readdirSync(this.queue)
  }

  async call(
    command: string,
    config?: object | string,
    given?: EnvOverrides,
  ): Promise<FakePluginClient> {
    const caller = new FakePluginClient(connect(this.socket))
    await caller.send(encodeTimestampedCniCall(command, config, given))
    return caller
  }

  /** Acts as the CNI plugin: sends a CNI command to the agent's listener, reads the response, and acknowledges it. */
  async ask(
    command: string,
    config?: object | string,
    given?: EnvOverrides,
  ): Promise<CniListenerResponse | undefined> {
    const caller = await this.call(command, config, given)
    const reply = await caller.answer()
    caller.acknowledge()
    await caller.gone
    return reply
  }

  #open(): AgentContext {
    const config = { ...makeCoreConfig(testNode(1)), wallOffsetMs, bootId: hostBootId }
    this.#problems.clear()
    return new AgentContext(config, () => 0, performance.now(), this.#problems)
  }

  #make(): Ipam {
    const ipam = new Ipam(this.#context, this.damage ?? this.table.stored())
    ipam.start()
    ipam.allocator.serve(subnets.map(prefixOf))
    return ipam
  }

  #perform(): void {
    for (;;) {
      if (this.#pending && !this.isHeld) {
        if (this.diskError === undefined) this.table.apply(this.#pending)
        this.#pending = undefined
        this.#ipam.persisted(this.diskError)
      }
      this.#ipam.flush()
      const effects = this.#context.takeEffects()
      if (effects.length === 0) return
      for (const effect of effects) {
        if (effect.type === 'persist-leases') this.#pending = effect.changes
        else if (effect.type === 'reply') {
          this.#waiting.get(effect.id)?.(effect.result)
          this.#waiting.delete(effect.id)
        }
      }
    }
  }
}

export const encodeTimestampedCniCall = (
  command: string,
  config?: object | string,
  given: EnvOverrides = {},
): Buffer =>
  encodeCniCall(command, config, {
    STARLING_UPTIME_MS: uptimeMs(),
    STARLING_BOOT_ID: hostBootId,
    ...given,
  })

export const uptimeMs = (agoMs = 0): string => `${Math.round(uptime() * 1_000 - agoMs)}`

export interface CniListenerResponse {
  readonly exitCode: number
  readonly text: string
}

/** The plugin's end of a connection. */
export class FakePluginClient {
  readonly #socket: Socket
  readonly #answer = Promise.withResolvers<CniListenerResponse | undefined>()
  readonly gone: Promise<unknown>
  #reply = Buffer.alloc(0)

  constructor(socket: Socket) {
    this.#socket = socket
    this.gone = once(socket, 'close')
    socket.on('error', () => {})
    socket.on('close', () => this.#answer.resolve(undefined))
    socket.on('data', (chunk) => {
      this.#reply = Buffer.concat([this.#reply, chunk])
      if (this.#reply.length < 5) return
      const end = 5 + this.#reply.readUInt32BE(1)
      if (this.#reply.length < end) return
      const text = this.#reply.toString('utf8', 5, end)
      this.#answer.resolve({ exitCode: this.#reply.readUInt8(), text })
    })
  }

  async send(body: Buffer): Promise<void> {
    const head = Buffer.alloc(4)
    head.writeUInt32BE(body.length)
    await this.raw(Buffer.concat([head, body]))
  }

  raw(bytes: Buffer): Promise<void> {
    return new Promise((resolve) => this.#socket.write(bytes, () => resolve()))
  }

  /** Resolves with the agent's response, or undefined if the agent closed the connection without one. */
  answer(): Promise<CniListenerResponse | undefined> {
    return this.#answer.promise
  }

  acknowledge(): void {
    this.#socket.end('k')
  }

  /** Drops the connection, as if the plugin had been killed. */
  async die(): Promise<void> {
    this.#socket.destroy()
    await this.gone
  }
}

const wallOffsetMs = Date.now() - performance.now()

/**
 * Waits until a condition holds. It checks after each turn of the event loop, so that no step of the listener is
 * missed.
 */
export const until = (what: string, holds: () => boolean): Promise<true> =>
  pollUntil(what, holds, 10_000, { pauseMs: 0 })
