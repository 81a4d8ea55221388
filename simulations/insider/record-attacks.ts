/**
 * Attacks in which a compromised member publishes well-formed but malicious records and tombstones. They run against
 * both real and simulated agents.
 */

import { earliestValidTimestampMs } from '../../src/core/claims/prefix-ownership.ts'
import { address, addressBitLength } from '../../src/core/ip/address.ts'
import { type PackedAddressList, packAddresses } from '../../src/core/ip/address-list.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import {
  isRecord,
  type NodeId,
  type NodeRecord,
  type RecordOrTombstone,
  recordLimits,
  type SignedEntry,
  type SubnetClaim,
  versionNumberLimits,
} from '../../src/core/records/record.ts'
import type { KeyPair } from '../../src/wire/signature.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../parse-or-throw.ts'
import { nthLastSubnet, type RecordForger } from './record-forger.ts'

export interface AttackContext {
  readonly forge: RecordForger
  /** The identity with which the attacker joined the cluster. It can invent further identities. */
  readonly self: KeyPair
  /** The victims' records. The last victim may be down. */
  readonly victims: readonly NodeRecord[]
  /** Returns a node's latest record or tombstone, with its original signature. */
  latestEntryOf(node: NodeId): SignedEntry | undefined
  /** The size of a flooding attack, such as the number of fake identities to create. */
  readonly floodSize: number
}

export type ForgedRecordAttack = (context: AttackContext) => Iterable<SignedEntry>

export const insiderAttacks: Readonly<Record<string, ForgedRecordAttack>> = {
  'extra-inside-another': ({ forge, self, victims }) => [
    forge.record(self, {
      claims: [forge.claim(nthLastSubnet(0))],
      extras: victims.flatMap(({ claims }) =>
        claims.map(({ prefix }) => withPrefixLength(prefix, 24)),
      ),
    }),
  ],
  // The attacker claims addresses that others already use.
  'addresses-of-others': ({ forge, self, victims }) => [
    forge.record(self, {
      claims: [forge.claim(nthLastSubnet(0))],
      kept: victims
        .slice(0, recordLimits.kept)
        .flatMap(({ claims }) => claims.map(firstContainerAddresses)),
      awarded: victims.flatMap(({ claims }) =>
        claims.map((claim) => ({ node: self.id, ...firstContainerAddresses(claim) })),
      ),
    }),
  ],
  'backdated-claim': ({ forge, victims }) =>
    victims.map((victim) => forge.record(forge.newKeys(), { claims: [backdatedClaim(victim)] })),
  'backdated-by-itself'({ forge, self, victims }) {
    const [victim] = victims
    if (!victim) return []
    const claim = backdatedClaim(victim)
    const witnessed = [{ prefix: claim.prefix, holder: self.id }]
    return [forge.record(self, { claims: [claim], witnessed })]
  },
  'backdated-with-witnesses'({ forge, victims }) {
    const [victim] = victims
    if (!victim) return []
    const thief = forge.newKeys()
    const claim = backdatedClaim(victim)
    const witnessed = [{ prefix: claim.prefix, holder: thief.id }]
    return [
      forge.record(forge.newKeys(), { witnessed }),
      forge.record(thief, { claims: [claim], witnessed }),
    ]
  },
  'fenced-and-taken': ({ forge, victims }) =>
    victims.slice(-1).flatMap((victim) => {
      const fenced = forgeFenceTombstones(forge, victim, 3)
      const fence = Math.max(...fenced.flatMap(({ body }) => fencesOf(body)))
      return [
        ...fenced,
        forge.record(forge.newKeys(), { claims: [{ ...backdatedClaim(victim), fence }] }),
      ]
    }),
  'false-eviction': ({ forge, self, victims }) =>
    victims.slice(-1).map((victim) =>
      forge.tombstoneForFakeRecord(self, {
        ...victim,
        version: { incarnation: versionNumberLimits.version, seqno: versionNumberLimits.version },
      }),
    ),
  'eviction-of-the-absent': ({ forge, self, victims, latestEntryOf }) =>
    victims.slice(-1).flatMap(({ origin }) => {
      const record = latestEntryOf(origin)
      return record && isRecord(record) ? [forge.tombstone(self, record)] : []
    }),
  'eviction-of-all': ({ forge, self, victims, latestEntryOf }) =>
    victims.flatMap(({ origin }) => {
      const record = latestEntryOf(origin)
      return record && isRecord(record) ? [forge.tombstone(self, record)] : []
    }),
  'high-fences': ({ forge, victims }) =>
    victims
      .slice(-1)
      .flatMap((victim) =>
        forgeFenceTombstones(forge, victim, Math.ceil(versionNumberLimits.fence / 39)),
      ),
  'next-hop-inside-another': ({ forge, self, victims }) => [
    forge.record(self, {
      nextHops: victims
        .flatMap(({ claims }) => claims.map(({ prefix }) => addressAtOffset(prefix, 5)))
        .slice(1, 2),
      claims: [forge.claim(nthLastSubnet(0))],
    }),
  ],
  'broad-pool'({ forge, self }) {
    const pool = { prefix: parsePrefixOrThrow('128.0.0.0/1'), subnetLength: 1 }
    const claim = forge.claim('128.0.0.0/1', { confirmedAtMs: 1 })
    return [forge.record(self, { pools: [pool], claims: [claim] })]
  },
  'fences-over-everything'({ forge, self }) {
    const pools = [{ prefix: parsePrefixOrThrow('0.0.0.0/0'), subnetLength: 0 }]
    const claims = [forge.claim('0.0.0.0/0', { fence: versionNumberLimits.fence })]
    return [forge.tombstone(self, forge.record(self, { pools, claims }), 'left')]
  },
  *'many-tombstones'({ forge, self, floodSize }) {
    for (let index = 0; index < 6 * floodSize; index += 1) {
      const claims = [forge.claim(nthLastSubnet(index % 1_000))]
      yield forge.tombstone(self, forge.record(forge.newKeys(), { claims }))
    }
  },
  'pool-excluded': ({ forge }) =>
    ['172.16.0.0/13', '172.24.0.0/13'].map((half, index) =>
      forge.record(forge.newKeys(), {
        claims: [forge.claim(nthLastSubnet(index))],
        exclusions: [parsePrefixOrThrow(half)],
      }),
    ),
  *'many-identities'({ forge, floodSize }) {
    for (let index = 0; index < floodSize; index += 1) {
      yield forge.record(forge.newKeys(), {
        claims: [forge.claim(nthLastSubnet(index % 1_000), { confirmedAtMs: 1 })],
        extras: Array.from({ length: 8 }, (_, at) =>
          parsePrefixOrThrow(
            `10.${100 + (index >> 7)}.${((index & 127) << 1) + (at >> 2)}.${(at & 3) << 6}/26`,
          ),
        ),
      })
    }
  },
  'strange-names': ({ forge, self }) => [
    forge.record(self, {
      name: '\u001b]0;owned\u0007\u202egnp\u200b',
      software: '\u001b[2J\u0000',
      claims: [forge.claim(nthLastSubnet(0))],
    }),
  ],
}

/**
 * Returns a backdated copy of the victim's subnet claim. The copy appears to have been confirmed and used before the
 * original.
 */
function backdatedClaim({ claims }: NodeRecord): SubnetClaim {
  const [held] = claims
  if (!held) throw new Error('a victim holds nothing')
  return { ...held, confirmedAtMs: earliestValidTimestampMs + 1, used: true, state: 'confirmed' }
}

/**
 * Tries to inflate the fencing token of the victim's subnet, by forging 40 tombstones that each raise it by `step`.
 */
function forgeFenceTombstones(
  forge: RecordForger,
  victim: NodeRecord,
  step: number,
): SignedEntry[] {
  return Array.from({ length: 40 }, (_, index) => {
    const keys = forge.newKeys()
    const fence = Math.min(versionNumberLimits.fence, (index + 1) * step)
    const claims = [{ ...backdatedClaim(victim), fence }]
    return forge.tombstone(keys, forge.record(keys, { claims }), 'left')
  })
}

const fencesOf = (body: RecordOrTombstone): number[] =>
  body.kind === 'tombstone' ? body.fences.map(({ fence }) => fence) : []

/** Returns the first 100 container addresses of a subnet. */
const firstContainerAddresses = ({ prefix }: SubnetClaim): PackedAddressList =>
  packAddresses(
    prefix,
    Array.from({ length: 100 }, (_, at) => address(prefix.family, prefix.first + 2n + BigInt(at))),
  )

function withPrefixLength(prefix: Prefix, length: number): Prefix {
  const [address] = prefix.text.split('/')
  return parsePrefixOrThrow(`${address}/${Math.min(length, addressBitLength(prefix.family))}`)
}

function addressAtOffset(prefix: Prefix, offset: number) {
  const [address = ''] = prefix.text.split('/')
  return parseAddressOrThrow(address.replace(/[0-9]+$/, String(offset)))
}
