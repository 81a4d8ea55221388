/**
 * Tests containers without a lease: their addresses are found, withheld from others, and freed when they end or ask for
 * them.
 */

import assert from 'node:assert/strict'
import { beforeEach, describe, it } from 'node:test'
import { UnleasedAddressScanner } from '../../../src/core/addresses/unleased-address-scanner.ts'
import type { Address } from '../../../src/core/ip/address.ts'
import { parsePrefixOrThrow } from '../fixtures.ts'
import { AllocatorFixture } from './allocator-fixture.ts'

describe('the search for containers without a lease', () => {
  let fixture: AllocatorFixture
  let unleased: UnleasedAddressScanner
  beforeEach(() => {
    fixture = new AllocatorFixture(['172.16.8.0/29'])
    unleased = new UnleasedAddressScanner(fixture.context, fixture.ipam)
  })

  /** The addresses that were probed since the last call. */
  const asked = (): Address[] => {
    unleased.flush()
    fixture.processEffects()
    return fixture.otherEffects
      .splice(0)
      .flatMap((effect) => (effect.type === 'scan-bridge' ? effect.questions : []))
      .map(({ address }) => address)
  }
  const scan = (subnet: string, ...answering: readonly string[]): void => {
    unleased.start([parsePrefixOrThrow(subnet)])
    while (unleased.subnetsBeingSearched.length > 0) {
      const found = asked().filter(({ text }) => answering.includes(text))
      unleased.handleScanResult({ answering: found, silentPorts: [7] })
    }
    fixture.processEffects()
    fixture.completeAllWrites()
  }

  it('asks for addresses that nobody holds, and grants none that answer', () => {
    const held = fixture.allocate('a')
    scan('172.16.8.0/29', held, '172.16.8.4')
    const granted = ['b', 'c', 'd'].map((id) => fixture.allocate(id))
    assert.ok(!granted.includes('172.16.8.4'))
    assert.equal(fixture.allocate('e'), 'exhausted')
    assert.equal(fixture.ipam.view().subnets[0]?.free, 0n)
  })

  it('stops asking a full subnet once every port has answered', () => {
    fixture = new AllocatorFixture(['172.16.8.0/22'])
    unleased = new UnleasedAddressScanner(fixture.context, fixture.ipam)
    for (let count = 0; count < 500; count += 1) fixture.allocate(`c${count}`)
    unleased.start([parsePrefixOrThrow('172.16.8.0/22')])
    unleased.handleScanResult({ answering: asked(), silentPorts: [] })
    assert.deepEqual([asked(), unleased.subnetsBeingSearched], [[], []])
  })

  it('grants an address to its container when that asks for it', () => {
    scan('172.16.8.0/29', '172.16.8.4')
    assert.equal(fixture.allocate('a', { addresses: ['172.16.8.4'] }), '172.16.8.4')
    assert.equal(fixture.allocate('b', { addresses: ['172.16.8.4'] }), 'address-taken')
    assert.equal(fixture.ipam.view().subnets[0]?.used, 1)
    fixture.restart()
    assert.deepEqual(
      fixture.ipam
        .view()
        .leases()
        .map(({ attachment }) => attachment.id),
      ['a'],
    )
  })

  it('keeps addresses of a subnet that is not served, as on a former node', () => {
    scan('172.16.0.0/24', '172.16.0.9')
    const [stray] = fixture.ipam.leasesInLostSubnets([parsePrefixOrThrow('172.16.8.0/29')])
    assert.equal(stray?.address.text, '172.16.0.9')
  })

  it('asks for a few hundred at a time, and for none in a subnet that is too large', () => {
    unleased.start([parsePrefixOrThrow('172.16.0.0/22')])
    for (const count of [0, 400, 400, 221]) {
      assert.equal(asked().length, count)
      unleased.handleScanResult({ answering: [], silentPorts: [7] })
    }
    assert.deepEqual(unleased.subnetsBeingSearched, [])
    unleased.start([parsePrefixOrThrow('172.16.0.0/16'), parsePrefixOrThrow('fd00::/64')])
    assert.deepEqual(unleased.subnetsBeingSearched, [])
  })
})
