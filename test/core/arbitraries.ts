/** fast-check generators for the core's types, such as addresses, prefixes and node records. */

import { type Address, address, addressBitLength, type Family } from '../../src/core/ip/address.ts'
import { type Prefix, prefix } from '../../src/core/ip/prefix.ts'
import type {
  NodeRecord,
  SignedEntry,
  SubnetClaim,
  Tombstone,
} from '../../src/core/records/record.ts'
import { createTombstoneFor } from '../../src/core/records/record.ts'
import { fc } from '../seed.ts'
import {
  defaultPool,
  findNodeFixture,
  makeRecord,
  parsePrefixOrThrow,
  testNode,
} from './fixtures.ts'

/**
 * Like `fc.record`, but never generates null-prototype objects, which would not deep-equal decoded values or literals.
 */
export const plainObjectArbitrary = <T>(
  model: { [K in keyof T]: fc.Arbitrary<T[K]> },
): fc.Arbitrary<T> => fc.record(model, { noNullPrototype: true }) as fc.Arbitrary<T>

export const anyFamily = fc.constantFrom<Family>(4, 6)

export const anyAddressOfFamily = (family: Family): fc.Arbitrary<Address> =>
  fc
    .oneof(
      fc.bigInt(0n, (1n << BigInt(addressBitLength(family))) - 1n),
      // Also generate addresses with many zero groups, because runs of zeros are the hardest case for formatting.
      fc
        .array(fc.constantFrom<bigint[]>(0n, 0n, 0n, 1n, 0x80n, 0xffn, 0xffffn), {
          minLength: family === 4 ? 2 : 8,
          maxLength: family === 4 ? 2 : 8,
        })
        .map((groups) => groups.reduce((value, group) => (value << 16n) | group, 0n)),
    )
    .map((value) => address(family, value))

export const anyAddress = anyFamily.chain(anyAddressOfFamily)

/** Generates prefixes that often contain or equal each other. Only the first byte and the prefix length vary. */
export const anyOverlappingPrefix: fc.Arbitrary<Prefix> = anyFamily.chain((family) =>
  fc
    .tuple(fc.integer({ min: 0, max: 255 }), fc.integer({ min: 0, max: addressBitLength(family) }))
    .map(([value, length]) =>
      prefix(family, BigInt(value) << BigInt(addressBitLength(family) - 8), length),
    ),
)

export const anyPrefix: fc.Arbitrary<Prefix> = anyFamily.chain((family) =>
  fc
    .tuple(anyAddressOfFamily(family), fc.integer({ min: 0, max: addressBitLength(family) }))
    .map(([{ value }, length]) => prefix(family, value, length)),
)

/** Generates subnets of different lengths within 172.16.0.0/18, so that they overlap. */
export const anyOverlappingSubnet: fc.Arbitrary<Prefix> = fc
  .tuple(fc.integer({ min: 0, max: 63 }), fc.constantFrom(19, 20, 22, 22, 22, 24))
  .map(([index, length]) =>
    prefix(4, parsePrefixOrThrow('172.16.0.0/18').first + (BigInt(index) << 8n), length),
  )

export const anyClaim: fc.Arbitrary<SubnetClaim> = plainObjectArbitrary({
  prefix: anyOverlappingSubnet,
  fence: fc.integer({ min: 0, max: 3 }),
  state: fc.constantFrom<SubnetClaim['state']>('tentative', 'confirmed'),
  used: fc.boolean(),
  // The small timestamps stand for hosts whose clock was never set, and the large ones for hosts with a correct clock.
  confirmedAtMs: fc.constantFrom(1, 2, 1_700_000_000_001, 1_700_000_000_002),
}).map((claim) => (claim.state === 'tentative' ? { ...claim, confirmedAtMs: 0 } : claim))

const anyNode = fc.integer({ min: 1, max: 8 }).map(testNode)
const anyVersion = plainObjectArbitrary({
  incarnation: fc.integer({ min: 1, max: 3 }),
  seqno: fc.integer({ min: 1, max: 3 }),
})

/**
 * Generates signed records from a set of eight nodes. The name varies, so that two records can have the same version
 * but different contents.
 */
export const anySignedRecord: fc.Arbitrary<SignedEntry<NodeRecord>> = plainObjectArbitrary({
  node: anyNode,
  version: anyVersion,
  claim: anyClaim,
  name: fc.constantFrom('a', 'b', 'c'),
}).map(({ node, version: of, claim, name }) =>
  node.signer(
    makeRecord(node, {
      version: of,
      name,
      claims: [claim],
      pools: [{ ...defaultPool, subnetLength: claim.prefix.length }],
    }),
  ),
)

export const anySignedTombstone: fc.Arbitrary<SignedEntry<Tombstone>> = plainObjectArbitrary({
  ended: anySignedRecord,
  author: anyNode,
  isLeave: fc.boolean(),
}).map(({ ended, author, isLeave }) => {
  const writer = isLeave ? findNodeFixture(ended.body.origin) : author
  const reason = isLeave ? ('left' as const) : ('evicted' as const)
  return writer.signer(createTombstoneFor(ended, { reason, author: writer.id }))
})

export const anySignedEntry: fc.Arbitrary<SignedEntry> = fc.oneof(
  { weight: 2, arbitrary: anySignedRecord },
  { weight: 1, arbitrary: anySignedTombstone },
)
