/**
 * A fixture that drives the address allocator step by step. The test decides when and how each store write completes.
 */

import assert from 'node:assert/strict'
import { LeaseTable } from '../../../simulations/sim/lease-table.ts'
import { Ipam } from '../../../src/core/addresses/ipam.ts'
import type {
  ContainerAttachment,
  LeaseChange,
  LeaseRequest,
  StoredLeases,
} from '../../../src/core/addresses/lease.ts'
import type { ReservedRange } from '../../../src/core/addresses/reserved-range.ts'
import type { Address, Family } from '../../../src/core/ip/address.ts'
import {
  AgentContext,
  flattenProblems,
  type ProblemsByTopic,
} from '../../../src/core/step/agent-context.ts'
import type { CommandResult, Effect } from '../../../src/core/vocabulary/effect.ts'
import { makeCoreConfig, parseAddressOrThrow, parsePrefixOrThrow, testNode } from '../fixtures.ts'

export interface AllocationOptions {
  readonly name?: string
  readonly addresses?: readonly string[]
  readonly families?: readonly Family[] | 'served'
  /** The inode of the container's network namespace. Defaults to an unused inode. */
  readonly inode?: string
}

export class AllocatorFixture {
  readonly #problems: ProblemsByTopic = new Map()
  context: AgentContext
  bootId = 'boot'
  readonly leaseTable = new LeaseTable()
  /** The lease changes of the store write that is in progress, if any. */
  pendingChanges: readonly LeaseChange[] | undefined
  ipam: Ipam
  /** The effects that the allocator has emitted, except for command replies and lease writes. */
  readonly otherEffects: Effect[] = []
  readonly #reservedRanges: readonly ReservedRange[]
  readonly #rng: () => number
  readonly #hasWitnesses: boolean
  #subnets: readonly string[]
  #lastCommandId = 0
  readonly #replies = new Map<number, CommandResult>()

  constructor(
    subnets: readonly string[],
    options: {
      reserve?: readonly ReservedRange[]
      rng?: () => number
      stored?: StoredLeases | string
      witnessed?: boolean
    } = {},
  ) {
    this.#subnets = subnets
    this.#reservedRanges = options.reserve ?? []
    this.#rng = options.rng ?? (() => 0)
    this.#hasWitnesses = options.witnessed ?? false
    this.context = this.#createContext(0)
    this.ipam = this.#createIpam(options.stored ?? this.leaseTable.snapshot())
  }

  get now(): number {
    return this.context.now
  }

  set now(now: number) {
    this.context.now = now
  }

  get problems(): string[] {
    return flattenProblems(this.#problems).map(({ code }) => code)
  }

  /** Simulates a crash: changes that the store has not written are lost. */
  restart(): void {
    this.pendingChanges = undefined
    this.context = this.#createContext(this.now)
    this.ipam = this.#createIpam(this.leaseTable.snapshot())
  }

  serveSubnets(subnets: readonly string[]): void {
    this.#subnets = subnets
    this.ipam.allocator.setActiveSubnets(subnets.map(parsePrefixOrThrow))
    this.processEffects()
  }

  /** Requests addresses for container `id`. Returns the command id, for use with `replyTo`. */
  request(id: string, requested: AllocationOptions = {}): number {
    this.#lastCommandId += 1
    const request = makeLeaseRequest(id, requested)
    const inode = requested.inode ?? `4:${this.#lastCommandId}`
    const witness = { bootId: this.bootId, path: `/run/netns/${id}`, inode }
    this.ipam.allocate(this.#lastCommandId, this.#hasWitnesses ? { ...request, witness } : request)
    this.processEffects()
    return this.#lastCommandId
  }

  requestRelease(id: string, onlyAddress?: string): number {
    this.#lastCommandId += 1
    const address = onlyAddress === undefined ? undefined : parseAddressOrThrow(onlyAddress)
    this.ipam.release(this.#lastCommandId, makeAttachment(id), address)
    this.processEffects()
    return this.#lastCommandId
  }

  requestAdopt(held: readonly { id: string; address: Address }[]): number {
    this.#lastCommandId += 1
    const all = held.map(({ id, address }) => ({ ...makeLeaseRequest(id, {}), address }))
    this.ipam.rebuildLeases(this.#lastCommandId, all)
    this.processEffects()
    return this.#lastCommandId
  }

  /** Completes the pending store write, or fails it with `error`. */
  completeWrite(error?: string): void {
    const changes = this.pendingChanges
    assert.ok(changes, 'the store was asked')
    this.pendingChanges = undefined
    if (error === undefined) this.leaseTable.apply(changes)
    this.ipam.handleWriteResult(error)
    this.processEffects()
  }

  completeAllWrites(): void {
    while (this.pendingChanges) this.completeWrite()
  }

  advance(ms: number): void {
    this.now += ms
    this.context.runDueTimers()
    assert.ok(this.context.nextDeadline().at > this.now, 'the deadline is satisfied')
    this.processEffects()
  }

  replyTo(commandId: number): CommandResult | undefined {
    return this.#replies.get(commandId)
  }

  /** Requests an address and completes the store writes. Returns the granted addresses, or the error code. */
  allocate(id: string, requested: AllocationOptions = {}): string {
    const commandId = this.request(id, requested)
    this.completeAllWrites()
    return formatAllocationResult(this.replyTo(commandId))
  }

  release(id: string, onlyAddress?: string): string {
    const commandId = this.requestRelease(id, onlyAddress)
    this.completeAllWrites()
    return formatAllocationResult(this.replyTo(commandId))
  }

  #createContext(now: number): AgentContext {
    const own = { reserve: this.#reservedRanges, wallOffsetMs: 1e12, bootId: this.bootId }
    this.#problems.clear()
    return new AgentContext(
      { ...makeCoreConfig(testNode(1)), ...own },
      this.#rng,
      now,
      this.#problems,
    )
  }

  #createIpam(stored: StoredLeases | string): Ipam {
    const ipam = new Ipam(this.context, stored)
    ipam.start()
    ipam.allocator.setActiveSubnets(this.#subnets.map(parsePrefixOrThrow))
    this.#collectEffects(ipam)
    return ipam
  }

  processEffects(): void {
    this.#collectEffects(this.ipam)
  }

  #collectEffects(ipam: Ipam): void {
    ipam.flush()
    for (const effect of this.context.takeEffects()) {
      if (effect.type === 'reply') {
        assert.ok(!this.#replies.has(effect.id), 'nobody is answered twice')
        this.#replies.set(effect.id, effect.result)
      } else if (effect.type === 'persist-leases') {
        assert.equal(this.pendingChanges, undefined, 'one write at a time')
        this.pendingChanges = effect.changes
      } else this.otherEffects.push(effect)
    }
  }
}

/** As in Docker's driver, an id may be a MAC address. */
export const makeAttachment = (id: string): ContainerAttachment => ({
  door: id.startsWith('0a:') ? 'docker' : 'cni',
  network: 'pods',
  id,
  ifname: 'eth0',
})

export const makeLeaseRequest = (id: string, requested: AllocationOptions): LeaseRequest => ({
  attachment: makeAttachment(id),
  name: requested.name ?? '',
  addresses: (requested.addresses ?? []).map(parseAddressOrThrow),
  families: requested.families ?? 'served',
  witness: { bootId: '', path: '', inode: '' },
  mac: '',
})

export const formatAllocationResult = (result: CommandResult | undefined): string => {
  if (!result) return 'no answer yet'
  return result.ok
    ? (result.leases ?? []).map(({ address }) => address.text).join(' ')
    : result.code
}
