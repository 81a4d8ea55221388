/** Runs real transports in one process on loopback. Tests can wait for their events. */

import type { TestContext } from 'node:test'
import type { Libp2pOptions } from '../../../src/adapters/libp2p/options.ts'
import { createLibp2pTransport } from '../../../src/adapters/libp2p/transport.ts'
import type { NodeId, NodeRecord, SignedEntry } from '../../../src/core/records/record.ts'
import type { DesiredPeerConnection, GossipVerdict } from '../../../src/core/vocabulary/effect.ts'
import { systemClock } from '../../../src/ports/system-clock.ts'
import { emptyTrafficCounters } from '../../../src/ports/traffic.ts'
import type { Transport, TransportEvent } from '../../../src/ports/transport.ts'
import { createEntrySigner, type KeyPair, keyPairFromSeed } from '../../../src/wire/signature.ts'
import { parsePrefixOrThrow } from '../../core/fixtures.ts'
import { findFreePort } from '../free-port.ts'

export type EventOf<T extends TransportEvent['type']> = Extract<TransportEvent, { type: T }>

/** How long a test waits for an event. It is generous, because other processes share the machine. */
export const eventTimeoutMs = 30_000

/** Returns the n-th key pair, which is the same in every run. */
export const testKeyPair = (n: number): KeyPair => keyPairFromSeed(new Uint8Array(32).fill(n + 1))

/** Returns key pairs sorted by node id. The order matters because the node with the lowest id dials all the others. */
export const keyPairsInIdOrder = (count: number): KeyPair[] =>
  Array.from({ length: count }, (_, n) => testKeyPair(n)).sort((a, b) => (a.id < b.id ? -1 : 1))

export class TestNode {
  readonly keys: KeyPair
  readonly port: number
  readonly events: TransportEvent[] = []
  readonly transport: Transport
  readonly traffic = emptyTrafficCounters()
  /** Decides whether to accept an incoming gossip message, as the agent's core would in production. */
  validateGossip: (event: EventOf<'gossip-received'>) => GossipVerdict | undefined = () => 'accept'
  readonly #waiters = new Set<() => void>()

  constructor(keys: KeyPair, port: number, options: Partial<Libp2pOptions> = {}) {
    this.keys = keys
    this.port = port
    this.transport = createLibp2pTransport({
      keys,
      cluster: 'test',
      clusterKeys: () => [],
      listen: ['127.0.0.1'],
      port,
      seeds: [],
      defaultPort: 7871,
      dialNetworks: [parsePrefixOrThrow('127.0.0.0/8')],
      isKnownNode: () => false,
      watchMs: 1_000,
      isDialableMember: () => false,
      isJoining: () => false,
      nodesMax: 4_096,
      clock: systemClock,
      rng: Math.random,
      traffic: this.traffic,
      ...options,
    })
  }

  get id(): NodeId {
    return this.keys.id
  }

  /** This node's id and address, in the form that another transport needs to connect to it. */
  get asWantedPeer(): DesiredPeerConnection {
    return { id: this.id, addresses: [`/ip4/127.0.0.1/tcp/${this.port}`], watched: true }
  }

  async start(): Promise<this> {
    await this.transport.start((event) => {
      this.events.push(event)
      if (event.type === 'gossip-received') {
        const verdict = this.validateGossip(event)
        if (verdict) this.transport.reportVerdict(event.id, verdict)
      }
      for (const check of this.#waiters) check()
    })
    this.transport.setOnline(true)
    return this
  }

  eventsOfType<T extends TransportEvent['type']>(type: T): EventOf<T>[] {
    return this.events.filter((event): event is EventOf<T> => event.type === type)
  }

  /** Waits for the n-th matching event of this type. */
  async waitForEvent<T extends TransportEvent['type']>(
    type: T,
    matches: (event: EventOf<T>) => boolean = () => true,
    n = 1,
  ): Promise<EventOf<T>> {
    const found = () => this.eventsOfType(type).filter(matches)[n - 1]
    await this.until(() => found() !== undefined, `${n}. ${type}`)
    return found() as EventOf<T>
  }

  waitForConnect(peer: TestNode, n = 1): Promise<EventOf<'peer-connected'>> {
    return this.waitForEvent('peer-connected', (event) => event.peer === peer.id, n)
  }

  waitForDisconnect(peer: TestNode, n = 1): Promise<EventOf<'peer-disconnected'>> {
    return this.waitForEvent('peer-disconnected', (event) => event.peer === peer.id, n)
  }

  /** Waits until `condition` returns true, checking after every event. Rejects after `eventTimeoutMs`. */
  until(condition: () => boolean, what: string): Promise<void> {
    if (condition()) return Promise.resolve()
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.#waiters.delete(check)
        const seen = this.events
          .slice(-20)
          .map((event) => JSON.stringify(event, compactJsonReplacer).slice(0, 200))
          .join('\n  ')
        reject(new Error(`${this.port}: no ${what} within ${eventTimeoutMs} ms; seen:\n  ${seen}`))
      }, eventTimeoutMs)
      const check = () => {
        if (!condition()) return
        clearTimeout(timer)
        this.#waiters.delete(check)
        resolve()
      }
      this.#waiters.add(check)
    })
  }

  makeSignedRecord(seqno: number, name = 'node'): SignedEntry {
    return createEntrySigner(this.keys)(makeNodeRecord(this.id, seqno, name))
  }
}

/** Starts a node, which stops at the end of the test, whatever its outcome. */
export async function startTestNode(
  t: TestContext,
  keys: KeyPair,
  options: Partial<Libp2pOptions> = {},
): Promise<TestNode> {
  const node = new TestNode(keys, options.port ?? (await findFreePort()), options)
  t.after(() => node.transport.stop())
  return node.start()
}

/**
 * Waits until gossip from `from` reaches each of `others`, by publishing test messages repeatedly. This is needed
 * because gossipsub does not use a new connection straight away.
 */
export async function publishUntilGossipArrives(
  from: TestNode,
  ...others: TestNode[]
): Promise<void> {
  let seqno = 1_000_000
  const reached = (other: TestNode) =>
    other
      .eventsOfType('gossip-received')
      .some(({ entry }) => entry.body.origin === from.id && entry.body.version.seqno > 1_000_000)
  const publish = () => {
    seqno += 1
    from.transport.publish(from.makeSignedRecord(seqno))
  }
  const timer = setInterval(publish, 100)
  publish()
  try {
    await Promise.all(
      others.map((other) => other.until(() => reached(other), `gossip from ${from.port}`)),
    )
  } finally {
    clearInterval(timer)
  }
}

export function makeNodeRecord(origin: NodeId, seqno: number, name: string): NodeRecord {
  return {
    kind: 'record',
    origin,
    cluster: 'test',
    version: { incarnation: 1, seqno },
    name,
    bootedAtMs: 0,
    nextHops: [],
    addresses: [],
    pools: [],
    claims: [],
    extras: [],
    exclusions: [],
    witnessed: [],
    observed: [],
    kept: [],
    awarded: [],
    draining: false,
    software: 'test',
    lists: [],
  }
}

function compactJsonReplacer(_key: string, value: unknown): unknown {
  if (typeof value === 'bigint') return String(value)
  return value instanceof Uint8Array ? `${value.length} bytes` : value
}
