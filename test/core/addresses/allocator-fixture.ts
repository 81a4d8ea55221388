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
import type { ReservedRange } from '../../../src/core/addresses/reserve.ts'
import type { CommandResult, Effect } from '../../../src/core/effect.ts'
import type { Address, Family } from '../../../src/core/ip/address.ts'
import {
  AgentContext,
  flattenProblems,
  type ProblemsByTopic,
} from '../../../src/core/step/context.ts'
import { addressOf, makeCoreConfig, prefixOf, testNode } from '../fixtures.ts'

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
  readonly table = new LeaseTable()
  /** The lease changes of the store write that is in progress, if any. */
  pending: readonly LeaseChange[] | undefined
  ipam: Ipam
  /** The effects that the allocator has emitted, except for command replies and lease writes. */
  readonly others: Effect[] = []
  readonly #reserve: readonly ReservedRange[]
  readonly #rng: () => number
  readonly #witnessed: boolean
  #subnets: readonly string[]
  #ids = 0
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
    this.#reserve = options.reserve ?? []
    this.#rng = options.rng ?? (() => 0)
    this.#witnessed = options.witnessed ?? false
    this.context = this.#open(0)
    this.ipam = this.#make(options.stored ?? this.table.stored())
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
    this.pending = undefined
    this.context = this.#open(this.now)
    this.ipam = this.#make(this.table.stored())
  }

  serve(subnets: readonly string[]): void {
    this.#subnets = subnets
    this.ipam.allocator.serve(subnets.map(prefixOf))
    this.perform()
  }

  /** Requests addresses for container `id`. Returns the command id, for use with `answer`. */
  request(id: string, requested: AllocationOptions = {}): number {
    this.#ids += 1
    const request = makeLeaseRequest(id, requested)
    const inode = requested.inode ?? `4:${this.#ids}`
    const witness = { bootId: this.bootId, path: `/run/netns/${id}`, inode }
    this.ipam.allocate(this.#ids, this.#witnessed ? { ...request, witness } : request)
    this.perform()
    return this.#ids
  }

  requestRelease(id: string, only?: string): number {
    this.#ids += 1
    const address = only === undefined ? undefined : addressOf(only)
    this.ipam.release(this.#ids, makeAttachment(id), address)
    this.perform()
    return this.#ids
  }

  requestAdopt(held: readonly { id: string; address: Address }[]): number {
    this.#ids += 1
    const all = held.map(({ id, address }) => ({ ...makeLeaseRequest(id, {}), address }))
    this.ipam.adopt(this.#ids, all)
    this.perform()
    return this.#ids
  }

  /** Completes the pending store write, or fails it with `error`. */
  write(error?: string): void {
    const changes = this.pending
    assert.ok(changes, 'the store was asked')
    this.pending = undefined
    if (error === undefined) this.table.apply(changes)
    this.ipam.persisted(error)
    this.perform()
  }

  writeAll(): void {
    while (this.pending) this.write()
  }

  wait(ms: number): void {
    this.now += ms
    this.context.runDue()
    assert.ok(this.context.nextDeadline().at > this.now, 'the deadline is satisfied')
    this.perform()
  }

  answer(question: number): CommandResult | undefined {
    return this.#replies.get(question)
  }

  /** Requests an address and completes the store writes. Returns the granted addresses, or the error code. */
  get(id: string, requested: AllocationOptions = {}): string {
    const question = this.request(id, requested)
    this.writeAll()
    return formatAllocationResult(this.answer(question))
  }

  free(id: string, only?: string): string {
    const question = this.requestRelease(id, only)
    this.writeAll()
    return formatAllocationResult(this.answer(question))
  }

  #open(now: number): AgentContext {
    const own = { reserve: this.#reserve, wallOffsetMs: 1e12, bootId: this.bootId }
    this.#problems.clear()
    return new AgentContext(
      { ...makeCoreConfig(testNode(1)), ...own },
      this.#rng,
      now,
      this.#problems,
    )
  }

  #make(stored: StoredLeases | string): Ipam {
    const ipam = new Ipam(this.context, stored)
    ipam.start()
    ipam.allocator.serve(this.#subnets.map(prefixOf))
    this.#take(ipam)
    return ipam
  }

  perform(): void {
    this.#take(this.ipam)
  }

  #take(ipam: Ipam): void {
    ipam.flush()
    for (const effect of this.context.takeEffects()) {
      if (effect.type === 'reply') {
        assert.ok(!this.#replies.has(effect.id), 'nobody is answered twice')
        this.#replies.set(effect.id, effect.result)
      } else if (effect.type === 'persist-leases') {
        assert.equal(this.pending, undefined, 'one write at a time')
        this.pending = effect.changes
      } else this.others.push(effect)
    }
  }
}

export const makeAttachment = (id: string): ContainerAttachment => ({
  door: 'cni',
  network: 'pods',
  id,
  ifname: 'eth0',
})

export const makeLeaseRequest = (id: string, requested: AllocationOptions): LeaseRequest => ({
  attachment: makeAttachment(id),
  name: requested.name ?? '',
  addresses: (requested.addresses ?? []).map(addressOf),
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
