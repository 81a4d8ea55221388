/** Attacks in which a cluster member sends well-formed messages with malicious content. */

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import type { SignedEntry } from '../../src/core/records/record.ts'
import type { KeyPair } from '../../src/wire/signature.ts'
import { type ForgedRecordAttack, insiderAttacks } from '../insider/record-attacks.ts'
import { nthLastSubnet, RecordForger } from '../insider/record-forger.ts'
import { parsePrefixOrThrow } from '../parse-or-throw.ts'
import type { AttackerConfig } from './attacker-config.ts'
import { credentialsFromJoinToken, HostileMember, ignoreDefence } from './member.ts'
import { listenWithoutReplying } from './sockets.ts'

export type Attack = (config: AttackerConfig) => Promise<void>

/**
 * How many fake nodes to create. A cluster without certificates (`open`) gets more than it can hold. A cluster that
 * requires certificates (`admitted`) rejects every fake node, so a few are enough.
 */
const fakeNodeCounts = { open: 1_500, admitted: 50 } as const

export const forgedRecordAttacks: Readonly<Record<string, Attack>> = {
  ...Object.fromEntries(
    Object.entries(insiderAttacks).map(([name, make]) => [name, createForgeryAttack(() => make)]),
  ),
  'addresses-of-a-victim': createForgeryAttack((config) => {
    const [, sink = ''] = config.addresses
    for (const port of [config.port, 80]) void listenWithoutReplying(sink, port)
    return ({ forge }) =>
      Array.from({ length: 60 }, (_, index) =>
        forge.record(forge.newKeys(), {
          addresses: [
            `/ip4/${sink}/tcp/${config.port}`,
            `/ip4/${sink}/tcp/80`,
            `/dns4/victim.example/tcp/80`,
          ],
          claims: [forge.claim(nthLastSubnet(index))],
        }),
      )
  }),
  'replayed-records': replayEntries,
}

export function createRecordForger(config: AttackerConfig, keys?: KeyPair): RecordForger {
  const { cluster, port } = config
  const [address = '127.0.0.1'] = config.addresses
  const membership = keys && credentialsFromJoinToken(config, keys)
  return new RecordForger({
    cluster,
    port,
    address,
    ...(membership ? { membership } : {}),
    pool: { prefix: parsePrefixOrThrow('172.16.0.0/12'), subnetLength: 22 },
    randomBytes,
    wallMs: Date.now,
  })
}

/**
 * Creates an attack that fetches the cluster's node records from the first victim. It uses them to forge records or
 * tombstones, which it sends to all victims.
 */
function createForgeryAttack(
  recordAttackFor: (config: AttackerConfig) => ForgedRecordAttack,
): Attack {
  return async (config) => {
    const make = recordAttackFor(config)
    const member = await HostileMember.start(config)
    const connections = await connectToVictims(config, member)
    const [first] = connections
    if (!first) throw new Error('no victim answers')
    const known = await member.fetchRecords(first)
    const victims = config.victims.map(
      ({ name }) =>
        known.find((record) => record.name === name) ?? assert.fail(`no record of ${name}`),
    )
    const latestEntryOf: Parameters<ForgedRecordAttack>[0]['latestEntryOf'] = (node) =>
      member.received.get(node)
    const context = {
      forge: createRecordForger(config, member.keys),
      self: member.keys,
      victims,
      latestEntryOf,
      floodSize: config.token === undefined ? fakeNodeCounts.open : fakeNodeCounts.admitted,
    }
    let last: SignedEntry | undefined
    // Sign and send in batches. Signing everything first would keep the attacker silent for so long that the victims
    // would disconnect it.
    for (const part of inBatches(make(context))) {
      last = part.at(-1)
      for (const connection of connections) {
        await member.sendEntries(connection, part).catch(ignoreDefence)
      }
    }
    if (!last) throw new Error('the attack has forged nothing')
    await member.publish(last.envelope).catch(ignoreDefence)
  }
}

function* inBatches(entries: Iterable<SignedEntry>): Iterable<SignedEntry[]> {
  let part: SignedEntry[] = []
  for (const entry of entries) {
    if (part.push(entry) < 500) continue
    yield part
    part = []
  }
  if (part.length > 0) yield part
}

async function connectToVictims(config: AttackerConfig, member: HostileMember) {
  const tries = await Promise.allSettled(config.victims.map(({ address }) => member.reach(address)))
  return tries.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []))
}

/** Fetches other nodes' genuine records and tombstones, and sends them back to the victims many times. */
async function replayEntries(config: AttackerConfig): Promise<void> {
  const member = await HostileMember.start(config)
  const connections = await connectToVictims(config, member)
  const [first] = connections
  if (!first) throw new Error('no victim answers')
  await member.fetchRecords(first)
  const entries = [...member.received.values()]
  for (let round = 0; round < 40; round += 1) {
    for (const connection of connections) {
      await member.sendEntries(connection, entries).catch(ignoreDefence)
    }
  }
}
