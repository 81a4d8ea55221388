/** Tests that encoded values decode to the same, and that forged ones are refused without an exception. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Packr } from 'msgpackr'
import { credentialLimits } from '../../src/core/admission/credential.ts'
import {
  type RecordOrTombstone,
  recordLimits,
  versionNumberLimits,
} from '../../src/core/records/record.ts'
import { syncLimits } from '../../src/core/vocabulary/sync-message.ts'
import { decodeEnvelope, encodeEntryBody, encodeEnvelope } from '../../src/wire/body.ts'
import {
  decodeAndVerifyEntry,
  decodeSignedEntryWithTtl,
  decodeSyncMessage,
  encodeSyncMessage,
  packSignedEntryWithTtl,
} from '../../src/wire/codec.ts'
import { hashEnvelope } from '../../src/wire/signature.ts'
import { VerifiedEntryCache } from '../../src/wire/verified-entry-cache.ts'
import { deriveWireguardKey } from '../../src/wire/wireguard-key.ts'
import { anySignedEntry } from '../core/arbitraries.ts'
import {
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../core/fixtures.ts'
import { fc } from '../seed.ts'
import { anyNode, anyRecordOrTombstoneByAuthor, anySyncMessage } from './arbitraries.ts'
import { signedEnvelope } from './signed.ts'

const packr = new Packr({ useRecords: false })
const author = testNode(1)
const stranger = testNode(2)

const codeOf = (packed: Uint8Array) => {
  const decoded = decodeAndVerifyEntry(packed)
  return decoded.ok ? 'ok' : decoded.code
}

const fieldsOf = (body: RecordOrTombstone): Record<string, unknown> =>
  packr.unpack(encodeEntryBody(body)) as Record<string, unknown>

/** Creates an envelope, signed by `writer`, whose payload was changed before signing. */
const altered = (
  body: RecordOrTombstone,
  change: Record<string, unknown>,
  writer: NodeFixture = author,
) => signedEnvelope(writer, packr.pack({ ...fieldsOf(body), ...change }))

describe('an entry', () => {
  it('decodes to the sealed body, whatever was decoded before', () => {
    const lasting = new VerifiedEntryCache()
    fc.assert(
      fc.property(
        anyNode.chain((of) => fc.tuple(fc.constant(of), anyRecordOrTombstoneByAuthor(of.id))),
        ([of, body]) => {
          const entry = of.signer(body)
          fc.pre(entry.envelope.length <= recordLimits.envelopeBytes)
          for (const verified of [new VerifiedEntryCache(), lasting]) {
            const decoded = decodeAndVerifyEntry(entry.envelope, verified)
            assert.ok(decoded.ok, decoded.ok ? '' : decoded.reason)
            assert.deepEqual(decoded.value, entry)
            assert.equal(decoded.value.hash, hashEnvelope(entry.envelope))
          }
        },
      ),
    )
  })

  it('fits with all that it may contain', () => {
    const prefix = (index: number) =>
      parsePrefixOrThrow(`2001:db8:aaaa:bbbb:cccc:dddd:${(0x1000 + index).toString(16)}:1111/128`)
    const ids = nodesInIdOrder(recordLimits.observed).map(({ id }) => id)
    const many = <T>(count: number, item: (index: number) => T) =>
      Array.from({ length: count }, (_, index) => item(index))
    const most = versionNumberLimits.version
    const record = makeRecord(author, {
      name: 'n'.repeat(recordLimits.nameLength),
      software: 's'.repeat(recordLimits.nameLength),
      addresses: many(
        recordLimits.addresses,
        () => '/ip6/2001:db8:aaaa:bbbb:cccc:dddd:eeee:ffff/tcp/65535',
      ),
      extras: many(recordLimits.extras, prefix),
      exclusions: many(recordLimits.exclusions, prefix),
      witnessed: many(recordLimits.witnessed, (index) => ({
        prefix: prefix(index),
        holder: author.id,
      })),
      observed: ids.map((id) => ({
        node: id,
        incarnation: most,
        observer: most,
        state: 'host-down',
      })),
      certificate: new Uint8Array(credentialLimits.bytes),
      nat: {
        outside: parseAddressOrThrow('2001:db8:aaaa:bbbb::'),
        site: most,
        isSeen: true,
        former: Array(recordLimits.formerSites).fill(most),
      },
      wireguard: {
        ...deriveWireguardKey(new Uint8Array(32), author.id).publicKeyWithProof,
        port: 65_535,
        isRequired: true,
        isRelay: true,
        isUserspace: true,
        relays: ids.slice(0, recordLimits.relays),
      },
    })
    assert.equal(codeOf(author.signer(record).envelope), 'ok')
    assert.equal(codeOf(stranger.signer(makeTombstone(record, stranger.id)).envelope), 'ok')
  })

  it('has the same bytes whenever one key seals one body', () => {
    const record = makeRecord(author)
    assert.deepEqual(author.signer(record), author.signer({ ...record }))
  })

  it('keeps no reference to the bytes that it was read from', () => {
    const { envelope, hash } = author.signer(makeRecord(author))
    const received = new Uint8Array(envelope)
    const decoded = decodeAndVerifyEntry(received)
    received.fill(0)
    assert.ok(decoded.ok)
    assert.equal(hashEnvelope(decoded.value.envelope), hash)
    assert.equal(decoded.value.envelope.buffer.byteLength, envelope.length)
  })

  it('keeps the fields of a newer version, byte for byte', () => {
    const envelope = altered(makeRecord(author), { protocol: 2, weather: { wind: [1, 'NW'] } })
    const decoded = decodeAndVerifyEntry(envelope)
    assert.ok(decoded.ok)
    assert.deepEqual(decoded.value.body, makeRecord(author))
    assert.deepEqual(decoded.value.envelope, envelope)
    const carried = decodeSignedEntryWithTtl(
      packSignedEntryWithTtl({ entry: decoded.value, remainMs: 5 }),
    )
    assert.deepEqual(carried?.entry.envelope, envelope)
  })

  it('keeps what a newer version appends to a claim', () => {
    const claims = [['172.16.4.0/22', 0, true, false, 1_000, 'more', 7]]
    const decoded = decodeAndVerifyEntry(altered(makeRecord(author), { claims }))
    assert.ok(decoded.ok && decoded.value.body.kind === 'record')
    assert.equal(decoded.value.body.claims[0]?.prefix.text, '172.16.4.0/22')
  })

  it('of an unknown kind is unsupported, which is no fault of its sender', () => {
    assert.equal(codeOf(altered(makeRecord(author), { kind: 'weather' })), 'unsupported')
  })

  it("belongs to its key's node, even if its record names another origin", () => {
    const decoded = decodeAndVerifyEntry(altered(makeRecord(author), { origin: stranger.id }))
    assert.ok(decoded.ok)
    assert.equal(decoded.value.body.origin, author.id)
  })
})

describe('a decoder', () => {
  it('refuses entries signed by another key', () => {
    const payload = encodeEntryBody(makeRecord(author))
    const { signature } = unpacked(stranger.signer(makeRecord(stranger)).envelope)
    const { publicKey } = author.keys
    assert.equal(codeOf(encodeEnvelope({ payload, publicKey, signature })), 'forged')
  })

  it('refuses an entry with any changed byte', () => {
    const { envelope } = author.signer(makeRecord(author))
    for (let at = 0; at < envelope.length; at += 1) {
      const changed = new Uint8Array(envelope)
      changed[at] = (changed[at] ?? 0) ^ 1
      assert.notEqual(codeOf(changed), 'ok', `byte ${at}`)
    }
  })

  it('verifies an entry once, and never confuses a different one with it', () => {
    const verified = new VerifiedEntryCache()
    const { envelope } = author.signer(makeRecord(author))
    const first = decodeAndVerifyEntry(envelope, verified)
    const again = decodeAndVerifyEntry(new Uint8Array(envelope), verified)
    assert.ok(first.ok && again.ok && again.value === first.value)
    for (let at = 0; at < envelope.length; at += 1) {
      const changed = new Uint8Array(envelope)
      changed[at] = (changed[at] ?? 0) ^ 1
      assert.ok(!decodeAndVerifyEntry(changed, verified).ok, `byte ${at}`)
    }
  })

  it('refuses the same signed payload in another encoding, because it would compete with itself', () => {
    const { envelope } = author.signer(makeRecord(author))
    const { payload, publicKey, signature } = unpacked(envelope)
    assert.equal(codeOf(packr.pack([payload, publicKey, signature])), 'ok')
    assert.equal(codeOf(packr.pack([payload, publicKey, signature, 1])), 'malformed')
    // A list of three, with a length of 16 bits.
    const longer = new Uint8Array([0xdc, 0, 3, ...envelope.subarray(1)])
    assert.equal(codeOf(longer), 'malformed')
  })

  it('refuses a leave of another node', () => {
    const leave = makeTombstone(makeRecord(stranger))
    assert.equal(codeOf(signedEnvelope(author, encodeEntryBody(leave))), 'malformed')
    assert.equal(codeOf(signedEnvelope(stranger, encodeEntryBody(leave))), 'ok')
    const eviction = { ...leave, reason: 'evicted' as const }
    assert.equal(codeOf(signedEnvelope(author, encodeEntryBody(eviction))), 'ok')
  })

  it('refuses a tombstone whose record its node did not sign', () => {
    const record = makeRecord(stranger)
    const { payload, publicKey } = unpacked(stranger.signer(record).envelope)
    const envelope = encodeEnvelope({ payload, publicKey, signature: new Uint8Array(64) })
    const ended = { body: record, envelope, hash: '' }
    const forgery = { ...makeTombstone(record, author.id), ended }
    assert.equal(codeOf(signedEnvelope(author, encodeEntryBody(forgery))), 'forged')
    const nested = { ...forgery, ended: { ...author.signer(makeTombstone(record)), body: record } }
    assert.equal(codeOf(signedEnvelope(author, encodeEntryBody(nested))), 'malformed')
  })

  it('refuses entries that are too long', () => {
    const addresses = Array.from({ length: recordLimits.addresses }, () => longestAddress)
    const longest = makeRecord(author, { addresses, name: 'n'.repeat(recordLimits.nameLength) })
    assert.equal(codeOf(author.signer(longest).envelope), 'ok')
    for (const more of [
      { name: 'n'.repeat(recordLimits.nameLength + 1) },
      { addresses: [...addresses, longestAddress] },
      { addresses: [`${longestAddress}0`] },
      {
        extras: Array.from({ length: recordLimits.extras + 1 }, () =>
          parsePrefixOrThrow('10.0.0.0/8'),
        ),
      },
      { nextHops: [author.nextHop, stranger.nextHop] },
    ]) {
      assert.equal(codeOf(author.signer(makeRecord(author, more)).envelope), 'malformed')
    }
    assert.equal(
      codeOf(altered(makeRecord(author), { padding: 'x'.repeat(recordLimits.recordBytes) })),
      'malformed',
    )
  })

  it('refuses names that control a terminal, hide or are reversed', () => {
    for (const name of [
      'h\u0000',
      '\u001b[2J',
      'a\nb',
      '\u202eevil',
      'a\u200bb',
      '\u00ad',
      '\ufeff',
      '\u2028',
    ]) {
      for (const field of ['name', 'software', 'cluster']) {
        assert.equal(codeOf(altered(makeRecord(author), { [field]: name })), 'malformed', field)
      }
    }
    assert.equal(codeOf(altered(makeRecord(author), { name: 'Hôte 7 (東京)' })), 'ok')
  })

  it('refuses addresses other than one spelling of address and port', () => {
    for (const address of [
      '',
      'x',
      '/ip4/10.0.1.1',
      '/ip4/10.0.1.1/tcp/0',
      '/ip4/10.0.1.1/tcp/65536',
      '/ip4/10.0.1.1/tcp/07871',
      '/ip4/10.0.1.01/tcp/1',
      '/ip4/fd00::1/tcp/1',
      '/ip6/10.0.1.1/tcp/1',
      '/ip6/FD00::1/tcp/1',
      '/ip6/fd00:0::1/tcp/1',
      '/dns4/host/tcp/1',
      '/ip4/10.0.1.1/udp/1',
      '/ip4/10.0.1.1/tcp/1/p2p/x',
      '/ip4/10.0.1.1/tcp/1/',
    ]) {
      assert.equal(
        codeOf(altered(makeRecord(author), { addresses: [address] })),
        'malformed',
        address,
      )
    }
    for (const address of ['/ip4/10.0.1.1/tcp/1', '/ip6/fd00::1/tcp/65535'])
      assert.equal(codeOf(altered(makeRecord(author), { addresses: [address] })), 'ok', address)
  })

  it('remembers no author before its signature is checked', () => {
    const verified = new VerifiedEntryCache()
    const { publicKey } = author.keys
    const { payload } = decodeEnvelope(author.signer(makeRecord(author)).envelope)
    const forgery = encodeEnvelope({ payload, publicKey, signature: new Uint8Array(64) })
    assert.equal(decodeAndVerifyEntry(forgery, verified).ok, false)
    assert.notEqual(verified.signerFor(publicKey), verified.signerFor(publicKey))
    assert.equal(
      decodeAndVerifyEntry(author.signer(makeRecord(author)).envelope, verified).ok,
      true,
    )
    assert.equal(verified.signerFor(publicKey), verified.signerFor(publicKey))
  })

  it('asks its caller before it checks a signature, reports forgeries, and charges nothing for known entries', () => {
    const verified = new VerifiedEntryCache()
    const reported: string[] = []
    const limit = (may: boolean) => ({
      mayVerify() {
        reported.push('asked')
        return may
      },
      recordForgery: () => void reported.push('forged'),
    })
    const { envelope } = author.signer(makeRecord(author))
    const { payload } = decodeEnvelope(envelope)
    const { publicKey } = author.keys
    const forgery = encodeEnvelope({ payload, publicKey, signature: new Uint8Array(64) })
    const refused = decodeAndVerifyEntry(forgery, verified, limit(false))
    assert.equal(refused.ok ? 'ok' : refused.code, 'overdrawn')
    const forged = decodeAndVerifyEntry(forgery, verified, limit(true))
    assert.equal(forged.ok ? 'ok' : forged.code, 'forged')
    assert.equal(decodeAndVerifyEntry(envelope, verified, limit(true)).ok, true)
    assert.equal(decodeAndVerifyEntry(envelope, verified, limit(false)).ok, true)
    assert.deepEqual(reported, ['asked', 'asked', 'forged', 'asked'])
  })

  it('refuses every field of the wrong type', () => {
    const strange = [undefined, null, -1, 1.5, 2 ** 60, 2n ** 63n, '', 'x', [], {}, [null], NaN]
    for (const body of [makeRecord(author), makeTombstone(makeRecord(author))]) {
      for (const field of Object.keys(fieldsOf(body))) {
        for (const value of strange) {
          const decoded = decodeAndVerifyEntry(altered(body, { [field]: value }))
          if (!decoded.ok) continue
          // If it is accepted, it must be a valid value of that type.
          assert.deepEqual(
            decodeAndVerifyEntry(signedEnvelope(author, encodeEntryBody(decoded.value.body))).ok,
            true,
          )
        }
      }
    }
    for (const wrong of [
      { version: [1] },
      { version: [1, 2, 3] },
      { version: [1, -2] },
      { pools: [['172.16.0.0/12', 11]] },
      { pools: [['172.16.0.0/12', 33]] },
      { pools: [['172.16.1.0/12', 22]] },
      { claims: [['172.16.0.0/22', 0, 1, false, 0]] },
      { claims: [['172.16.0.0/022', 0, true, false, 0]] },
      { nextHops: ['10.0.0.01'] },
      { nextHops: ['FD00::1'] },
      { exclusions: ['172.16.0.1/16'] },
      { draining: 0 },
    ]) {
      assert.equal(codeOf(altered(makeRecord(author), wrong)), 'malformed', JSON.stringify(wrong))
    }
  })

  it('refuses msgpack extensions in place of plain values', () => {
    const extended = new Packr({ useRecords: false, structuredClone: true, moreTypes: true })
    for (const value of [new Date(), new Set(['a']), new Map(), /x/, new Error('x')]) {
      assert.notEqual(codeOf(signedEnvelope(author, extended.pack(value))), 'ok')
      const fields = { ...fieldsOf(makeRecord(author)), name: value }
      assert.equal(codeOf(signedEnvelope(author, extended.pack(fields))), 'malformed')
      assert.ok(!decodeSyncMessage(extended.pack(value)).ok)
      assert.ok(!decodeSyncMessage(extended.pack(['probe', value])).ok)
    }
    // Record definitions, and an unused type byte.
    for (const bytes of [[0xd4, 0x72, 0x40, 0x90], [0xc1], [0xc7, 0, 0x72], [0xd9, 0xff]]) {
      assert.equal(codeOf(signedEnvelope(author, new Uint8Array(bytes))), 'malformed')
      assert.equal(codeOf(new Uint8Array(bytes)), 'malformed')
      assert.ok(!decodeSyncMessage(new Uint8Array(bytes)).ok)
    }
  })

  it('is not affected by prototypes', () => {
    const packed = packr.pack(JSON.parse('{"__proto__": {"kind": "record"}, "protocol": 1}'))
    assert.notEqual(codeOf(signedEnvelope(author, packed)), 'ok')
    assert.equal(({} as Record<string, unknown>).kind, undefined)
  })

  it('does not throw on deep nesting', () => {
    for (const depth of [100, 1_000, 16_000]) {
      const nested = new Uint8Array(depth + 1).fill(0x91)
      nested[depth] = 0xc0
      assert.equal(codeOf(nested), 'malformed')
      assert.ok(!decodeSyncMessage(nested).ok)
      assert.notEqual(codeOf(signedEnvelope(author, nested.subarray(0, 16_000))), 'ok')
    }
  })

  it('does not throw on lengths beyond the end', () => {
    for (const type of [
      0xc4, 0xc5, 0xc6, 0xc7, 0xc8, 0xc9, 0xd9, 0xda, 0xdb, 0xdc, 0xdd, 0xde, 0xdf,
    ]) {
      const bytes = new Uint8Array([type, 0xff, 0xff, 0xff, 0xff])
      assert.equal(codeOf(bytes), 'malformed')
      assert.ok(!decodeSyncMessage(bytes).ok)
    }
  })

  it('never throws, whatever bytes it is given', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 300 }), (bytes) => {
        assert.ok(!decodeAndVerifyEntry(bytes).ok)
        decodeSyncMessage(bytes)
      }),
      { numRuns: 2_000 },
    )
  })

  it('never throws on damaged entries, or accepts them', () => {
    const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 8 })
    fc.assert(
      fc.property(anySignedEntry, damage, fc.nat(), ({ envelope }, changes, cut) => {
        const damaged = new Uint8Array(envelope)
        for (const [at, value] of changes) damaged[at % damaged.length] = value
        if (Buffer.compare(damaged, envelope) !== 0) assert.ok(!decodeAndVerifyEntry(damaged).ok)
        assert.ok(!decodeAndVerifyEntry(envelope.subarray(0, cut % envelope.length)).ok)
        assert.ok(!decodeAndVerifyEntry(new Uint8Array([...envelope, 0xc0])).ok)
      }),
      { numRuns: 500 },
    )
  })
})

describe('a message', () => {
  it('decodes to what was encoded', () => {
    fc.assert(
      fc.property(anySyncMessage, (original) => {
        assert.deepEqual(decodeSyncMessage(encodeSyncMessage(original)), {
          ok: true,
          value: original,
        })
      }),
    )
  })

  it('never throws when it was damaged', () => {
    fc.assert(
      fc.property(anySyncMessage, fc.nat(), fc.nat(255), (original, at, value) => {
        const packed = encodeSyncMessage(original)
        packed[at % packed.length] = value
        decodeSyncMessage(packed)
        decodeSyncMessage(packed.subarray(0, at % packed.length))
      }),
      { numRuns: 500 },
    )
  })

  it('continues without the entries that it cannot read', () => {
    const good = author.signer(makeRecord(author))
    const newer = altered(makeRecord(stranger), { kind: 'weather' }, stranger)
    const forged = new Uint8Array(good.envelope)
    forged[forged.length - 1] = (forged[forged.length - 1] ?? 0) ^ 1
    const packed = packr.pack([
      'delta',
      [newer, forged, good.envelope].map((envelope) => [envelope, null]),
      [],
      true,
    ])
    const decoded = decodeSyncMessage(packed)
    assert.ok(decoded.ok && decoded.value.type === 'delta')
    assert.deepEqual(
      decoded.value.carried.map(({ entry }) => entry.hash),
      [good.hash],
    )
  })

  it('of an unknown type is unsupported', () => {
    const decoded = decodeSyncMessage(packr.pack(['gossip', 1, 2]))
    assert.equal(decoded.ok ? '' : decoded.code, 'unsupported')
  })

  it('is refused beyond its limits', () => {
    const stamp = ['x', 1, 1, '']
    const tooMany = Array.from({ length: syncLimits.stamps + 1 }, () => stamp)
    for (const fields of [
      ['summary', [], tooMany, true],
      ['summary', Array.from({ length: syncLimits.buckets + 1 }, () => 0), [], true],
      ['delta', [], Array.from({ length: syncLimits.wants + 1 }, () => 'x'), true],
      ['probe', 'x'.repeat(65)],
      ['buckets', 'x', Array.from({ length: syncLimits.buckets + 1 }, () => 'x')],
    ]) {
      assert.equal(decodeSyncMessage(packr.pack(fields)).ok, false, String(fields[0]))
    }
    const long = packr.pack(['probe', 'x', 'y'.repeat(syncLimits.messageBytes)])
    assert.equal(decodeSyncMessage(long).ok, false)
  })
})

function unpacked(envelope: Uint8Array) {
  const [payload, publicKey, signature] = packr.unpack(new Uint8Array(envelope)) as [
    Uint8Array,
    Uint8Array,
    Uint8Array,
  ]
  return { payload, publicKey, signature }
}

/** The longest possible address. */
const longestAddress = '/ip6/1111:1111:1111:1111:1111:1111:1111:1111/tcp/65535'
