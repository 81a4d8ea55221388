/** Attacks in which a cluster member sends well-formed messages with malicious content. */

import { randomBytes } from 'node:crypto'
import { createServer } from 'node:net'
import type { SignedEntry } from '../../src/core/records/record.ts'
import type { KeyPair } from '../../src/wire/signature.ts'
import { EntryForger, nthSubnetFromPoolEnd } from '../insider/forge.ts'
import { type AttackUsingRecords, attacksUsingRecords } from '../insider/record-attacks.ts'
import { prefixOf } from '../literal.ts'
import { type AttackerConfig, linePrintedWhenDecoyIsHit } from './facts.ts'
import { credentialsFromJoinToken, HostileMember } from './member.ts'

export type Attack = (facts: AttackerConfig) => Promise<void>

/**
 * How many fake nodes to create. A cluster without certificates (`open`) gets more than it can hold. A cluster that
 * requires certificates (`admitted`) rejects every fake node, so a few are enough.
 */
const many = { open: 1_500, admitted: 50 } as const

export const forgedRecordAttacks: Readonly<Record<string, Attack>> = {
  ...Object.fromEntries(
    Object.entries(attacksUsingRecords).map(([name, make]) => [name, reported(() => make)]),
  ),
  'addresses-of-a-victim': reported((facts) => {
    const [, sink = ''] = facts.addresses
    for (const port of [facts.port, 80]) sinkPort(sink, port)
    return ({ forge }) =>
      Array.from({ length: 60 }, (_, index) =>
        forge.record(forge.newKeys(), {
          addresses: [
            `/ip4/${sink}/tcp/${facts.port}`,
            `/ip4/${sink}/tcp/80`,
            `/dns4/victim.example/tcp/80`,
          ],
          claims: [forge.claim(nthSubnetFromPoolEnd(index))],
        }),
      )
  }),
  'replayed-records': replayed,
}

export function createEntryForger(facts: AttackerConfig, keys?: KeyPair): EntryForger {
  const { cluster, port } = facts
  const [address = '127.0.0.1'] = facts.addresses
  const membership = keys && credentialsFromJoinToken(facts, keys)
  return new EntryForger({
    cluster,
    port,
    address,
    ...(membership ? { membership } : {}),
    pool: { prefix: prefixOf('172.16.0.0/12'), subnetLength: 22 },
    bytes: randomBytes,
    wallMs: Date.now,
  })
}

/**
 * Creates an attack that fetches the cluster's node records from the first victim. It uses them to forge records or
 * tombstones, which it sends to all victims.
 */
function reported(wordsOf: (facts: AttackerConfig) => AttackUsingRecords): Attack {
  return async (facts) => {
    const make = wordsOf(facts)
    const member = await HostileMember.start(facts)
    const connections = await reach(facts, member)
    const [first] = connections
    if (!first) throw new Error('no victim answers')
    const known = await member.learn(first)
    const victims = facts.victims.flatMap(
      ({ name }) => known.find((record) => record.name === name) ?? [],
    )
    const received: Parameters<AttackUsingRecords>[0]['received'] = (node) =>
      member.received.get(node)
    const scene = {
      forge: createEntryForger(facts, member.keys),
      self: member.keys,
      victims,
      received,
      many: facts.token === undefined ? many.open : many.admitted,
    }
    let last: SignedEntry | undefined
    // Sign and send in batches. Signing everything first would keep the attacker silent for so long that the victims
    // would disconnect it.
    for (const part of parts(make(scene))) {
      last = part.at(-1)
      for (const connection of connections) {
        // Ignore send errors, because disconnecting the attacker is a valid defence.
        await member.sendEntries(connection, part).catch(() => undefined)
      }
    }
    if (last) await member.publish(last.envelope).catch(() => undefined)
  }
}

function* parts(entries: Iterable<SignedEntry>): Iterable<SignedEntry[]> {
  let part: SignedEntry[] = []
  for (const entry of entries) {
    if (part.push(entry) < 500) continue
    yield part
    part = []
  }
  if (part.length > 0) yield part
}

async function reach(facts: AttackerConfig, member: HostileMember) {
  const tries = await Promise.allSettled(
    facts.victims.map(({ address }) => member.connect(address)),
  )
  return tries.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []))
}

/** Fetches other nodes' genuine records and tombstones, and sends them back to the victims many times. */
async function replayed(facts: AttackerConfig): Promise<void> {
  const member = await HostileMember.start(facts)
  const connections = await reach(facts, member)
  const [first] = connections
  if (!first) throw new Error('no victim answers')
  await member.learn(first)
  const entries = [...member.received.values()]
  for (let round = 0; round < 40; round += 1) {
    for (const connection of connections) {
      await member.sendEntries(connection, entries).catch(() => undefined)
    }
  }
}

/** Poses as a third party that agents could be tricked into dialling, and reports every connection that it receives. */
function sinkPort(host: string, port: number): void {
  createServer(() => console.log(linePrintedWhenDecoyIsHit)).listen(port, host)
}
