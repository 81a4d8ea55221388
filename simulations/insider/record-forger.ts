/** Creates records and tombstones with valid signatures and any content. */

import { base58btc } from 'multiformats/bases/base58'
import type { Pool } from '../../src/core/ip/pool.ts'
import type {
  NodeId,
  NodeRecord,
  SignedEntry,
  SubnetClaim,
  Tombstone,
} from '../../src/core/records/record.ts'
import { createTombstoneFor } from '../../src/core/records/record.ts'
import { encodeEntryBody, encodeEnvelope } from '../../src/wire/body.ts'
import { createEntrySigner, type KeyPair, keyPairFromSeed } from '../../src/wire/signature.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../parse-or-throw.ts'

/** The attacker's environment. */
export interface RecordForgerDeps {
  readonly cluster: string
  readonly port: number
  /** Address of the attacker's host. */
  readonly address: string
  readonly pool: Pool
  /** The attacker's one certified identity, if it has one. The identities that it invents have no certificate. */
  readonly membership?: {
    readonly node: NodeId
    readonly name: string
    readonly certificate: Uint8Array
  }
  randomBytes(count: number): Uint8Array
  wallMs(): number
}

export class RecordForger {
  readonly deps: RecordForgerDeps
  #seqno = 0

  constructor(deps: RecordForgerDeps) {
    this.deps = deps
  }

  newKeys(): KeyPair {
    return keyPairFromSeed(this.deps.randomBytes(32))
  }

  /** Creates a normal record with a next hop on the attacker's host. `overrides` overrides fields. */
  record(keys: KeyPair, overrides: Partial<NodeRecord> = {}): SignedEntry<NodeRecord> {
    this.#seqno += 1
    const { cluster, address, port, pool, membership } = this.deps
    const name = membership?.node === keys.id ? membership.name : `x-${keys.id.slice(-6)}`
    return createEntrySigner(keys)({
      kind: 'record',
      origin: keys.id,
      cluster,
      // `seqno` rises with each call, so that this record supersedes those forged earlier.
      version: { incarnation: 1, seqno: this.#seqno },
      name,
      bootedAtMs: this.deps.wallMs(),
      nextHops: [parseAddressOrThrow(address)],
      addresses: [`/ip4/${address}/tcp/${port}`],
      pools: [pool],
      claims: [],
      extras: [],
      exclusions: [],
      witnessed: [],
      observed: [],
      kept: [],
      awarded: [],
      draining: false,
      software: 'hostile',
      lists: [],
      ...this.#certificateOf(keys),
      ...overrides,
    })
  }

  /** Creates a tombstone that declares the node of `record` gone, and signs the tombstone with `keys`. */
  tombstone(
    keys: KeyPair,
    record: SignedEntry<NodeRecord>,
    reason: Tombstone['reason'] = 'evicted',
  ): SignedEntry {
    return createEntrySigner(keys)(
      createTombstoneFor(record, { reason, author: keys.id, ...this.#certificateOf(keys) }),
    )
  }

  /**
   * Creates a tombstone for a fabricated record. The record gets a bogus signature, because the node that it names
   * never signed it.
   */
  tombstoneForFakeRecord(keys: KeyPair, record: NodeRecord): SignedEntry {
    const signature = Buffer.alloc(64, 1)
    const publicKey = base58btc.baseDecode(record.origin).slice(-32)
    const envelope = encodeEnvelope({ payload: encodeEntryBody(record), publicKey, signature })
    return this.tombstone(keys, { body: record, envelope, hash: '' })
  }

  #certificateOf({ id }: KeyPair): { certificate?: Uint8Array } {
    const { membership } = this.deps
    return membership?.node === id ? { certificate: membership.certificate } : {}
  }

  claim(prefix: string, overrides: Partial<SubnetClaim> = {}): SubnetClaim {
    return {
      prefix: parsePrefixOrThrow(prefix),
      fence: 0,
      state: 'confirmed',
      used: true,
      confirmedAtMs: this.deps.wallMs(),
      ...overrides,
    }
  }
}

/** Returns the n-th subnet from the end of the default pool. Honest hosts do not use that part of the pool. */
export function nthLastSubnet(n: number): string {
  const at = 1_023 - n
  return `172.${16 + (at >> 6)}.${(at & 63) << 2}.0/22`
}

/** Returns a record with an invalid signature. */
export function badlySignedRecord(forge: RecordForger, keys: KeyPair, salt: number): Uint8Array {
  const { body } = forge.record(keys, { version: { incarnation: 2, seqno: salt } })
  const signature = Buffer.alloc(64, salt & 255)
  return encodeEnvelope({ payload: encodeEntryBody(body), publicKey: keys.publicKey, signature })
}
