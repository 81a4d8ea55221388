import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../../../simulations/parse-or-throw.ts'
import type { WireguardPeer } from '../../../../src/core/kernel/resources.ts'
import type { WireguardDevicePeer } from '../../../../src/core/paths/encryption/wireguard-peer-planner.ts'
import { WireguardPeerPlanner } from '../../../../src/core/paths/encryption/wireguard-peer-planner.ts'

const at = (text: string) => ({ address: parseAddressOrThrow(text), port: 7873 })
const first = at('10.0.0.1')
const second = at('10.0.0.2')
const learned = at('203.0.113.7')
const subnet = parsePrefixOrThrow('172.16.4.0/22')
const extra = parsePrefixOrThrow('10.9.0.0/16')
const common = { publicKey: 'a', allowed: [subnet], keepaliveSeconds: 0 }
const wanted: WireguardPeer = { ...common, endpoints: [first, second], failures: 0 }
const found: WireguardDevicePeer = { ...common, endpoint: learned, receivedBytes: 100 }

/** Returns the endpoint that each round writes. */
function endpointsWritten(
  ...rounds: readonly [Partial<WireguardPeer>, Partial<WireguardDevicePeer>][]
) {
  const peerPlanner = new WireguardPeerPlanner()
  assert.deepEqual(peerPlanner.planChanges([wanted], [found]), [])
  return rounds.map(
    ([desired, actual]) =>
      peerPlanner.planChanges([{ ...wanted, ...desired }], [{ ...found, ...actual }]).at(-1)
        ?.endpoint,
  )
}

describe("a peer's endpoint", () => {
  it('stays as it was learned when prefixes or addresses change', () => {
    assert.deepEqual(
      endpointsWritten([{ allowed: [subnet, extra] }, {}], [{ endpoints: [second] }, {}]),
      [undefined, undefined],
    )
  })

  it('stays through failed tests while packets arrive', () => {
    assert.deepEqual(
      endpointsWritten([{ failures: 1 }, {}], [{ failures: 2 }, { receivedBytes: 200 }]),
      [undefined, undefined],
    )
  })

  it('follows the record if it came from there', () => {
    assert.deepEqual(endpointsWritten([{ endpoints: [second] }, { endpoint: first }]), [second])
  })

  it('goes through all addresses while nothing arrives', () => {
    const fresh = { receivedBytes: 0 }
    assert.deepEqual(
      endpointsWritten(
        [{ failures: 1 }, {}],
        [{ failures: 2 }, {}],
        [{ failures: 3 }, fresh],
        [{ failures: 4 }, fresh],
      ),
      [undefined, first, second, first],
    )
  })

  it('changes if only requests for a handshake arrive, and takes a new address first', () => {
    const endpoints = [first, second, at('10.0.0.3')]
    assert.deepEqual(
      endpointsWritten([{ failures: 1 }, {}], [{ failures: 2, endpoints }, { receivedBytes: 396 }]),
      [undefined, endpoints[2]],
    )
  })

  it('survives the renewal of a hidden peer', () => {
    assert.deepEqual(endpointsWritten([{ failures: 1, endpoints: [] }, { receivedBytes: 0 }]), [
      learned,
    ])
  })
})

describe('a prefix', () => {
  it('goes without a change to its peer', () => {
    const [moved, removed, ...rest] = new WireguardPeerPlanner().planChanges(
      [wanted],
      [{ ...found, allowed: [subnet, extra] }],
    )
    assert.deepEqual(moved?.added, [extra])
    assert.equal(Buffer.from(moved.publicKey, 'base64').length, 32)
    assert.deepEqual([removed, ...rest], [{ publicKey: moved.publicKey, isRemoved: true }])
  })

  it('reaches its new peer before the old one goes', () => {
    const changes = new WireguardPeerPlanner().planChanges([{ ...wanted, publicKey: 'b' }], [found])
    assert.deepEqual(
      changes.map(({ publicKey, added }) => [publicKey, added]),
      [
        ['b', [subnet]],
        ['a', undefined],
      ],
    )
  })
})
