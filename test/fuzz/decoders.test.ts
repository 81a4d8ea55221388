/** Fuzzes the base's decoders: none throws unexpectedly, and accepted values survive another round trip. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeHeartbeat, encodeHeartbeat } from '../../src/adapters/libp2p/heartbeat-frame.ts'
import { leaseFromRow } from '../../src/adapters/store/lease-database.ts'
import {
  decodeCachedNodeEntries,
  decodeOwnState,
  decodeStateFile,
  encodeStateFile,
  packCachedNodeEntries,
  packOwnState,
} from '../../src/adapters/store/state-file-codec.ts'
import { isRecord, type RecordOrTombstone } from '../../src/core/records/record.ts'
import type { SyncMessage } from '../../src/core/vocabulary/sync-message.ts'
import { AddressParseCache } from '../../src/wire/address-parse-cache.ts'
import { decodeEntryBody, type EntryDecodingContext, encodeEntryBody } from '../../src/wire/body.ts'
import { decodeAndVerifyEntry, decodeSyncMessage, encodeSyncMessage } from '../../src/wire/codec.ts'
import {
  formatCredential,
  formatJoinToken,
  parseCredentials,
  parseJoinToken,
} from '../../src/wire/credential.ts'
import { pack, unpack } from '../../src/wire/packing.ts'
import { MalformedError } from '../../src/wire/shape.ts'
import { deriveWireguardKey } from '../../src/wire/wireguard-key.ts'
import {
  certificateFor,
  certificateFromToken,
  makeJoinToken,
  makeRevocation,
  verifyTestCredential,
} from '../core/admission/operator.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../core/fixtures.ts'
import { fuzz, ignoreExpectedErrors } from './fuzz.ts'
import { type FuzzRandom, mutateBytes, mutateValue } from './mutate.ts'

const author = testNode(1)
const bodies: readonly RecordOrTombstone[] = [
  makeRecord(author, {
    claims: [makeClaim('172.16.4.0/22'), makeClaim('fd00:0:0:4::/64', { state: 'tentative' })],
    pools: [
      { prefix: parsePrefixOrThrow('172.16.0.0/12'), subnetLength: 22 },
      { prefix: parsePrefixOrThrow('fd00::/48'), subnetLength: 64 },
    ],
    nextHops: [parseAddressOrThrow('10.0.1.1'), parseAddressOrThrow('fd00::1')],
    addresses: ['/ip4/10.0.1.1/tcp/7871', '/ip6/fd00::1/tcp/7871'],
    extras: [parsePrefixOrThrow('10.9.0.0/16'), parsePrefixOrThrow('fd09::/64')],
    exclusions: [parsePrefixOrThrow('172.16.0.0/24')],
    certificate: certificateFor(author),
  }),
  makeRecord(author, {
    tunnel: { port: 4790, isUsedOnLan: false, hasGateway: true },
    paths: {
      probePort: 7871,
      mtu: 1_500,
      publicAddresses: [],
      alternates: [parseAddressOrThrow('10.0.2.1')],
    },
    nat: { outside: parseAddressOrThrow('203.0.113.7'), site: 7 },
    wireguard: {
      ...deriveWireguardKey(new Uint8Array(32), author.id).publicKeyWithProof,
      port: 7873,
      isRequired: true,
      isRelay: true,
      isUserspace: false,
      relays: [testNode(2).id],
    },
  }),
  makeTombstone(makeRecord(author, { claims: [makeClaim('172.16.4.0/22')] })),
  makeTombstone(makeRecord(testNode(2), { claims: [makeClaim('172.16.8.0/22')] }), author.id),
]
const entries = bodies.map((body) => author.signer(body))
const carried = entries.map((entry) => ({
  entry,
  remainMs: entry.body.kind === 'record' ? Number.POSITIVE_INFINITY : 1_000,
}))
const digest = '0123456789abcdef'
/** The type makes sure that each kind of message has a seed. */
const messageSeeds: { [Message in SyncMessage as Message['type']]: Omit<Message, 'type'> } = {
  probe: { root: digest },
  match: { root: digest },
  agreed: { root: digest },
  buckets: { root: digest, buckets: [digest, digest] },
  summary: {
    buckets: [1, 2],
    stamps: [{ id: author.id, version: [1, 1], hash: digest }],
    last: true,
  },
  delta: { carried, want: [author.id], last: true },
  welcome: { subnets: [parsePrefixOrThrow('172.16.4.0/22')] },
  clock: { wallMs: 1_000 },
  nat: { dialled: '/ip4/10.0.1.1/tcp/7871', outside: parseAddressOrThrow('203.0.113.7') },
  path: {
    step: 'check',
    family: 4,
    candidate: 'wireguard',
    test: 1,
    mtu: 1_420,
    relayed: { from: author.id, to: testNode(2).id },
  },
  trust: { digest, asks: true },
  papers: { credentials: [certificateFor(author)] },
  survey: { query: digest },
  health: { query: digest, reports: [Buffer.from(digest)] },
  'want-pages': { id: 1, lists: [{ node: author.id, name: 'names', hashes: [digest, ''] }] },
  pages: { id: 1, lists: [[[3, '172.16.4.2 db\n172.16.4.3 web']], []], isCut: false },
}
const messages = Object.entries(messageSeeds).map(([type, fields]) =>
  encodeSyncMessage({ type, ...fields } as SyncMessage),
)
const own = {
  entry: entries[0],
  incarnation: 3,
  announced: [parsePrefixOrThrow('10.9.0.0/16')],
  gateways: [{ link: 'starling0', address: parseAddressOrThrow('172.16.4.1'), length: 22 }],
  certificate: certificateFor(author),
  credentials: [makeRevocation(author)],
}
const row = {
  address: '172.16.4.2',
  subnet: '172.16.4.0/22',
  door: 'cni',
  network: 'n',
  id: 'c1',
  ifname: 'eth0',
  name: 'x',
  since_ms: 1_000,
  boot_id: 'b',
  netns_path: '/run/netns/c1',
  netns_inode: '4:1',
  seen_by: '',
  mac: '',
  released_ms: null,
}

const context: EntryDecodingContext = {
  parseCache: new AddressParseCache(),
  decodeRevokedRecord(envelope) {
    const decoded = decodeAndVerifyEntry(envelope)
    if (!decoded.ok || !isRecord(decoded.value)) throw new MalformedError('no record')
    return decoded.value
  },
}

const credentials = [
  certificateFor(author),
  makeRevocation(author),
  certificateFromToken(makeJoinToken(1), author),
]
const credentialsText = Buffer.from(
  `${formatCredential(certificateFor(author))}\n${formatJoinToken(makeJoinToken(1))}`,
)

/** Half of the inputs are changed values, packed. The other half are packed values with changed bytes. */
const packedChange = (value: unknown, random: FuzzRandom): Uint8Array =>
  random.next() < 0.5 ? pack(mutateValue(value, random)) : mutateBytes(pack(value), random)

test('each seed of a message is valid', () => {
  for (const packed of messages) assert.ok(decodeSyncMessage(packed).ok, `${unpack(packed)}`)
})

fuzz({
  envelope(random) {
    const decoded = decodeAndVerifyEntry(
      packedChange(unpack(random.pick(entries).envelope), random),
    )
    if (decoded.ok) assert.ok(entries.some(({ hash }) => hash === decoded.value.hash))
  },
  body(random) {
    const value = unpack(encodeEntryBody(random.pick(bodies)))
    const body = ignoreExpectedErrors([MalformedError], () =>
      decodeEntryBody(packedChange(value, random), author.id, context),
    )
    if (body) assert.deepEqual(decodeEntryBody(encodeEntryBody(body), author.id, context), body)
  },
  message(random) {
    const decoded = decodeSyncMessage(packedChange(unpack(random.pick(messages)), random))
    if (!decoded.ok) return
    assert.deepEqual(decodeSyncMessage(encodeSyncMessage(decoded.value)), decoded)
  },
  beat(random) {
    const bytes = mutateBytes(encodeHeartbeat({ isPing: true, digest }), random)
    const beat = decodeHeartbeat(bytes)
    if (beat) assert.deepEqual(Buffer.from(encodeHeartbeat(beat)), Buffer.from(bytes))
  },
  frame(random) {
    const file = { kind: 'own', owner: author.id } as const
    const bytes = mutateBytes(encodeStateFile({ ...file, contents: packOwnState(own) }), random)
    decodeStateFile(Buffer.from(bytes), file)
  },
  'own state'(random) {
    const read = ignoreExpectedErrors([MalformedError], () =>
      decodeOwnState(mutateValue(packOwnState(own), random)),
    )
    if (read) assert.deepEqual(decodeOwnState(packOwnState(read)), read)
  },
  'known nodes'(random) {
    const one = [random.pick(carried)]
    const read = ignoreExpectedErrors([MalformedError], () =>
      decodeCachedNodeEntries(mutateValue(packCachedNodeEntries(one), random)),
    )
    if (read) assert.deepEqual(decodeCachedNodeEntries(packCachedNodeEntries(read)), read)
  },
  credential(random) {
    const bytes = mutateBytes(random.pick(credentials), random)
    const credential = verifyTestCredential(bytes)
    if (typeof credential === 'object')
      assert.ok(credentials.some((each) => Buffer.compare(each, bytes) === 0))
  },
  'papers as text'(random) {
    const changed = Buffer.from(mutateBytes(credentialsText, random)).toString('latin1')
    for (const line of changed.split('\n')) {
      parseCredentials(line)
      parseJoinToken(line)
    }
  },
  lease(random) {
    const changed = mutateValue(row, random)
    if (typeof changed !== 'object' || changed === null) return
    const lease = leaseFromRow(changed as Record<string, unknown>)
    if (lease) assert.ok(Number.isSafeInteger(lease.sinceMs))
  },
})
