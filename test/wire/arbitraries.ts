/** Generates random node records and messages for property tests. All stay within the limits of the wire format. */

import { credentialLimits } from '../../src/core/admission/credential.ts'
import { type Address, address, addressBitLength, type Family } from '../../src/core/ip/address.ts'
import { type PackedAddressList, packAddresses } from '../../src/core/ip/address-list.ts'
import type { Pool } from '../../src/core/ip/pool.ts'
import { pathTestMessageKinds } from '../../src/core/paths/probe.ts'
import {
  createTombstoneFor,
  type NodeFailureState,
  type NodeRecord,
  type RecordOrTombstone,
  recordLimits,
  type SubnetClaim,
  type Tombstone,
  versionNumberLimits,
} from '../../src/core/records/record.ts'
import {
  type SyncMessage,
  syncLimits,
  type VersionStamp,
} from '../../src/core/vocabulary/sync-message.ts'
import { isPrintable } from '../../src/wire/shape.ts'
import {
  anyAddress,
  anyAddressOfFamily,
  anyPrefix,
  anySignedEntry,
  plainObjectArbitrary,
} from '../core/arbitraries.ts'
import { findNodeFixture, testNode } from '../core/fixtures.ts'
import { fc } from '../seed.ts'

const anyNaturalNumber = fc.oneof(fc.nat(), fc.constant(Number.MAX_SAFE_INTEGER))
const anyVersionNumber = fc.oneof(fc.nat(), fc.constant(versionNumberLimits.version))
const fence = fc.nat({ max: 2 ** 31 - 1 })
const name = fc
  .string({ unit: 'grapheme', maxLength: 20 })
  .filter((text) => text.length <= 64 && isPrintable(text))
export const anyNode = fc.integer({ min: 1, max: 5 }).map(testNode)
const version = plainObjectArbitrary({ incarnation: anyVersionNumber, seqno: anyVersionNumber })

const nextHops: fc.Arbitrary<Address[]> = fc
  .tuple(anyAddressOfFamily(4), anyAddressOfFamily(6), fc.constantFrom(0, 1, 2, 3))
  .map(([four, six, which]) => [
    ...((which & 1) === 1 ? [four] : []),
    ...((which & 2) === 2 ? [six] : []),
  ])

const certificate = fc.uint8Array({ maxLength: 200 })

/** Wraps the generator `body`, so that some of the objects it generates get a random `certificate` field. */
const withOptionalCertificate = <B extends object>(body: fc.Arbitrary<B>): fc.Arbitrary<B> =>
  fc
    .tuple(body, fc.option(certificate, { nil: undefined }))
    .map(([plain, credential]) => (credential ? { ...plain, certificate: credential } : plain))

const anyMultiaddr: fc.Arbitrary<string> = fc
  .tuple(anyAddress, fc.integer({ min: 1, max: 65_535 }))
  .map(([{ family, text }, port]) => `/ip${family}/${text}/tcp/${port}`)

const pool: fc.Arbitrary<Pool> = fc.tuple(anyPrefix, fc.nat(128)).map(([prefix, seed]) => ({
  prefix,
  subnetLength: prefix.length + (seed % (addressBitLength(prefix.family) - prefix.length + 1)),
}))

const claim: fc.Arbitrary<SubnetClaim> = plainObjectArbitrary({
  prefix: anyPrefix,
  fence,
  state: fc.constantFrom<SubnetClaim['state']>('tentative', 'confirmed'),
  used: fc.boolean(),
  confirmedAtMs: anyNaturalNumber,
})

const addressList: fc.Arbitrary<PackedAddressList> = fc
  .tuple(anyPrefix, fc.uniqueArray(fc.bigInt({ min: 0n, max: 2n ** 128n - 1n }), { maxLength: 12 }))
  .map(([prefix, numbers]) => {
    const size = prefix.last - prefix.first + 1n
    const values = [...new Set(numbers.map((each) => prefix.first + (each % size)))]
    const sorted = values.sort((a, b) => (a < b ? -1 : 1))
    return packAddresses(
      prefix,
      sorted.map((value) => address(prefix.family, value)),
    )
  })

const port = fc.nat(65_535)
const nodeId = anyNode.map(({ id }) => id)
const base64 = (length: number) =>
  fc
    .uint8Array({ minLength: length, maxLength: length })
    .map((bytes) => Buffer.from(bytes).toString('base64'))

const anyOptionalFields: fc.Arbitrary<Partial<NodeRecord>> = fc.record(
  {
    tunnel: plainObjectArbitrary({ port, isUsedOnLan: fc.boolean(), hasGateway: fc.boolean() }),
    paths: plainObjectArbitrary({
      probePort: port,
      mtu: anyNaturalNumber,
      publicAddresses: nextHops,
      alternates: fc.array(anyAddress, { maxLength: recordLimits.alternates }),
    }),
    lists: fc.uniqueArray(
      plainObjectArbitrary({ name, root: name, added: fc.string(), removed: fc.string() }),
      { maxLength: 3, selector: (head) => head.name },
    ),
    keys: plainObjectArbitrary({
      serial: anyNaturalNumber,
      proofs: fc.array(base64(18), { maxLength: recordLimits.keyProofs }),
    }),
    staged: fc.array(plainObjectArbitrary({ setting: name, isReady: fc.boolean() }), {
      maxLength: recordLimits.staged,
    }),
    nat: fc.oneof(
      plainObjectArbitrary({ outside: anyAddress, site: anyNaturalNumber }),
      plainObjectArbitrary({
        outside: anyAddress,
        site: anyNaturalNumber,
        former: fc.array(anyNaturalNumber, { maxLength: recordLimits.formerSites }),
      }),
    ),
    wireguard: plainObjectArbitrary({
      port,
      publicKey: base64(32),
      proof: base64(96),
      isRequired: fc.boolean(),
      isRelay: fc.boolean(),
      isUserspace: fc.boolean(),
      relays: fc.array(nodeId, { maxLength: recordLimits.relays }),
    }),
  },
  { requiredKeys: [] },
)

export const anyRecordAuthoredBy = (origin: NodeRecord['origin']): fc.Arbitrary<NodeRecord> =>
  fc
    .tuple(anyBaseRecordBy(origin), anyOptionalFields)
    .map(([record, optionalFields]) => ({ ...record, ...optionalFields }))

const anyBaseRecordBy = (origin: NodeRecord['origin']): fc.Arbitrary<NodeRecord> =>
  withOptionalCertificate(
    plainObjectArbitrary({
      kind: fc.constant('record' as const),
      origin: fc.constant(origin),
      cluster: name,
      version,
      name,
      bootedAtMs: anyNaturalNumber,
      nextHops,
      addresses: fc.array(anyMultiaddr, { maxLength: recordLimits.addresses }),
      pools: fc.array(pool, { maxLength: recordLimits.pools }),
      claims: fc.array(claim, { maxLength: recordLimits.claims }),
      extras: fc.array(anyPrefix, { maxLength: recordLimits.extras }),
      exclusions: fc.array(anyPrefix, { maxLength: recordLimits.exclusions }),
      witnessed: fc.uniqueArray(
        plainObjectArbitrary({ prefix: anyPrefix, holder: anyNode.map(({ id }) => id) }),
        { maxLength: recordLimits.witnessed, selector: ({ prefix }) => prefix.text },
      ),
      observed: fc.uniqueArray(
        plainObjectArbitrary({
          node: anyNode.map(({ id }) => id),
          incarnation: anyVersionNumber,
          observer: anyVersionNumber,
          state: fc.constantFrom<NodeFailureState>('agent-down', 'host-down', 'displaced'),
        }),
        { maxLength: recordLimits.observed, selector: ({ node: id }) => id },
      ),
      kept: fc.uniqueArray(addressList, {
        maxLength: recordLimits.kept,
        selector: ({ prefix }) => prefix.text,
      }),
      awarded: fc.array(
        fc.tuple(anyNode, addressList).map(([{ id }, list]) => ({ node: id, ...list })),
        { maxLength: recordLimits.awarded },
      ),
      draining: fc.boolean(),
      software: name,
      lists: fc.constant([]),
    }),
  )

export const anyTombstoneAuthoredBy = (author: Tombstone['author']): fc.Arbitrary<Tombstone> =>
  withOptionalCertificate(
    fc.tuple(anyNode, fc.boolean()).chain(([other, isLeave]) => {
      const writer = isLeave ? findNodeFixture(author) : other
      const reason = isLeave ? ('left' as const) : ('evicted' as const)
      return anyRecordAuthoredBy(writer.id)
        .map((record) => writer.signer(record))
        .filter(({ envelope }) => envelope.length <= recordLimits.recordBytes)
        .map((ended) => createTombstoneFor(ended, { reason, author }))
    }),
  )

export const anyRecordOrTombstoneByAuthor = (
  author: RecordOrTombstone['origin'],
): fc.Arbitrary<RecordOrTombstone> =>
  fc.oneof(anyRecordAuthoredBy(author), anyTombstoneAuthoredBy(author))

const digest = fc.bigInt(0n, 2n ** 64n - 1n).map((value) => value.toString(16).padStart(16, '0'))

const anyVersionStamp: fc.Arbitrary<VersionStamp> = fc
  .tuple(
    fc.oneof(
      anyNode.map(({ id }) => id as string),
      anyPrefix.map(({ text }) => text),
    ),
    anyNaturalNumber,
    anyNaturalNumber,
    digest,
  )
  .map(([id, first, second, hash]) => ({ id, version: [first, second], hash }))

const anyEntryWithTtl = fc.tuple(anySignedEntry, fc.nat()).map(([entry, remainMs]) => ({
  entry,
  remainMs: entry.body.kind === 'record' ? Number.POSITIVE_INFINITY : remainMs,
}))

const maybeAddress = fc.option(anyAddress, { nil: undefined })

const pathMessage = plainObjectArbitrary({
  type: fc.constant('path' as const),
  step: fc.constantFrom(...pathTestMessageKinds),
  family: fc.constantFrom<Family>(4, 6),
  candidate: name,
  test: anyNaturalNumber,
  mtu: anyNaturalNumber,
  seenAt: maybeAddress,
})

const delta = plainObjectArbitrary({
  type: fc.constant('delta' as const),
  carried: fc.array(anyEntryWithTtl, { maxLength: 6 }),
  want: fc.array(
    anyNode.map(({ id }) => id as string),
    { maxLength: 20 },
  ),
  last: fc.boolean(),
})

export const anySyncMessage: fc.Arbitrary<SyncMessage> = fc.oneof(
  pathMessage,
  fc
    .tuple(pathMessage, nodeId, nodeId)
    .map(([path, from, to]) => ({ ...path, relayed: { from, to } })),
  plainObjectArbitrary({
    type: fc.constant('nat' as const),
    dialled: anyMultiaddr,
    outside: maybeAddress,
  }),
  plainObjectArbitrary({
    type: fc.constantFrom('probe' as const, 'match' as const, 'agreed' as const),
    root: digest,
  }),
  plainObjectArbitrary({
    type: fc.constant('buckets' as const),
    root: digest,
    buckets: fc.array(digest, { maxLength: syncLimits.buckets }),
  }),
  plainObjectArbitrary({
    type: fc.constant('summary' as const),
    buckets: fc.array(fc.nat(syncLimits.buckets - 1), { maxLength: syncLimits.buckets }),
    stamps: fc.array(anyVersionStamp, { maxLength: 40 }),
    last: fc.boolean(),
  }),
  plainObjectArbitrary({
    type: fc.constant('trust' as const),
    digest,
    asks: fc.boolean(),
  }),
  plainObjectArbitrary({
    type: fc.constant('welcome' as const),
    subnets: fc.array(anyPrefix, { maxLength: 2 }),
  }),
  delta,
  delta.map((each) => ({ ...each, isSponsored: true as const })),
  plainObjectArbitrary({ type: fc.constant('clock' as const), wallMs: anyNaturalNumber }),
  plainObjectArbitrary({ type: fc.constant('survey' as const), query: digest }),
  plainObjectArbitrary({
    type: fc.constant('health' as const),
    query: digest,
    reports: fc.array(certificate, { maxLength: syncLimits.healthReports }),
  }),
  plainObjectArbitrary({
    type: fc.constant('papers' as const),
    credentials: fc.array(certificate, { maxLength: credentialLimits.perMessage }),
  }),
)
