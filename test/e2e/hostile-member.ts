/**
 * A program that acts as a malicious cluster member in a lab namespace. Each line on stdin tells it what to publish or
 * withdraw.
 */

import { randomBytes } from 'node:crypto'
import { createInterface } from 'node:readline'
import type { Connection } from '@libp2p/interface'
import { HostileMember } from '../../simulations/hostile/member.ts'
import { badlySignedRecord, RecordForger } from '../../simulations/insider/record-forger.ts'
import { parsePrefixOrThrow } from '../../simulations/parse-or-throw.ts'
import { earliestValidTimestampMs } from '../../src/core/claims/prefix-ownership.ts'
import type { NodeRecord, SignedEntry } from '../../src/core/records/record.ts'
import { pack } from '../../src/wire/packing.ts'
import type { KeyPair } from '../../src/wire/signature.ts'

/**
 * The settings of this program, which acts as a hostile cluster member. They are passed as JSON in its first argument.
 */
export interface HostileMemberSettings {
  readonly address: string
  readonly pool: string
  readonly subnetLength: number
}

/** A command that the hostile member reads from stdin. It prints one line after executing each command. */
export interface CommandForHostileMember {
  /** What to publish. `farewell` makes all the fake nodes that this program has created leave the cluster. */
  readonly publish: keyof typeof publications | 'forgeries' | 'farewell'
  readonly to: string
  /** The name of the victim node. */
  readonly of?: string
}

type EntryFactory = (victim: NodeRecord | undefined) => SignedEntry[]

const { address, pool, subnetLength } = JSON.parse(process.argv[2] ?? '') as HostileMemberSettings
const clusterPool = { prefix: parsePrefixOrThrow(pool), subnetLength }
const member = await HostileMember.start({
  attack: '',
  cluster: 'starling',
  port: 7_871,
  clusterKey: undefined,
  token: undefined,
  addresses: [address],
  victims: [],
})
const forge = new RecordForger({
  cluster: 'starling',
  port: 7_871,
  address,
  pool: clusterPool,
  randomBytes,
  wallMs: Date.now,
})
const fakeNodeKeys = new Map<string, KeyPair>()

function forgeNodeRecord(
  overrides: Partial<NodeRecord> = {},
  keys = forge.newKeys(),
): SignedEntry<NodeRecord> {
  fakeNodeKeys.set(keys.id, keys)
  return forge.record(keys, overrides)
}

const publications = {
  'it held another subnet first': (victim) => {
    const [claim] = victim?.claims ?? []
    const earlier = claim && { ...claim, confirmedAtMs: earliestValidTimestampMs + 1, used: true }
    return [forgeNodeRecord({ claims: earlier ? [earlier] : [] })]
  },
  'it is evicted itself': () => {
    const record = forgeNodeRecord({}, member.keys)
    return [record, forge.tombstone(forge.newKeys(), record)]
  },
  'it is still there': () => [forgeNodeRecord({}, member.keys)],
  'a node is at an address of the internet': () => [
    forgeNodeRecord({ addresses: ['/ip4/203.0.113.9/tcp/7871'] }),
  ],
  'two things at once, as two agents with one identity do': () => {
    const keys = forge.newKeys()
    const version = { incarnation: 1, seqno: 1 }
    return ['one', 'other'].map((software) => forgeNodeRecord({ version, software }, keys))
  },
  'a claim outside of its own pool': () => [
    forgeNodeRecord({ claims: [forge.claim('192.0.2.0/27')] }),
  ],
  'more nodes than there is room for': () => Array.from({ length: 16 }, () => forgeNodeRecord()),
} as const satisfies Record<string, EntryFactory>

const connections = new Map<string, Connection>()

createInterface({ input: process.stdin })
  .on('line', (line) => void executeCommand(JSON.parse(line) as CommandForHostileMember))
  .once('close', () => process.exit(0))

async function executeCommand({ publish, to, of }: CommandForHostileMember): Promise<void> {
  const connection = connections.get(to) ?? (await member.connect(to))
  connections.set(to, connection)
  switch (publish) {
    case 'forgeries': {
      const envelopes = Array.from({ length: 8 }, (_, at) => [
        badlySignedRecord(forge, forge.newKeys(), at),
        null,
      ])
      await member.send(connection, pack(['delta', envelopes, [], true]))
      break
    }
    case 'farewell':
      await member.sendEntries(connection, makeLeaveEntries())
      break
    default: {
      const known = of === undefined ? [] : await member.fetchRecords(connection)
      await member.sendEntries(
        connection,
        publications[publish](known.find(({ name }) => name === of)),
      )
    }
  }
  console.log('done')
}

/**
 * Returns the messages that make all fake nodes leave: a final record and a tombstone for each. The final records claim
 * no subnets, so that the tombstones affect no real host's subnet.
 */
function makeLeaveEntries(): SignedEntry[] {
  const version = { incarnation: 9, seqno: 1 }
  const ends = [...fakeNodeKeys.values()].flatMap((keys) => {
    const last = forge.record(keys, { version })
    return [last, forge.tombstone(keys, last, 'left')]
  })
  fakeNodeKeys.clear()
  return ends
}
