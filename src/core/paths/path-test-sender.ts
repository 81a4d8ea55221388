/**
 * Does the sending for path tests: emits UDP probes, sends control messages to the other agent, and dials it when
 * necessary.
 */

import type { Address } from '../ip/address.ts'
import { type ConnectedPeers, fullMeshNodeLimit } from '../records/connected-peers.ts'
import type { NatSites } from '../records/nat-sites.ts'
import { agentMultiaddrsOf, type NodeId } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import { commonRelays } from './candidates.ts'
import type { PathTable } from './path-table.ts'
import type { PathTest, TestRequestOutcome } from './path-test.ts'
import type { PathToPeer } from './path-to-peer.ts'
import type { PathTestMessage } from './probe.ts'
import type { PathTestReason } from './test-schedule.ts'

export interface PathTestSenderDeps {
  readonly paths: PathTable
  readonly peers: ConnectedPeers
  readonly records: RecordMap
  readonly sites: NatSites
}

/** Limits how often a periodic path test opens a connection, because a handshake costs as much as a hundred probes. */
const routineDialIntervalMs = 120_000
/**
 * How long a path test postpones dialling the peer, if a connection is already being opened or the peer may be
 * reachable through a relay.
 */
const waitBeforeDialMs = 3_000

export class PathTestSender {
  readonly #context: AgentContext
  readonly #deps: PathTestSenderDeps
  #mayDialAt: Millis = 0

  constructor(context: AgentContext, deps: PathTestSenderDeps) {
    this.#context = context
    this.#deps = deps
  }

  /**
   * Resets the dial rate limit, so that the next path test can connect to a remote agent at once. Called when the path
   * to one host has changed, because the same cause may have affected the paths to other hosts.
   */
  resetDialRateLimit(): void {
    this.#mayDialAt = 0
  }

  /**
   * Asks the remote agent to send probes at the same time as we do, dialling it if necessary. Returns `declined` if we
   * choose not to dial for a routine test.
   */
  requestJointTest(test: PathTest, reason: PathTestReason | undefined): TestRequestOutcome {
    const { now } = this.#context
    const { records, sites, peers } = this.#deps
    const { path, candidate, purpose } = test.plan
    const isRoutine = !test.isJoint && reason === 'sample'
    if (isRoutine && path.isSilent) return 'declined'
    const isOfRelay = candidate.kind === 'relay' || path.current?.kind === 'relay'
    // Relay the request only if the path uses a relay anyway, or if we cannot dial the peer. Relaying is unreliable,
    // because the peer may not be connected to the relay node.
    const mayRelay = isOfRelay || test.dialState === 'silent' || !sites.canDial(path.node)
    const isAsked = peers.has(path.node) || (mayRelay && !!this.#firstHop(path.node))
    if (isAsked) this.sendStep(test, purpose === 'try' ? 'try' : 'check')
    // Use the existing connection if there is one. But if traffic is going unanswered, dial again, because a dead
    // connection takes 25 s to time out.
    if (peers.has(path.node) && reason !== 'unanswered') return 'requested'
    const isWorthIt = isRoutine ? now >= this.#mayDialAt : reason !== 'traffic'
    const mayDial = !isOfRelay && sites.mayDial(path.node) && isWorthIt
    if (!mayDial) return isAsked ? 'requested' : 'declined'
    if (isRoutine) this.#mayDialAt = now + routineDialIntervalMs
    const isEarly =
      (isAsked || records.size <= fullMeshNodeLimit) && now < test.startedAt + waitBeforeDialMs
    if (!test.dialState && !isEarly) {
      test.dialState = 'pending'
      const addresses = sites.dialableAddresses(path.node, agentMultiaddrsOf(path.record))
      this.#context.emit({ type: 'probe-peer', peer: path.node, addresses })
    }
    return isAsked ? 'requested' : 'unconnected'
  }

  sendProbes(path: PathToPeer, test: number, sizes: readonly number[]): void {
    const [from, to] = [this.#deps.paths.ownSubnetOf(path.family), path.subnet].map(
      (subnet) => subnet && path.probeAddressIn(subnet),
    )
    const port = path.record.paths?.probePort
    if (from && to && port)
      this.#context.emit({ type: 'send-probes', node: path.node, test, from, to, port, sizes })
  }

  sendStep({ id: test, plan: { path, candidate } }: PathTest, step: PathTestMessage['step']): void {
    const { node, family, mtu } = path
    this.send(node, { type: 'path', step, family, candidate: candidate.id, test, mtu })
  }

  send(to: NodeId, { relayed: _, ...message }: PathTestMessage): void {
    const peer = this.#firstHop(to)
    const sharesGateway = this.#deps.paths.get(to, message.family)?.sharesGateway === true
    const ends = peer !== to && { relayed: { from: this.#context.config.self, to } }
    if (peer)
      this.#context.send(peer, {
        ...message,
        seenAt: this.observedIpv4AddressOf(to),
        sharesGateway,
        ...ends,
      })
  }

  /**
   * Returns the author of a message addressed to this node. If this node is only the relay, forwards the message and
   * returns undefined.
   */
  acceptOrForward(peer: NodeId, message: PathTestMessage): NodeId | undefined {
    if (!message.relayed) return peer
    const { from, to } = message.relayed
    const { self } = this.#context.config
    const { peers, records } = this.#deps
    if (to === self) return this.#relaysTo(from).includes(peer) ? from : undefined
    const isAccepted = [from, to].some((node) =>
      records.record(node)?.wireguard?.relays.includes(self),
    )
    if (from === peer && isAccepted && peers.has(to)) this.#context.send(to, message)
    return undefined
  }

  /**
   * Returns the remote address of our connection to the peer, if it is IPv4. IPv6 is ignored, because hosts often
   * connect from temporary IPv6 addresses.
   */
  observedIpv4AddressOf(peer: NodeId): Address | undefined {
    const ip = this.#deps.peers.ipOf(peer)
    return ip?.family === 4 ? ip : undefined
  }

  #firstHop(node: NodeId): NodeId | undefined {
    const { peers } = this.#deps
    return peers.has(node) ? node : this.#relaysTo(node).find((relay) => peers.isResponsive(relay))
  }

  #relaysTo(node: NodeId): readonly NodeId[] {
    const { paths } = this.#deps
    const path = paths
      .toNode(node)
      .find(({ candidates }) => candidates.some(({ kind }) => kind === 'relay'))
    return path && paths.ownUnderlay ? commonRelays(paths.ownUnderlay, path.record) : []
  }
}
