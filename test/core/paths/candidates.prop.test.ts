/** Tests that two hosts agree on their tunnels without talking. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import {
  encryptedPathCandidates,
  tunnelPathCandidates,
} from '../../../src/core/paths/candidates.ts'
import type { UnderlayInfo } from '../../../src/core/records/record.ts'
import { fc } from '../../seed.ts'
import { parseAddressOrThrow, testNode } from '../fixtures.ts'

const tunnel = { port: 4790, isUsedOnLan: false, hasGateway: true }
const some = (...texts: string[]) => fc.shuffledSubarray(texts.map(parseAddressOrThrow))

const host = (n: number): fc.Arbitrary<UnderlayInfo> =>
  fc.record({
    origin: fc.constant(testNode(n).id),
    tunnel: fc.constant(tunnel),
    nextHops: some(`10.${n}.0.1`, `fd00:${n}::1`),
    paths: fc.record({
      probePort: fc.constant(7871),
      mtu: fc.constantFrom(1_280, 1_340, 9_000),
      publicAddresses: some(`203.0.113.${n}`),
      alternates: some('10.0.2.15', `192.168.0.${n}`, `fd01::${n}`),
    }),
  })

function listed(family: 4 | 6, here: UnderlayInfo, there: UnderlayInfo): string {
  const found = tunnelPathCandidates(family, { here, there })
  return typeof found === 'string' ? found : found.map(({ id, mtu }) => `${id} ${mtu}`).join()
}

it('both hosts list the same tunnels in the same order', () => {
  fc.assert(
    fc.property(host(1), host(2), fc.constantFrom(4, 6), (a, b, family) => {
      assert.equal(listed(family, a, b), listed(family, b, a))
      assert.doesNotMatch(listed(family, a, b), /10.0.2.15 10.0.2.15/)
    }),
    { numRuns: 2_000 },
  )
})

/** All sites have the same private network. */
const hidden = (n: number): fc.Arbitrary<UnderlayInfo> =>
  fc
    .tuple(
      fc.constantFrom(10, 11),
      fc.nat(2),
      fc.shuffledSubarray([5, 6, 7, 8].map((relay) => testNode(relay).id)),
    )
    .map(([last, site, relays]) => ({
      origin: testNode(n).id,
      nextHops: [parseAddressOrThrow(`192.168.1.${last}`)],
      nat: { outside: parseAddressOrThrow(`203.0.113.${site}`), site },
      wireguard: {
        port: 7873,
        publicKey: '',
        proof: '',
        relays,
        isRequired: true,
        isRelay: true,
        isUserspace: false,
      },
    }))

it('hidden hosts talk directly only within a site, and otherwise choose the same relay', () => {
  const chosen = (here: UnderlayInfo, there: UnderlayInfo): string => {
    const facts = { ifindex: 7, isOnLink: true, underlayOf: () => undefined }
    const found = encryptedPathCandidates(4, { here, there }, facts)
    return typeof found === 'string' ? found : found.map(({ id }) => id).join()
  }
  fc.assert(
    fc.property(hidden(1), hidden(2), (a, b) => {
      const areNeighbours =
        a.nat?.site === b.nat?.site && a.nextHops[0]?.text !== b.nextHops[0]?.text
      const common = a.wireguard?.relays.filter((one) => b.wireguard?.relays.includes(one)) ?? []
      const relayed = common.length > 0 ? common.map((one) => `relay ${one}`) : ['no-relay']
      assert.equal(chosen(a, b), chosen(b, a))
      assert.ok((areNeighbours ? ['wireguard'] : relayed).includes(chosen(a, b)))
    }),
    { numRuns: 2_000 },
  )
})
