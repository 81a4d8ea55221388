/** Tests which address is granted, in which order, and what happens when the disk fails. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseReservedRange } from '../../../src/core/addresses/reserved-range.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../fixtures.ts'
import { AllocatorFixture, formatAllocationResult } from './allocator-fixture.ts'

const small = '172.16.8.0/29'

describe('ipam', () => {
  it("gives a Docker container's MAC address its former address, whatever its name", () => {
    const fixture = new AllocatorFixture([small])
    const first = fixture.allocate('0a:01', { name: 'web' })
    fixture.release('0a:01')
    fixture.restart()
    assert.notEqual(fixture.allocate('0a:02'), first)
    assert.equal(fixture.allocate('0a:01', { name: 'renamed' }), first)
  })

  it('gives away the address of a container that may return only when no other is left', () => {
    const fixture = new AllocatorFixture([small])
    fixture.ipam.setReturnExpectation(({ attachment }) => attachment.id === '0a:01')
    const stopped = fixture.allocate('0a:01')
    fixture.release('0a:01')
    for (let index = 0; index < 12; index += 1) {
      assert.notEqual(fixture.allocate(`job${index}`), stopped)
      fixture.release(`job${index}`)
    }
    const all = ['a', 'b', 'c', 'd', 'e'].map((id) => fixture.allocate(id))
    assert.equal(all.at(-1), stopped)
  })

  it('grants every address of a /22 except the network, the gateway and the broadcast address', () => {
    const fixture = new AllocatorFixture(['172.16.8.0/22'], { rng: () => 0.7 })
    const granted = new Set<string>()
    for (let index = 0; index < 1_021; index += 1) granted.add(fixture.allocate(`c${index}`))
    assert.equal(granted.size, 1_021)
    for (const never of ['172.16.8.0', '172.16.8.1', '172.16.11.255'])
      assert.ok(!granted.has(never))
    assert.equal(fixture.allocate('one-more'), 'exhausted')
    fixture.release('c500')
    assert.match(fixture.allocate('one-more'), /^172/)
  })

  for (const [subnet, all] of [
    ['10.0.0.0/30', ['10.0.0.2']],
    ['fd00::/126', ['fd00::2', 'fd00::3']],
  ] as const) {
    it(`grants exactly ${all.join(' and ')} of ${subnet}`, () => {
      const fixture = new AllocatorFixture([subnet])
      assert.deepEqual(
        all.map((_, index) => fixture.allocate(`c${index}`)),
        all,
      )
      assert.equal(fixture.allocate('one-more'), 'exhausted')
    })
  }

  it('starts at a random point, and lets a released address rest as long as possible', () => {
    const fixture = new AllocatorFixture([small], { rng: () => 0.5 })
    assert.equal(fixture.allocate('a'), '172.16.8.4')
    assert.equal(fixture.allocate('b'), '172.16.8.5')
    fixture.release('a')
    fixture.release('b')
    // Addresses that were never used come first, then the one released longest ago.
    assert.deepEqual(
      ['c', 'd', 'e', 'f', 'g'].map((id) => fixture.allocate(id)),
      ['172.16.8.6', '172.16.8.2', '172.16.8.3', '172.16.8.4', '172.16.8.5'],
    )
  })

  it("withholds addresses of another node's containers until those have ended", () => {
    const fixture = new AllocatorFixture([small], { rng: () => 0 })
    for (const id of ['a', 'b', 'c']) fixture.allocate(id)
    fixture.release('b')
    fixture.ipam.allocator.excludeFromAllocation(
      ['172.16.8.3', '172.16.8.5'].map(parseAddressOrThrow),
    )
    const view = fixture.ipam.view().subnets[0]
    assert.deepEqual([view?.used, view?.resting, view?.withheld, view?.free], [2, 0, 2, 1n])
    assert.equal(fixture.allocate('d'), '172.16.8.6')
    assert.equal(fixture.allocate('e'), 'exhausted')
    assert.equal(fixture.allocate('e', { addresses: ['172.16.8.5'] }), 'address-taken')
    fixture.ipam.allocator.excludeFromAllocation([])
    assert.deepEqual(['e', 'f'].map((id) => fixture.allocate(id)).sort(), [
      '172.16.8.3',
      '172.16.8.5',
    ])
  })

  it('remembers across a restart in which order addresses were released', () => {
    const fixture = new AllocatorFixture(['172.16.8.0/30'])
    const wide = new AllocatorFixture([small])
    for (const id of ['a', 'b', 'c', 'd', 'e']) wide.allocate(id)
    for (const id of ['d', 'b', 'e']) {
      wide.advance(10)
      wide.release(id)
    }
    wide.restart()
    assert.deepEqual(
      ['x', 'y', 'z'].map((id) => wide.allocate(id)),
      ['172.16.8.5', '172.16.8.3', '172.16.8.6'],
    )
    assert.equal(fixture.allocate('a'), '172.16.8.2')
  })

  it('answers the same request with the same addresses, in all families', () => {
    const fixture = new AllocatorFixture([small, 'fd00:8::/64'])
    const first = fixture.allocate('a')
    assert.equal(first, '172.16.8.2 fd00:8::2')
    assert.equal(fixture.allocate('a'), first)
    fixture.restart()
    assert.equal(fixture.allocate('a'), first)
    assert.equal(fixture.release('a'), first)
    assert.equal(fixture.release('a'), '')
  })

  it('answers two requests with one key with one lease, before and after it is durable', () => {
    const fixture = new AllocatorFixture([small])
    const first = fixture.request('a')
    const second = fixture.request('a')
    assert.equal(formatAllocationResult(fixture.replyTo(first)), 'no answer yet')
    fixture.completeAllWrites()
    assert.equal(formatAllocationResult(fixture.replyTo(first)), '172.16.8.2')
    assert.deepEqual(fixture.replyTo(second), fixture.replyTo(first))
  })

  it('grants the requested addresses all together or not at all', () => {
    const fixture = new AllocatorFixture([small])
    assert.equal(fixture.allocate('a', { addresses: ['172.16.8.4'] }), '172.16.8.4')
    const refused: readonly [readonly string[], string][] = [
      [['172.16.8.3', '172.16.8.4'], 'address-taken'],
      [['172.16.8.3', '172.16.9.1'], 'address-outside'],
      [['172.16.8.3', '172.16.8.1'], 'address-unusable'],
      [['172.16.8.3', '172.16.8.7'], 'address-unusable'],
      [['fd00::3'], 'address-outside'],
    ]
    for (const [addresses, code] of refused)
      assert.equal(fixture.allocate('b', { addresses }), code)
    assert.equal(fixture.allocate('b', { addresses: ['172.16.8.3'] }), '172.16.8.3')
    assert.equal(fixture.allocate('b', { addresses: ['172.16.8.5'] }), 'other-address')
    assert.equal(fixture.allocate('c', { families: [6] }), 'no-subnet')
    const { used, resting, free } = fixture.ipam.view().subnets[0] ?? assert.fail()
    assert.deepEqual({ used, resting, free }, { used: 2, resting: 0, free: 3n })
  })

  it('releases only the named address', () => {
    const fixture = new AllocatorFixture([small])
    fixture.allocate('a')
    assert.equal(fixture.release('a', '172.16.8.6'), 'other-address')
    assert.equal(fixture.release('a', '172.16.8.2'), '172.16.8.2')
  })

  it('grants reserved addresses only to requests that name them', () => {
    const reserve = ['+2', '172.16.8.4-172.16.8.5'].map(
      (text) => parseReservedRange(text) ?? assert.fail(),
    )
    const fixture = new AllocatorFixture([small], { reserve })
    assert.equal(fixture.ipam.view().subnets[0]?.free, 2n)
    assert.equal(fixture.allocate('a'), '172.16.8.3')
    assert.equal(fixture.allocate('b', { addresses: ['172.16.8.4'] }), '172.16.8.4')
    assert.equal(fixture.ipam.view().subnets[0]?.free, 1n)
    assert.equal(fixture.allocate('c'), '172.16.8.6')
    fixture.release('b')
    assert.equal(fixture.allocate('d'), 'exhausted')
    assert.equal(fixture.ipam.view().subnets[0]?.free, 0n)
  })

  it('skips a reserved range of any size at once', () => {
    const fixture = new AllocatorFixture(['fd00::/64'], {
      reserve: [parseReservedRange('fd00::/65') ?? assert.fail()],
    })
    assert.equal(fixture.allocate('a'), 'fd00::8000:0:0:0')
  })

  it('returns an address to its name while it is free, across a restart too', () => {
    const fixture = new AllocatorFixture([small])
    const web = fixture.allocate('a', { name: 'default/web' })
    fixture.release('a')
    fixture.allocate('b')
    fixture.restart()
    assert.equal(fixture.allocate('c', { name: 'default/web' }), web)
    assert.notEqual(fixture.allocate('d', { name: 'default/web' }), web)
  })

  it('counts addresses that go to another container within a minute of their release', () => {
    const fixture = new AllocatorFixture(['172.16.8.0/30'])
    const early = () => fixture.ipam.view().reusedEarly
    fixture.allocate('a', { name: 'default/web' })
    fixture.release('a')
    fixture.allocate('b', { name: 'default/web' })
    fixture.release('b')
    fixture.allocate('b')
    assert.equal(early(), 0, 'of one name, and of one container')
    fixture.release('b')
    fixture.advance(59_000)
    fixture.allocate('c')
    assert.equal(early(), 1)
    fixture.release('c')
    fixture.advance(60_000)
    fixture.allocate('d')
    assert.equal(early(), 1)
  })

  it('writes everything that arrived while the store was busy at once', () => {
    const fixture = new AllocatorFixture([small])
    fixture.request('a')
    for (const id of ['b', 'c', 'd']) fixture.request(id)
    assert.equal(fixture.pendingChanges?.length, 1)
    fixture.completeWrite()
    assert.equal(fixture.pendingChanges?.length, 3)
  })

  it('undoes all waiting requests if the disk is full, and continues once it is not', () => {
    const fixture = new AllocatorFixture([small])
    fixture.allocate('a')
    const questions = [fixture.request('b'), fixture.requestRelease('a'), fixture.request('c')]
    fixture.completeWrite('no space left')
    for (const question of questions)
      assert.equal(formatAllocationResult(fixture.replyTo(question)), 'leases-unwritable')
    assert.equal(fixture.pendingChanges, undefined)
    assert.equal(fixture.allocate('a'), '172.16.8.2', 'what was held still is')
    assert.equal(fixture.allocate('c'), '172.16.8.3', 'what was not granted is free')
  })

  it('finds out by itself that the disk has room again', () => {
    const fixture = new AllocatorFixture([small])
    fixture.request('a')
    for (const error of ['no space left', 'no space left']) {
      fixture.completeWrite(error)
      fixture.advance(10_000)
      assert.deepEqual([fixture.problems, fixture.pendingChanges], [['leases-unwritable'], []])
    }
    fixture.completeWrite()
    fixture.advance(60_000)
    assert.deepEqual([fixture.problems, fixture.pendingChanges], [[], undefined])
  })

  it('does not replace an unreadable file in order to test the disk', () => {
    const fixture = new AllocatorFixture([small], { stored: '/x/leases is damaged' })
    fixture.requestAdopt([])
    fixture.completeWrite('no space left')
    fixture.advance(60_000)
    assert.equal(fixture.pendingChanges, undefined)
  })

  it('answers within two seconds if the disk hangs, and grants nothing twice', () => {
    const fixture = new AllocatorFixture([small])
    const first = fixture.request('a')
    fixture.advance(1_999)
    assert.equal(formatAllocationResult(fixture.replyTo(first)), 'no answer yet')
    fixture.advance(1)
    assert.equal(formatAllocationResult(fixture.replyTo(first)), 'leases-slow')
    assert.deepEqual(fixture.problems, ['leases-slow'])
    assert.equal(
      formatAllocationResult(fixture.replyTo(fixture.request('b'))),
      'leases-slow',
      'at once',
    )
    fixture.completeWrite()
    // The client was refused, so it will not release the address.
    fixture.completeAllWrites()
    assert.deepEqual(fixture.ipam.view().leases(), [])
    assert.deepEqual(fixture.problems, [])
    assert.equal(fixture.allocate('a'), '172.16.8.3', 'the other one rests')
  })

  it('releases a lease that is still being granted, after the grant', () => {
    const fixture = new AllocatorFixture([small])
    const granted = fixture.request('a')
    const released = fixture.requestRelease('a')
    const again = fixture.request('a')
    fixture.completeAllWrites()
    assert.equal(formatAllocationResult(fixture.replyTo(granted)), '172.16.8.2')
    assert.equal(formatAllocationResult(fixture.replyTo(released)), '172.16.8.2')
    assert.equal(formatAllocationResult(fixture.replyTo(again)), '172.16.8.3')
    fixture.restart()
    assert.equal(fixture.allocate('a'), '172.16.8.3')
  })

  it('answers a repeated release like the first one, and not earlier', () => {
    for (const [error, answer] of [
      [undefined, '172.16.8.2'],
      ['no space left', 'leases-unwritable'],
    ] as const) {
      const fixture = new AllocatorFixture([small])
      fixture.allocate('a')
      const questions = [
        fixture.requestRelease('a'),
        fixture.requestRelease('a'),
        fixture.requestRelease('a'),
      ]
      for (const question of questions) {
        assert.equal(formatAllocationResult(fixture.replyTo(question)), 'no answer yet')
      }
      fixture.completeWrite(error)
      for (const question of questions)
        assert.equal(formatAllocationResult(fixture.replyTo(question)), answer)
      assert.equal(fixture.release('a'), error === undefined ? '' : '172.16.8.2')
    }
  })

  it('keeps what was granted meanwhile if its release cannot be written', () => {
    const fixture = new AllocatorFixture([small])
    const granted = fixture.request('a')
    const released = fixture.requestRelease('a')
    fixture.completeWrite()
    assert.equal(formatAllocationResult(fixture.replyTo(granted)), '172.16.8.2')
    fixture.completeWrite('no space left')
    assert.equal(formatAllocationResult(fixture.replyTo(released)), 'leases-unwritable')
    assert.equal(fixture.allocate('a'), '172.16.8.2')
    assert.equal(fixture.ipam.view().subnets[0]?.used, 1)
  })

  it('keeps old leases, and starts afresh in another subnet', () => {
    const fixture = new AllocatorFixture([small])
    fixture.allocate('a')
    fixture.allocate('b')
    fixture.release('b')
    fixture.serveSubnets(['172.16.16.0/29'])
    fixture.completeAllWrites()
    assert.equal(fixture.leaseTable.snapshot().resting.length, 0, 'what rested is forgotten')
    assert.equal(fixture.allocate('a'), '172.16.8.2')
    assert.equal(fixture.allocate('c'), '172.16.16.2')
    assert.equal(fixture.release('a'), '172.16.8.2')
    assert.equal(fixture.leaseTable.snapshot().resting.length, 0)
    fixture.serveSubnets([])
    assert.equal(fixture.allocate('d'), 'no-subnet')
    assert.equal(fixture.allocate('c'), 'no-subnet', 'it may be another node that has the subnet')
  })

  it('calls no subnet used before a lease is stored, because a restart would take the missing file for a loss', () => {
    const fixture = new AllocatorFixture([small])
    fixture.request('a')
    assert.equal(fixture.ipam.subnetsInUse.length, 0)
    fixture.completeWrite('no space left')
    fixture.request('a')
    assert.equal(fixture.ipam.subnetsInUse.length, 0)
    fixture.completeWrite()
    assert.equal(fixture.ipam.subnetsInUse[0]?.text, small)
    fixture.restart()
    fixture.serveSubnets([small])
    assert.equal(fixture.ipam.subnetsInUse[0]?.text, small)
  })

  it('counts a release right after its grant once, even if the subnet changes meanwhile', () => {
    const fixture = new AllocatorFixture([small])
    fixture.request('a')
    fixture.serveSubnets(['172.16.16.0/29'])
    fixture.requestRelease('a')
    fixture.serveSubnets([small])
    fixture.completeAllWrites()
    assert.equal(fixture.ipam.view().subnets[0]?.used, 0)
    assert.deepEqual(fixture.ipam.subnetsInUse, [])
  })

  it('grants nothing while the stored leases cannot be read, until they are rebuilt', () => {
    const fixture = new AllocatorFixture([small], { stored: '/x/leases is damaged' })
    assert.equal(fixture.allocate('a'), 'leases-unreadable')
    assert.equal(fixture.release('a'), 'leases-unreadable')
    const held = [
      { id: 'a', address: parseAddressOrThrow('172.16.8.2') },
      { id: 'b', address: parseAddressOrThrow('10.0.0.1') },
    ]
    const question = fixture.requestAdopt(held)
    fixture.completeAllWrites()
    assert.equal(formatAllocationResult(fixture.replyTo(question)), '172.16.8.2')
    assert.equal(fixture.allocate('a'), '172.16.8.2')
    assert.equal(fixture.allocate('c'), '172.16.8.3')
  })

  it('is as fast in a /16 that is 99 % full as in an empty one', () => {
    const subnet = parsePrefixOrThrow('10.1.0.0/16')
    const fixture = new AllocatorFixture([subnet.text])
    for (let index = 0; index < 64_800; index += 1) fixture.request(`c${index}`)
    fixture.completeAllWrites()
    // Limits work instead of time: a search would look at tens of thousands of addresses for each grant.
    for (let round = 0; round < 2_000; round += 1) {
      fixture.request(`x${round}`)
      fixture.completeAllWrites()
      fixture.requestRelease(`x${round}`)
      fixture.completeAllWrites()
    }
    assert.equal(fixture.ipam.view().subnets[0]?.used, 64_800)
  })
})
