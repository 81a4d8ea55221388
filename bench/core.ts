/** Measures the core: first a whole cluster at once, then single changed records. */

import { monotonicNow } from '../simulations/lab/observer.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../simulations/parse-or-throw.ts'
import { Agent } from '../src/core/agent/agent.ts'
import { dockerReservationMetric } from '../src/core/kernel/route.ts'
import type { NodeId } from '../src/core/records/record.ts'
import { type CoreConfig, defaultLimits, defaultTiming } from '../src/core/vocabulary/config.ts'
import type { Effect, StoredState } from '../src/core/vocabulary/effect.ts'
import type { AgentEvent } from '../src/core/vocabulary/event.ts'
import { defaultNoteFormatter } from '../src/messages/catalogue.ts'
import { truncatedSha256 } from '../src/wire/lists.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { cluster, pools, recordOf, unsigned } from './records.ts'

/** The number of such records in one message. */
const recordsPerDelta = 150
const address = parseAddressOrThrow('10.0.0.1')
const uplink = { ifindex: 2, name: 'eth0' }
const neighbour = recordOf(0).origin

export const core: Benchmark = async ({ quick, print }) => {
  const count = quick ? 256 : 4_096
  const rounds = quick ? 1 : 9
  const changes = quick ? 20 : 500
  print(`${count} records, ${rounds} rounds; ${changes} changes`)
  const merging: number[] = []
  const deltas = deltasOf(count)
  let agent = new Station()
  // The first round runs cold code, like an agent that starts.
  for (let round = 0; round < rounds; round += 1) {
    agent = new Station()
    const startedAt = monotonicNow()
    for (const delta of deltas) agent.take(delta)
    merging.push(monotonicNow() - startedAt)
    agent.expectRoutes(count)
  }
  const changing: number[] = []
  for (let change = 0; change < changes; change += 1) {
    const event = changeOf(change, count)
    const startedAt = monotonicNow()
    agent.take(event)
    changing.push(monotonicNow() - startedAt)
    agent.expectRoutes(count + change + 1)
  }
  return {
    figures: [
      figure(`merge ${count} records and converge`, 'ms', merging),
      figure('the same on cold code', 'ms', merging.slice(0, 1)),
      figure(`one changed record of ${count}`, 'ms', changing, { goal: { medianMax: 1 } }),
    ],
    notes: [
      'event to all effects, the answers of a kernel that costs nothing included; decoding and signatures are not',
    ],
  }
}

/** An agent with a kernel that answers at once and remembers nothing. */
class Station {
  readonly #agent: Agent
  #routes = 0

  constructor() {
    this.#agent = new Agent(config, nothing, Math.random, monotonicNow())
    this.take({ type: 'started' })
    this.take({ type: 'peer-connected', peer: neighbour, address: '' })
  }

  /** Handles an event and everything that follows from it. */
  take(event: AgentEvent): void {
    for (let events = [event]; events.length > 0; ) {
      const effects = events.flatMap((each) => this.#agent.step(each, monotonicNow()))
      events = effects.flatMap((effect) => this.#answer(effect) ?? [])
    }
  }

  expectRoutes(count: number): void {
    if (this.#routes !== count) throw new Error(`${this.#routes} routes instead of ${count}`)
  }

  #answer(effect: Effect): AgentEvent | undefined {
    switch (effect.type) {
      case 'locate-uplink':
        return { type: 'uplink-located', uplink: { ...uplink, nextHops: [address] } }
      case 'dump-kernel':
        return {
          type: 'kernel-dumped',
          dump: {
            routes: [],
            links: [{ ...uplink, up: true, carrier: true, mtu: 1_500 }],
            addresses: [{ ifindex: uplink.ifindex, address, length: 16 }],
          },
        }
      case 'look-up-next-hops':
        return {
          type: 'next-hops-looked-up',
          answers: effect.questions.map((question) => ({ question, ifindex: uplink.ifindex })),
        }
      case 'look-up-usage':
        return {
          type: 'usage-looked-up',
          answers: effect.questions.map((question) => ({ question, use: { type: 'ours' } })),
        }
      case 'apply-routes':
        for (const { type, key } of effect.changes)
          if (key.metric !== dockerReservationMetric) this.#routes += type === 'add' ? 1 : -1
        return {
          type: 'routes-applied',
          results: effect.changes.map((change) => ({ change, outcome: 'done' })),
        }
      case 'reconcile':
        return { type: 'reconciled', resource: effect.resource, outcome: {} }
      default:
        return undefined
    }
  }
}

const nothing: StoredState = {
  own: { entry: undefined, incarnation: 0, announced: [], gateways: [] },
  known: [],
  leases: { leases: [], resting: [] },
}

const config: CoreConfig = {
  self: recordOf(60_000).origin,
  name: 'bench',
  cluster,
  software: 'bench',
  signEntry: (body) => ({ body, envelope: new Uint8Array(), hash: '0'.repeat(64) }),
  hash: truncatedSha256,
  healthCodec: {
    describe: defaultNoteFormatter,
    sign: () => new Uint8Array(),
    verify: () => undefined,
  },
  wallOffsetMs: 0,
  pools,
  accept: [parsePrefixOrThrow('192.168.0.0/16')],
  announce: [],
  reserve: [],
  bootId: 'boot',
  bridge: '',
  metric: { 4: 0, 6: 1_024 },
  port: 7871,
  hasSeeds: true,
  timing: defaultTiming,
  limits: defaultLimits,
}

function deltasOf(count: number): AgentEvent[] {
  const events: AgentEvent[] = []
  for (let from = 0; from < count; from += recordsPerDelta) {
    const size = Math.min(recordsPerDelta, count - from)
    const carried = Array.from({ length: size }, (_, index) => ({
      entry: unsigned(recordOf(from + index)),
      remainMs: Number.POSITIVE_INFINITY,
    }))
    const last = from + size === count
    const message = { type: 'delta', carried, want: [], last } as const
    events.push({ type: 'sync-received', peer: neighbour, message })
  }
  return events
}

/** Returns a record with one additional prefix. */
function changeOf(change: number, count: number): AgentEvent {
  const index = (change * 37) % count
  const entry = unsigned(
    recordOf(index, {
      version: { incarnation: 1, seqno: 2 + Math.floor((change * 37) / count) },
      extras: [parsePrefixOrThrow(`192.168.${change >> 8}.${change & 255}/32`)],
    }),
  )
  const from: NodeId = entry.body.origin
  return { type: 'gossip-received', id: change, from, entry }
}
