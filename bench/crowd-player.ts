/**
 * Plays a share of a large cluster for real agents: their neighbours, each with a libp2p node of its own.
 *
 *     crowd-player.ts SHAPE PLAYERS PLAYER
 *
 * The line `AT COUNT GAP` changes COUNT records, one every GAP ms from the time AT on. Each line `outage` begins or
 * ends one, and `arrival` brings the latecomers. Ends with its input.
 */

import { createSocket } from 'node:dgram'
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { parsePrefixOrThrow } from '../simulations/parse-or-throw.ts'
import { createLibp2pTransport } from '../src/adapters/libp2p/transport.ts'
import { warningMessage } from '../src/core/codes/code.ts'
import {
  buildDigestMessage,
  buildReplyToBucketDigests,
  buildReplyToDigest,
  buildReplyToEntryRequest,
  buildReplyToSummary,
} from '../src/core/gossip/anti-entropy-messages.ts'
import { buildReplyToPageRequest } from '../src/core/lists/container-list-fetcher.ts'
import type { NodeId, SignedEntry } from '../src/core/records/record.ts'
import { RecordMap } from '../src/core/records/record-map.ts'
import { type SyncMessage, syncLimits } from '../src/core/vocabulary/sync-message.ts'
import { systemClock } from '../src/ports/system-clock.ts'
import { emptyTrafficCounters } from '../src/ports/traffic.ts'
import type { Transport } from '../src/ports/transport.ts'
import { createHealthReportCodec } from '../src/wire/health.ts'
import type { KeyPair } from '../src/wire/signature.ts'
import { CrowdNodes, playedAddress, port } from './crowd-nodes.ts'
import { cluster } from './records.ts'

/** As many neighbours pass each change on as an agent's gossip mesh has. */
const forwarders = 4

/** Agents pass on this much of a burst by gossip, and the rest by comparisons. */
const gossipedMax = 16

const nodes = new CrowdNodes(JSON.parse(process.argv[2] ?? ''))
const [players = 0, player = 0] = process.argv.slice(3).map(Number)
const { size, outages = 0 } = nodes.shape
/** Signed ahead, because the players share the cores with the agent. */
const bursts = Array.from({ length: outages }, (_, at) => nodes.outage(at + 1)).flat()
const arrival = nodes.arrival()
const indexes = new Map(nodes.played.map(({ id }, index) => [id, index]))
const records = new RecordMap(0)
/** By their place among all neighbours. */
const transports = new Map<number, Transport>()

for (const index of nodes.played.keys()) if (!nodes.late.includes(index)) merge(nodes.entry(index))
for (const [place, index] of nodes.neighbours.entries()) {
  const keys = nodes.played[index]
  if (keys && place % players === player) transports.set(place, await play(keys, index))
}
if (player === 0) echoProbes()
console.log('ready')

for await (const line of createInterface({ input: process.stdin })) {
  if (line === 'outage') spread(bursts.shift() ?? [])
  else if (line === 'arrival') spread(arrival)
  else await announce(line.split(' ').map(Number))
}
process.exit()

async function announce([at = 0, count = 0, gapMs = 0]: readonly number[]): Promise<void> {
  for (let change = 0; change < count; change += 1) {
    await pause(Math.max(0, at + change * gapMs - monotonicNow()))
    const version = { incarnation: 1, seqno: change + 2 }
    const extras = [parsePrefixOrThrow(`192.168.${version.seqno >> 8}.${version.seqno & 255}/32`)]
    spread([nodes.entry((change * 37) % nodes.played.length, { version, extras })])
  }
}

function spread(entries: readonly SignedEntry[]): void {
  for (const entry of entries) merge(entry)
  for (const [place, transport] of transports) {
    if (place < forwarders)
      for (const entry of entries.slice(0, gossipedMax)) transport.publish(entry)
    if (place === 0 && entries.length > gossipedMax)
      for (const { id } of nodes.real) transport.send(id, buildDigestMessage(records))
  }
}

function merge(entry: SignedEntry): void {
  records.merge({ entry, remainMs: Number.POSITIVE_INFINITY }, 0)
  for (const transport of transports.values()) transport.setDigest(records.root)
}

async function play(keys: KeyPair, index: number): Promise<Transport> {
  const transport = createLibp2pTransport({
    keys,
    cluster,
    clusterKeys: () => [],
    listen: [playedAddress(index)],
    port,
    defaultPort: port,
    seeds: [],
    dialNetworks: undefined,
    nodesMax: size,
    watchMs: 1_000,
    isKnownNode: (node: NodeId) => records.get(node) !== undefined,
    isDialableMember: () => true,
    isJoining: () => false,
    clock: systemClock,
    rng: Math.random,
    traffic: emptyTrafficCounters(),
  })
  transport.setDigest(records.root)
  await transport.start((event) => {
    if (event.type === 'gossip-received') {
      merge(event.entry)
      transport.reportVerdict(event.id, 'ignore')
    }
    if (event.type !== 'sync-received') return
    for (const answer of answers(event.message, index)) transport.send(event.peer, answer)
  })
  transport.setOnline(true)
  return transport
}

function answers(message: SyncMessage, index: number): SyncMessage[] {
  switch (message.type) {
    case 'survey':
      return healthOfShare(message.query, nodes.neighbours.indexOf(index))
    case 'want-pages':
      return [
        buildReplyToPageRequest(message, (node, name) =>
          nodes.listsOf(indexes.get(node) ?? 0).get(name),
        ),
      ]
    case 'probe':
      return [buildReplyToDigest(records, message.root)]
    case 'buckets':
      return buildReplyToBucketDigests(records, message.buckets)
    case 'summary':
      return buildReplyToSummary(records, message, 0)
    case 'delta':
      for (const { entry } of message.carried) merge(entry)
      return message.want.length > 0 ? buildReplyToEntryRequest(records, message, 0) : []
    default:
      return []
  }
}

/** Each neighbour brings an equal share of the reports. */
function healthOfShare(query: string, place: number): SyncMessage[] {
  const convergence = {
    claimed: true,
    digestsEqual: true,
    kernelEqual: true,
    pathsTested: true,
    converged: true,
  }
  const report = { query, convergence, problems: [], problemCount: 0 }
  const unsent = nodes.played
    .filter((_, at) => at % nodes.neighbours.length === place)
    .map((keys) =>
      createHealthReportCodec(keys, () => warningMessage('', '')).sign({
        ...report,
        node: keys.id,
      }),
    )
  const messages: SyncMessage[] = []
  while (unsent.length > 0)
    messages.push({ type: 'health', query, reports: unsent.splice(0, syncLimits.healthReports) })
  return messages
}

/** Answers for all gateways, as docs/internals/protocol.md describes. */
function echoProbes(): void {
  const socket = createSocket('udp4').bind(port)
  socket.on('message', (probe, from) =>
    socket.send(probe.subarray(0, 32).fill(2, 0, 1), from.port, from.address),
  )
}
