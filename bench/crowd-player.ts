/**
 * Plays a share of a large cluster for one real agent: its neighbours, each with a libp2p node of its own.
 *
 *     crowd-player.ts SIZE PLAYERS PLAYER
 *
 * The line `AT COUNT GAP` changes COUNT records, one every GAP ms from the time AT on. Ends with its input.
 */

import { createSocket } from 'node:dgram'
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'
import { now } from '../simulations/lab/observer.ts'
import { libp2pTransport } from '../src/adapters/libp2p/transport.ts'
import {
  answerBuckets,
  answerProbe,
  answerSummary,
  answerWant,
} from '../src/core/gossip/anti-entropy.ts'
import { neighbours } from '../src/core/gossip/overlay.ts'
import type { Entry, NodeId } from '../src/core/records/record.ts'
import { RecordMap } from '../src/core/records/record-map.ts'
import type { SyncMessage } from '../src/core/sync-message.ts'
import { noTraffic } from '../src/ports/traffic.ts'
import type { Transport } from '../src/ports/transport.ts'
import { systemClock } from '../src/runtime/system-clock.ts'
import type { KeyPair } from '../src/wire/signature.ts'
import { CrowdNodes, playedAddress, port } from './crowd-nodes.ts'
import { cluster } from './records.ts'

/** As many neighbours pass each change on as an agent's gossip mesh has. */
const forwarders = 4

const [size = 0, players = 0, player = 0] = process.argv.slice(2).map(Number)
const nodes = new CrowdNodes(size)
const records = new RecordMap(0)
/** By their place among all neighbours. */
const transports = new Map<number, Transport>()

const ids = nodes.played.map(({ id }) => id)
for (const index of ids.keys()) merge(nodes.entry(index))
for (const [place, id] of neighbours(nodes.real.id, ids).entries()) {
  const index = ids.indexOf(id)
  const keys = nodes.played[index]
  if (keys && place % players === player) transports.set(place, await play(keys, index))
}
if (player === 0) echoProbes()
console.log('ready')

for await (const line of createInterface({ input: process.stdin })) {
  const [at = 0, count = 0, gapMs = 0] = line.split(' ').map(Number)
  for (let change = 0; change < count; change += 1) {
    await pause(Math.max(0, at + change * gapMs - now()))
    const entry = nodes.entry((change * 37) % ids.length, change + 2)
    merge(entry)
    for (const [place, transport] of transports) if (place < forwarders) transport.publish(entry)
  }
}
process.exit()

function merge(entry: Entry): void {
  records.merge({ entry, remainMs: Number.POSITIVE_INFINITY }, 0)
  for (const transport of transports.values()) transport.digest(records.root)
}

async function play(keys: KeyPair, index: number): Promise<Transport> {
  const transport = libp2pTransport({
    ...{ keys, cluster, clusterKeys: [], listen: [playedAddress(index)], port, defaultPort: port },
    ...{ seeds: [], dialNetworks: undefined, nodesMax: size, watchMs: 1_000 },
    knows: (node: NodeId) => records.get(node) !== undefined,
    hasMember: () => true,
    joins: () => false,
    ...{ clock: systemClock, rng: Math.random, traffic: noTraffic() },
  })
  transport.digest(records.root)
  await transport.start((event) => {
    if (event.type === 'gossip-received') {
      merge(event.entry)
      transport.judge(event.id, 'ignore')
    }
    if (event.type !== 'sync-received') return
    for (const answer of answers(event.message)) transport.send(event.peer, answer)
  })
  transport.goOnline(true)
  return transport
}

function answers(message: SyncMessage): SyncMessage[] {
  switch (message.type) {
    case 'probe':
      return [answerProbe(records, message.root)]
    case 'buckets':
      return answerBuckets(records, message.buckets)
    case 'summary':
      return answerSummary(records, message, 0)
    case 'delta':
      for (const { entry } of message.carried) merge(entry)
      return message.want.length > 0 ? answerWant(records, message, 0) : []
    default:
      return []
  }
}

/** Answers for all gateways, as docs/protocol.md describes. */
function echoProbes(): void {
  const socket = createSocket('udp4').bind(port)
  socket.on('message', (probe, from) =>
    socket.send(probe.subarray(0, 32).fill(2, 0, 1), from.port, from.address),
  )
}
