/** Event and problem codes about nodes: joining, connections, failures, and invalid records. */

import { oldestSupportedVersion } from '../records/previous-release.ts'
import type { NodeFailureState, NodeId } from '../records/record.ts'
import { formatShortList } from '../text/format-list.ts'
import {
  type DiagnosticMessage,
  defineLogEvent,
  defineProblem,
  errorMessage,
  exampleHostAddress,
  exampleNodeId,
  exampleNodeName,
  examplePool,
  exampleRemoteAddress,
  infoMessage,
  type ReportedProblemFields,
  secondExampleNodeId,
  secondExampleNodeName,
  warningMessage,
} from './code.ts'

/**
 * Why this node considered its initial synchronization with the cluster finished. `nobody-heard` means that no other
 * node was discovered on the LAN.
 */
export type InitialSyncEndReason =
  | 'peer'
  | 'no-seeds'
  | 'seeds-are-self'
  | 'nobody-heard'
  | 'timeout'

const adviceForClonedHost = (where: string): string =>
  `on ${where}, stop the agent, remove its whole state directory and start it again`

/**
 * `by` names the nodes that reported the failure. `successor` is the node that has taken over the failed node's address
 * `at`, if known.
 */
type NodeDownFacts = Readonly<{
  node: NodeId
  name: string
  state: NodeFailureState
  by: readonly string[]
  isHidden?: true
  successor?: NodeId
  successorName?: string
  at?: string
}>

export const nodeEventDefinitions = {
  'in-sync': defineLogEvent<{ by: InitialSyncEndReason }>({
    meaning: 'Once after each start: the agent knows the cluster, and removes stale routes.',
    examples: [{ by: 'peer' }],
    describe: ({ by }) =>
      infoMessage(
        `in sync (${by}): from now on, starling removes its routes that nobody announces`,
      ),
  }),
  'joined-alone': defineProblem<{ waitedMs: number }>({
    meaning:
      'No seed answered in time, so this node claimed a subnet alone, and may lose it when clusters merge. On the first host this ends when a second joins.',
    examples: [{ waitedMs: 30_000 }],
    describe: ({ waitedMs }) =>
      warningMessage(
        `no seed answered within ${waitedMs / 1000} s: claiming alone`,
        'start an agent on each seed, and open TCP port 7871 between the hosts; the clusters merge once a seed answers',
      ),
    check: '`starling status` on a seed',
  }),
  /**
   * This node delays joining, because a seed (a host to join through) accepts TCP but fails the handshake. The seed
   * may belong to a running cluster, so a subnet claimed now might already be in use.
   */
  'join-held': defineProblem<{ seeds: readonly string[] }>({
    meaning:
      'A seed accepts TCP, or Kubernetes lists it as a Ready node with starling, but no handshake has succeeded. A new node claims no subnet meanwhile; one with a subnet keeps it.',
    examples: [{ seeds: ['10.0.1.71', '10.0.1.72'] }],
    describe: ({ seeds }) =>
      warningMessage(
        `no handshake succeeds with ${seeds.join(', ')}: no new subnet is claimed until one does, because the cluster may be there`,
        'starling status says how each handshake failed; if no agent runs there, remove the seed',
      ),
    check: '`starling status` on a seed',
  }),
  'seed-unreachable': defineProblem<ReportedProblemFields>({
    meaning:
      'The seed is down, runs no agent, or is behind a firewall. Once this node has found its cluster, only a seed with the address of a node is reported.',
    examples: [{ subject: '10.0.1.72', reason: 'connection refused: no agent listens there' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `seed ${subject} does not answer: ${reason}`,
        'start the agent there, open TCP port 7871, or correct --seed',
      ),
    check: '`ip route get SEED`',
  }),
  'seed-unresolvable': defineProblem<ReportedProblemFields>({
    meaning:
      'The seed has no address in DNS or /etc/hosts. Reported until this node has found its cluster.',
    examples: [{ subject: 'nobody.invalid', reason: 'no name server answers for nobody.invalid' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `seed ${subject} does not resolve: ${reason}`,
        'correct the name or the DNS, or name seeds by address',
      ),
    check: '`getent hosts NAME`',
  }),
  /** `heard`: the peer was discovered on the LAN, not configured. */
  'handshake-failed': defineProblem<ReportedProblemFields & { heard?: true; keysDiffer?: true }>({
    meaning:
      'Something accepts TCP at that address, but the handshake is slow or fails. The message says what the agent saw. Timeouts are common while many agents start on busy hosts.',
    examples: [
      { subject: exampleHostAddress, reason: 'the host answers, but the handshake timed out' },
      {
        subject: exampleHostAddress,
        reason: 'it asks for a cluster key, and this node has none',
        keysDiffer: true,
      },
    ],
    describe: ({ subject, reason, keysDiffer }) =>
      warningMessage(
        `no handshake with ${subject}: ${reason}`,
        keysDiffer
          ? 'if one host has missed a change of the key, run the line from starling key show there; otherwise give both hosts the same cluster key, and restart the agent that had the wrong one; if no agent belongs there, remove the seed'
          : 'the agent tries again; if this persists, run starling status there, or remove the seed',
      ),
    check: '`starling status` and `sha256sum /etc/starling/cluster.key` on both hosts',
    fix: 'If the message names the cluster key, give both hosts the same one. If no agent belongs there, remove the seed.',
  }),
  'dial-forbidden': defineProblem<ReportedProblemFields>({
    meaning:
      "A node's record names an address outside `dialNetworks`. That node can still connect to this one.",
    examples: [
      { subject: '203.0.113.9', reason: 'it is outside the networks that this agent may dial' },
    ],
    describe: ({ subject, reason }) =>
      warningMessage(
        `this node does not dial the node at ${subject}: ${reason}`,
        'if that network belongs to the cluster, add it to dialNetworks',
      ),
    check: '`starling peers`',
    fix: 'If the network is yours, add it on all hosts. If not, find the node that names it.',
  }),
  'peer-connected': defineLogEvent<{ peer: NodeId; address: string }>({
    meaning: 'This node is connected to another.',
    examples: [{ peer: exampleNodeId, address: '/ip4/10.0.1.73/tcp/7871' }],
    describe: ({ peer, address }) => infoMessage(`connected to ${peer} at ${address}`),
  }),
  'peer-disconnected': defineLogEvent<{ peer: NodeId }>({
    meaning: 'A connection ended. Routes stay; `node-down` follows if the node is gone.',
    examples: [{ peer: exampleNodeId }],
    describe: ({ peer }) => infoMessage(`connection to ${peer} closed`),
  }),
  /** `reason` names what the peer sent too much of, such as `forged signatures`. */
  'peer-flooding': defineProblem<ReportedProblemFields>({
    meaning: 'A host sends more than a healthy agent does. This node ignores the excess.',
    examples: [{ subject: exampleHostAddress, reason: 'forged signatures' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `${subject} sends more ${reason} than it may: the excess is ignored`,
        'a host that joins thousands of others may do so for minutes; otherwise find out what runs there, revoke it or change the cluster key',
      ),
    check: '`starling peers`',
  }),
  'node-joined': defineLogEvent<{ node: NodeId; name: string }>({
    meaning: 'A new node is part of the cluster.',
    examples: [{ node: exampleNodeId, name: exampleNodeName }],
    describe: ({ name }) => infoMessage(`node ${name} joined`),
  }),
  'node-claimed': defineLogEvent<{ node: NodeId; name: string; prefix: string }>({
    meaning: 'Another node has a subnet; a route to it follows.',
    examples: [{ node: exampleNodeId, name: exampleNodeName, prefix: '172.16.8.0/22' }],
    describe: ({ name, prefix }) => infoMessage(`node ${name} has subnet ${prefix}`),
  }),
  'node-left': defineLogEvent<{ node: NodeId; name: string }>({
    meaning: 'A node left by `starling leave`. Its subnet is free.',
    examples: [{ node: exampleNodeId, name: exampleNodeName }],
    describe: ({ name }) => infoMessage(`node ${name} left`),
  }),
  'node-evicted': defineLogEvent<{ node: NodeId; name: string; author: NodeId }>({
    meaning: 'A node was evicted. Its subnet is free.',
    examples: [{ node: exampleNodeId, name: exampleNodeName, author: secondExampleNodeId }],
    describe: ({ name, author }) => warningMessage(`node ${name} was evicted by ${author}`, ''),
  }),
  'node-down': defineProblem<NodeDownFacts>({
    meaning: 'The agent of a node is down, its host is silent, or another node has its address.',
    examples: [
      ...(['agent-down', 'host-down', 'displaced'] as const).map((state) => ({
        node: exampleNodeId,
        name: exampleNodeName,
        state,
        by: ['h1', 'h2'],
      })),
      {
        node: exampleNodeId,
        name: exampleNodeName,
        state: 'agent-down',
        by: ['h1'],
        isHidden: true,
      },
      ...[exampleNodeName, 'h4'].map((successorName) => ({
        node: exampleNodeId,
        name: exampleNodeName,
        state: 'displaced' as const,
        by: ['h1'],
        successor: exampleNodeId,
        successorName,
        at: '10.0.1.73',
      })),
    ],
    describe: (note) =>
      note.state === 'displaced'
        ? describeDisplacedNode(note, `found by ${formatShortList(note.by)}`)
        : nodeDownMessages[note.isHidden && note.state === 'agent-down' ? 'hidden' : note.state](
            note,
            `found by ${formatShortList(note.by)}`,
          ),
    check: '`starling peers` says since when',
    fix: 'Start the agent, or bring the host back. If it is [gone for good](../guides/troubleshooting.md#a-node-that-does-not-answer), run `starling evict NODE`.',
  }),
  'cut-off': defineProblem<{ hosts: number }>({
    meaning: 'Two or more other hosts are known, and none of them answers.',
    examples: [{ hosts: 3 }],
    describe: ({ hosts }) =>
      warningMessage(
        `this host reaches none of the ${hosts} others, so it is probably the one that is cut off`,
        'check its cable, switch port and firewall, and then the power of the others',
      ),
    check: '`ping` of another host',
  }),
  /**
   * `names` and `nodes` are parallel lists of the nodes that are due for eviction. `known` is the number of known
   * nodes, and `living` is how many of them respond.
   */
  'reclaim-held': defineProblem<{
    names: readonly string[]
    nodes: readonly NodeId[]
    living: number
    known: number
  }>({
    meaning:
      'Hosts have been gone long enough to lose their subnets, but this node reaches too few others to evict them: it may be the one that is cut off.',
    examples: [
      { names: ['h3', 'h4'], nodes: [exampleNodeId, secondExampleNodeId], living: 2, known: 4 },
    ],
    describe: ({ names, nodes, living, known }) =>
      warningMessage(
        `the subnets of ${formatShortList(names)} are not reclaimed: too few nodes answer (${living} of ${known})`,
        `for each host that is gone for good, run its command: ${formatShortList(nodes.map((node, at) => `${evictCommand(node)} for ${names[at]}`))}`,
      ),
    check: '`starling peers` shows which hosts are down, and since when',
  }),
  'node-back': defineLogEvent<{ node: NodeId; name: string }>({
    meaning: 'A node that was down answers again.',
    examples: [{ node: exampleNodeId, name: exampleNodeName }],
    describe: ({ name }) => infoMessage(`node ${name} is back`),
  }),
  /** `by` names the nodes that reported this node as unreachable. */
  'missed-by-others': defineLogEvent<{ incarnation: number; by: readonly string[] }>({
    meaning:
      'For a moment other nodes did not reach this one, and its routes may have been unreachable.',
    examples: [
      { incarnation: 5, by: ['h1', 'h2'] },
      { incarnation: 5, by: [] },
    ],
    describe: ({ incarnation, by }) =>
      warningMessage(
        by.length === 0
          ? `this node reached nobody for a while: back with incarnation ${incarnation}`
          : `${formatShortList(by)} did not reach this node: answered with incarnation ${incarnation}`,
        'unless this host was suspended or cut off a moment ago, look at its network',
      ),
  }),
  refuted: defineLogEvent<{ incarnation: number; what: 'eviction' | 'older-self' | 'twin' }>({
    meaning: 'Others had an eviction or an old record of this node, which has contradicted them.',
    examples: [{ incarnation: 5, what: 'eviction' }],
    describe: ({ incarnation, what }) =>
      warningMessage(
        `the cluster had news of this node that it did not send (${what}): answered with incarnation ${incarnation}`,
        '',
      ),
  }),
  'duplicate-identity': defineProblem<{
    name: string
    /** `at` holds the addresses of the other host, and `here` the addresses of this host. */
    at: string
    here: string
    yielding: boolean
  }>({
    meaning:
      'Two hosts have one identity, because a state directory was copied, as with a cloned disk. One of them continues, and the other takes no part in the cluster until you remove its state. The host that the cluster [has long known](../internals/design.md#copied-identities) as the node is the one that continues.',
    examples: [
      { name: exampleNodeName, at: '10.0.1.79', here: '10.0.1.73', yielding: false },
      { name: exampleNodeName, at: '10.0.1.73', here: '10.0.1.79', yielding: true },
    ],
    describe: ({ at, here, yielding }) =>
      yielding
        ? errorMessage(
            `${at} runs with the identity of this host (${here}), which takes no part in the cluster`,
            adviceForClonedHost('this host'),
          )
        : warningMessage(
            `${at} has a copy of the identity of this host (${here})`,
            adviceForClonedHost(at),
          ),
    check: '`starling status` on both hosts',
    fix: 'On the host that takes no part, stop the agent, remove its whole state directory and start it again.',
  }),
  /** Two hosts are using the same node identity. `at` lists their addresses, as far as they are known. */
  'node-twice': defineProblem<{ node: NodeId; name: string; at: string }>({
    meaning:
      'Two hosts have one identity, because a state directory was copied, as with a cloned disk. Routes lead to one of the two. Without its state the copy becomes a new node.',
    examples: [{ node: exampleNodeId, name: exampleNodeName, at: '10.0.1.73 and 10.0.1.79' }],
    describe: ({ name, at }) =>
      warningMessage(
        `node ${name} runs twice with one identity, at ${at}: a copied state directory`,
        adviceForClonedHost('the host whose status says that it takes no part'),
      ),
    check: '`starling status` on both hosts',
  }),
  /** `most` is the limit on known nodes. `node` is the first node that was ignored because of that limit. */
  'nodes-full': defineProblem<{ most: number; node: NodeId; from: NodeId; via: string }>({
    meaning:
      'There are more nodes than `nodesMax`, or somebody invents some. This node has no routes to the excess.',
    examples: [
      { most: 4096, node: exampleNodeId, from: secondExampleNodeId, via: exampleRemoteAddress },
    ],
    describe: ({ most, node, from, via }) =>
      warningMessage(
        `${most} nodes are known, as many as nodesMax allows: further ones are ignored, the first of them ${node} (reported by ${from}${via === '' ? '' : ` at ${via}`})`,
        'evict those that are not yours (starling peers) and change the cluster key, or raise nodesMax',
      ),
    check: '`starling peers | wc -l`',
  }),
  'lists-missing': defineProblem<{ nodes: readonly string[]; why: 'not-sent' | 'no-room' }>({
    meaning:
      'For 30 s, this host has been unable to get the present names, members or services of these nodes. It uses the last ones that it got.',
    examples: [
      { nodes: [secondExampleNodeName], why: 'not-sent' },
      { nodes: [secondExampleNodeName], why: 'no-room' },
    ],
    fix: 'if no peer sends the lists, check the connections with `starling peers`. If there is no room, evict nodes that are not yours, or split the cluster',
    describe: ({ nodes, why }) =>
      why === 'not-sent'
        ? warningMessage(
            `what this host knows about the containers of ${formatShortList(nodes)} is out of date, because no peer sends their lists`,
            'check with starling peers that this host is connected to them, or to a host that is',
          )
        : warningMessage(
            `what this host knows about the containers of ${formatShortList(nodes)} is out of date, because the lists of all nodes exceed 256 MB`,
            'evict nodes that are not yours (starling peers), or split the cluster',
          ),
    check: '`starling status --cluster`',
  }),
  'version-unsupported': defineProblem<{ nodes: readonly string[] }>({
    meaning:
      'These nodes run a version with which this one cannot share a cluster. Names, isolation, services and changes of the key may not work between them and this host.',
    examples: [{ nodes: [secondExampleNodeName] }],
    describe: ({ nodes }) =>
      warningMessage(
        `starling is older than ${oldestSupportedVersion} on ${formatShortList(nodes)}, so names, isolation and services may fail`,
        'stop the agent there, upgrade starling with the steps in its changelog, and start the agent',
      ),
    check: '`starling status --cluster`',
  }),
  'eviction-pending': defineProblem<{
    node: NodeId
    name: string
    author: NodeId
    /** The name of the evicting node, or its id if the name is unknown. */
    authorName: string
    inMs: number
    /** The remote address of the connection on which the eviction arrived. Empty if this node issued the eviction. */
    via: string
    isOwn?: true
  }>({
    meaning: 'An eviction frees the subnet of a node soon, unless the node answers first.',
    examples: [
      {
        node: exampleNodeId,
        name: exampleNodeName,
        author: secondExampleNodeId,
        authorName: secondExampleNodeName,
        inMs: 59_000,
        via: exampleRemoteAddress,
      },
      {
        node: exampleNodeId,
        name: exampleNodeName,
        author: secondExampleNodeId,
        authorName: secondExampleNodeName,
        inMs: 59_000,
        via: '',
        isOwn: true,
      },
    ],
    describe: (note) => {
      const when = `this takes effect ${Math.ceil(note.inMs / 1000)} s after the first report, unless the node answers`
      return note.isOwn
        ? warningMessage(
            `this host evicted node ${note.name}, which is down: ${when}`,
            `wait; to cancel the eviction, start the agent of ${note.name}`,
          )
        : warningMessage(
            `${formatEvictingNode(note)} evicted node ${note.name}, which is down: ${when}`,
            `wait, or start the agent of ${note.name} to cancel the eviction; if nobody meant it, look at ${note.authorName}`,
          )
    },
    check: '`starling peers`',
    fix: "Wait, or start the node's agent to cancel the eviction. If nobody meant it, look at the host that evicted the node.",
  }),
  'eviction-refused': defineProblem<{
    node: NodeId
    name: string
    author: NodeId
    authorName: string
    via: string
  }>({
    meaning: 'Another host evicted a node that is connected to this one, which ignores that.',
    examples: [
      {
        node: exampleNodeId,
        name: exampleNodeName,
        author: secondExampleNodeId,
        authorName: secondExampleNodeName,
        via: exampleRemoteAddress,
      },
    ],
    describe: (note) =>
      warningMessage(
        `eviction of ${note.name} by ${formatEvictingNode(note)} is refused: it is alive`,
        `to end it, run starling leave on ${note.name}, or lock it out with starling key rotate --without ${note.node}; if nobody meant it, look at ${note.authorName}`,
      ),
    check: '`starling peers`',
  }),
  'entry-rejected': defineProblem<{ from: NodeId; why: string }>({
    meaning:
      "A record has another cluster's name, a subnet outside its own pool, or two subnets of one pool. It may be [forged](../reference/threat-model.md). This node ignores it.",
    examples: [{ from: exampleNodeId, why: 'foreign-cluster' }],
    describe: ({ from, why }) =>
      warningMessage(
        `rejected a record that ${from} sent: ${why}`,
        'check that all nodes have the same cluster name and version',
      ),
    check: '`starling peers --json` shows versions',
  }),
  'pool-mismatch': defineProblem<{ node: NodeId; name: string; theirs: string; ours: string }>({
    meaning: 'Two hosts differ in pool or prefix length. Each may refuse routes to the other.',
    examples: [
      {
        node: exampleNodeId,
        name: exampleNodeName,
        theirs: '10.64.0.0/12 divided into /22',
        ours: examplePool,
      },
    ],
    describe: ({ name, theirs, ours }) =>
      warningMessage(
        `node ${name} uses pool ${theirs}, this node ${ours}`,
        'configure the same pool and prefix length everywhere',
      ),
    check: '`starling config` on both hosts',
    fix: 'Restart the wrong one with the right `pool` and `prefixLength`. While you [widen](../guides/pool.md#widen-the-pool) or change the pool, the problem lasts until the last host is done.',
  }),
  'clock-skew': defineProblem<{
    /** The node with the wrong clock, or undefined if this node's own clock is wrong. */
    node: NodeId | undefined
    name: string
    /** How far the wrong clock is ahead. Negative if it is behind. */
    aheadMs: number
  }>({
    meaning:
      "A host's clock is 5 s or more off. Routes do not depend on it; certificates and the times in logs do.",
    examples: [
      { node: exampleNodeId, name: exampleNodeName, aheadMs: -90_000 },
      { node: undefined, name: secondExampleNodeName, aheadMs: 90_000 },
    ],
    describe: ({ node, name, aheadMs }) =>
      warningMessage(
        `the clock of ${node === undefined ? 'this host' : name} is ${Math.abs(Math.round(aheadMs / 1000))} s ${aheadMs > 0 ? 'ahead' : 'behind'}`,
        'synchronise the clocks (NTP), then restart the agent of the one that was wrong',
      ),
    check: '`date` on both hosts',
  }),
  /** `node` is the node whose clock is unset, or undefined if that is the local node. */
  'clock-unset': defineProblem<{ node: NodeId | undefined; name: string }>({
    meaning:
      "A host's clock showed a date before 2020 when its agent started. If another node claims the same subnet, this host loses it.",
    examples: [{ node: exampleNodeId, name: exampleNodeName }],
    describe: ({ node, name }) =>
      warningMessage(
        `the clock of ${node === undefined ? 'this host' : name} was never set: its subnet goes to any other node that claims it`,
        'set the clock (NTP) there and restart its agent',
      ),
    check: '`date` on that host',
  }),
  'trouble-over': defineLogEvent<{ was: string; subject: string }>({
    meaning: 'The problem `was` has ended.',
    examples: [{ was: 'seed-unreachable', subject: '10.0.1.72' }],
    describe: ({ was, subject }) => infoMessage(`${was} is over for ${subject}`),
  }),
}

function formatEvictingNode({
  author,
  authorName,
  via,
}: Record<'author' | 'authorName' | 'via', string>): string {
  const details = [authorName !== author && author, via !== '' && `reported from ${via}`]
  const known = details.filter((each) => each !== false).join(', ')
  return known === '' ? authorName : `${authorName} (${known})`
}

/**
 * Formats the eviction command with the node id, the only unambiguous identifier. Hosts behind NAT share addresses, and
 * a reinstalled host reuses its name.
 */
const evictCommand = (node: NodeId): string => `starling evict ${node}`

const nodeDownMessages: Readonly<
  Record<
    Exclude<NodeFailureState, 'displaced'> | 'hidden',
    (note: NodeDownFacts, found: string) => DiagnosticMessage
  >
> = {
  'agent-down': ({ node, name }, found) =>
    warningMessage(
      `the agent of ${name} does not answer, but its host does: its routes stay (${found})`,
      `on ${name}, look at the agent: systemctl status, docker ps -a, or its log; if you have locked it out by changing the key, ${evictCommand(node)} removes its routes`,
    ),
  hidden: ({ node, name }, found) =>
    warningMessage(
      `the agent of ${name} is away, and NAT may hide whether its host runs: its routes stay (${found})`,
      `on ${name}, look at the agent; if the host never comes back, ${evictCommand(node)} frees its subnet`,
    ),
  'host-down': ({ node, name }, found) =>
    warningMessage(
      `host ${name} does not answer: its routes are unreachable until it does (${found})`,
      `check its power and its cable; if it never comes back, ${evictCommand(node)} frees its subnet`,
    ),
}

function describeDisplacedNode(
  { name, successorName = '', at = '' }: NodeDownFacts,
  foundBy: string,
): DiagnosticMessage {
  if (successorName === name) {
    const message = `${name} (${at}) was set up anew, and its former subnet is about to be freed (${foundBy})`
    return { ...infoMessage(message), fix: 'wait: this ends within seconds' }
  }
  return successorName === ''
    ? warningMessage(
        `another node answers where ${name} was: its routes are unreachable (${foundBy})`,
        'if you reinstalled its host, do nothing: the former node is evicted soon',
      )
    : warningMessage(
        `${successorName} answers at ${at}, where ${name} was: the routes of ${name} are unreachable (${foundBy})`,
        `if ${name} still exists, give it an address of its own; otherwise do nothing: it is evicted soon`,
      )
}
