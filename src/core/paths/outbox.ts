/** Turns the steps of tests into probes, messages and dials. */

import type { Address } from '../ip/address.ts'
import { fullMeshMax, type Peers } from '../records/peers.ts'
import { dialAddresses, type NodeId } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { Sites } from '../records/sites.ts'
import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import { commonRelays } from './candidates.ts'
import type { Path } from './path.ts'
import type { Asking, PathTest } from './path-test.ts'
import type { Paths } from './paths.ts'
import type { PathMessage } from './probe.ts'
import type { Occasion } from './test-schedule.ts'

export interface OutboxWorld {
  readonly paths: Paths
  readonly peers: Peers
  readonly records: RecordMap
  readonly sites: Sites
}

/** Limits how often a routine test opens a connection, because a handshake costs as much as a hundred probes. */
const dialMs = 120_000
/** In a full mesh, the overlay is already dialling. A relay may bring an answer first too. */
const waitMs = 3_000

export class Outbox {
  readonly #context: Context
  readonly #world: OutboxWorld
  #mayDialAt: Millis = 0

  constructor(context: Context, world: OutboxWorld) {
    this.#context = context
    this.#world = world
  }

  /** Called after a finding, which makes the next silence more likely to be real. */
  allowDial(): void {
    this.#mayDialAt = 0
  }

  /** Asks the other agent to join a round, or dials it, unless a routine test is not worth that. */
  ask(test: PathTest, occasion: Occasion | undefined): Asking {
    const { now } = this.#context
    const { records, sites, peers } = this.#world
    const { path, candidate, purpose } = test.plan
    const isRoutine = !test.isJoint && occasion === 'sample'
    if (isRoutine && path.isSilent) return 'declined'
    const isOfRelay = candidate.kind === 'relay' || path.current?.kind === 'relay'
    // Otherwise a dial comes first, because the other agent need not be connected to the relay.
    const mayRelay = isOfRelay || test.dial === 'silent' || !sites.canDial(path.node)
    const isAsked = peers.has(path.node) || (mayRelay && !!this.#firstHop(path.node))
    if (isAsked) this.sendStep(test, purpose === 'try' ? 'try' : 'check')
    // The connection may have broken with the path, which it takes 25 s to notice.
    if (peers.has(path.node) && occasion !== 'unanswered') return 'asked'
    const isWorthIt = isRoutine ? now >= this.#mayDialAt : occasion !== 'traffic'
    const mayDial = !isOfRelay && sites.mayDial(path.node) && isWorthIt
    if (!mayDial) return isAsked ? 'asked' : 'declined'
    if (isRoutine) this.#mayDialAt = now + dialMs
    const isEarly = (isAsked || records.size <= fullMeshMax) && now < test.startedAt + waitMs
    if (!test.dial && !isEarly) {
      test.dial = 'pending'
      const addresses = sites.dialable(path.node, dialAddresses(path.record))
      this.#context.emit({ type: 'probe-peer', peer: path.node, addresses })
    }
    return isAsked ? 'asked' : 'unconnected'
  }

  probe(path: Path, test: number, sizes: readonly number[]): void {
    const [from, to] = [this.#world.paths.subnetOf(path.family), path.subnet].map(
      (subnet) => subnet && path.probeAddressIn(subnet),
    )
    const port = path.record.paths?.probePort
    if (from && to && port)
      this.#context.emit({ type: 'send-probes', node: path.node, test, from, to, port, sizes })
  }

  sendStep({ id: test, plan: { path, candidate } }: PathTest, step: PathMessage['step']): void {
    const { node, family, mtu } = path
    this.send(node, { type: 'path', step, family, candidate: candidate.id, test, mtu })
  }

  send(to: NodeId, { relayed: _, ...message }: PathMessage): void {
    const peer = this.#firstHop(to)
    const sharesGateway = this.#world.paths.get(to, message.family)?.sharesGateway === true
    const ends = peer !== to && { relayed: { from: this.#context.config.self, to } }
    if (peer)
      this.#context.send(peer, { ...message, seenAt: this.seenAt(to), sharesGateway, ...ends })
  }

  /** Returns the author of a message for this node. Passes on one that this node must relay. */
  receive(peer: NodeId, message: PathMessage): NodeId | undefined {
    if (!message.relayed) return peer
    const { from, to } = message.relayed
    const { self } = this.#context.config
    const { peers, records } = this.#world
    if (to === self) return this.#relaysTo(from).includes(peer) ? from : undefined
    const isAccepted = [from, to].some((node) =>
      records.record(node)?.wireguard?.relays.includes(self),
    )
    if (from === peer && isAccepted && peers.has(to)) this.#context.send(to, message)
    return undefined
  }

  /** Only IPv4 counts: an IPv6 host often connects from a temporary address. */
  seenAt(peer: NodeId): Address | undefined {
    const ip = this.#world.peers.ipOf(peer)
    return ip?.family === 4 ? ip : undefined
  }

  #firstHop(node: NodeId): NodeId | undefined {
    const { peers } = this.#world
    return peers.has(node) ? node : this.#relaysTo(node).find((relay) => peers.isResponsive(relay))
  }

  #relaysTo(node: NodeId): readonly NodeId[] {
    const { paths } = this.#world
    const path = paths
      .to(node)
      .find(({ candidates }) => candidates.some(({ kind }) => kind === 'relay'))
    return path && paths.here ? commonRelays(paths.here, path.record) : []
  }
}
