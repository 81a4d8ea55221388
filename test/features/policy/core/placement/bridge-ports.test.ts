/** Tests which port a lease gets. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Lease, LeaseSource } from '../../../../../src/core/addresses/lease.ts'
import { matchLeasesToNewBridgePorts } from '../../../../../src/features/policy/core/placement/bridge-ports.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../../../core/fixtures.ts'
import { fakeBridgeAndPorts } from '../../fake-bridge.ts'

const leaseOf = (last: number, source: LeaseSource, more: Partial<Lease> = {}): Lease => ({
  attachment: { door: source, network: '', id: `${last}`, ifname: '' },
  address: parseAddressOrThrow(`10.0.0.${last}`),
  subnet: parsePrefixOrThrow('10.0.0.0/24'),
  name: '',
  sinceMs: 0,
  seenBy: '',
  mac: '',
  witness: { bootId: '', path: '', inode: '' },
  ...more,
})

/** `ports` and `answers`: hardware addresses by name, and by the last number of an address. */
function found(
  leases: Lease[],
  ports: Record<string, string>,
  answers: Record<number, string> = {},
): string {
  const links = fakeBridgeAndPorts({
    ports: Object.entries(ports).map(([name, mac]) => ({ name, mac, isVeth: true, siblings: [] })),
    answers: Object.entries(answers).map(([last, mac]) => ({ address: `10.0.0.${last}`, mac })),
  })
  return matchLeasesToNewBridgePorts(leases, links)
    .map(([{ attachment }, { name }]) => `${attachment.id} ${name}`)
    .join()
}

const bound = leaseOf(2, 'cni', { mac: 'a', port: { name: 'p1', mac: 'a' } })

test("both of Docker's leases get the port that has their hardware address", () => {
  const leases = [2, 3].map((last) => leaseOf(last, 'docker', { mac: 'b' }))
  assert.equal(found(leases, { p1: 'a', p2: 'b' }), '2 p2,3 p2')
})

test("a container that takes a new one's hardware address, or answers for it, does not get its lease", () => {
  assert.equal(found([bound, leaseOf(3, 'cni', { mac: 'b' })], { p1: 'b' }), '')
  assert.equal(found([bound, leaseOf(3, 'manual')], { p1: 'a' }, { 3: 'a' }), '')
  assert.equal(
    found([leaseOf(3, 'manual'), leaseOf(2, 'cni', { mac: 'a' })], { p1: 'a' }, { 3: 'a' }),
    '2 p1',
  )
})

test('of two new ports with the same hardware address, neither counts', () => {
  assert.equal(found([leaseOf(2, 'cni', { mac: 'a' })], { p1: 'a', p2: 'a' }), '')
})

test('leases by hand may share a port', () => {
  assert.equal(
    found([leaseOf(2, 'manual'), leaseOf(3, 'grpc')], { p1: 'a' }, { 2: 'a', 3: 'a' }),
    '2 p1,3 p1',
  )
})

test('a lease keeps its port while that exists', () => {
  assert.equal(found([bound], { p1: 'c', p2: 'a' }), '')
  assert.equal(found([bound], { p2: 'a' }), '2 p2')
})
