/**
 * Checks that no two containers ever have one address, whatever is asked, however the disk answers, and whenever the
 * process ends.
 */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { fc } from '../../seed.ts'
import { AllocatorFixture } from './allocator-fixture.ts'

const id = fc.integer({ min: 0, max: 7 }).map((number) => `c${number}`)
const address = fc.integer({ min: 0, max: 7 }).map((host) => `172.16.8.${host}`)
const step = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      type: fc.constant('allocate' as const),
      id,
      address: fc.option(address),
    }),
  },
  {
    weight: 5,
    arbitrary: fc.record({
      type: fc.constant('release' as const),
      id,
      address: fc.option(address),
    }),
  },
  { weight: 8, arbitrary: fc.record({ type: fc.constant('write' as const), fails: fc.boolean() }) },
  {
    weight: 2,
    arbitrary: fc.record({ type: fc.constant('wait' as const), ms: fc.constantFrom(10, 2_000) }),
  },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('crash' as const) }) },
  {
    weight: 1,
    arbitrary: fc.record({
      type: fc.constant('serve' as const),
      subnet: fc.constantFrom('172.16.8.0/29', '172.16.16.0/29', ''),
    }),
  },
)
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never

/** The answers that clients received, and may rely on. */
class World {
  readonly desk = new AllocatorFixture(['172.16.8.0/29'], { rng: () => 0.3 })
  readonly held = new Map<string, Map<string, string>>()
  #open = new Map<number, { id: string; type: 'allocate' | 'release' }>()

  perform(step: Step): void {
    const { desk } = this
    switch (step.type) {
      case 'allocate': {
        const addresses = step.address === null ? [] : [step.address]
        this.#open.set(desk.request(step.id, { addresses }), step)
        break
      }
      case 'release':
        // A client that asks for a release no longer relies on the address.
        if (step.address === null) this.held.delete(step.id)
        else this.held.get(step.id)?.delete(step.address)
        this.#open.set(desk.requestRelease(step.id, step.address ?? undefined), step)
        break
      case 'write':
        if (desk.pendingChanges) desk.completeWrite(step.fails ? 'EIO' : undefined)
        break
      case 'wait':
        desk.advance(step.ms)
        break
      case 'crash':
        desk.restart()
        this.#open.clear()
        break
      case 'serve':
        desk.serveSubnets(step.subnet === '' ? [] : [step.subnet])
        break
    }
    this.#receive()
    this.#check()
  }

  /** Once the disk has answered, so has the allocator. */
  settle(): void {
    this.desk.completeAllWrites()
    this.#receive()
    assert.equal(this.#open.size, 0, 'everybody was answered')
    this.#check()
  }

  #receive(): void {
    for (const [question, { id, type }] of this.#open) {
      const result = this.desk.replyTo(question)
      if (!result) continue
      this.#open.delete(question)
      if (type !== 'allocate' || !result.ok) continue
      const releasing = [...this.#open.values()].some(
        (other) => other.type === 'release' && other.id === id,
      )
      if (releasing) continue
      const mine = this.held.get(id) ?? new Map<string, string>()
      for (const { address } of result.leases ?? []) mine.set(address.text, id)
      this.held.set(id, mine)
    }
  }

  #check(): void {
    const durable = new Map(
      this.desk.leaseTable
        .snapshot()
        .leases.map((lease) => [lease.address.text, lease.attachment.id]),
    )
    for (const [id, addresses] of this.held) {
      for (const address of addresses.keys()) {
        assert.equal(durable.get(address), id, `${address} is durably held by ${id}`)
      }
    }
    const { used, resting, free, size } = this.desk.ipam.view().subnets[0] ?? {}
    if (size === undefined) return
    assert.equal(BigInt((used ?? 0) + (resting ?? 0)) + (free ?? 0n), size)
    assert.ok((free ?? 0n) >= 0n)
  }
}

it('granted addresses are durable, and belong to one container each', () => {
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const world = new World()
      for (const each of steps) world.perform(each)
      world.settle()
      // No address is lost either: everything that nobody holds can be granted.
      world.desk.serveSubnets(['172.16.8.0/29'])
      world.desk.completeAllWrites()
      const open = world.desk.ipam.view().subnets[0]
      let count = 0
      while (world.desk.allocate(`last-${count}`).startsWith('172')) count += 1
      assert.equal(BigInt(count), BigInt(open?.resting ?? 0) + (open?.free ?? 0n))
    }),
    { numRuns: 5_000 },
  )
})
