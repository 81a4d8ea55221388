/** Event and problem codes about this node's subnet, and about networks that no node can claim. */

import type { NodeId } from '../records/record.ts'
import {
  defineLogEvent,
  defineProblem,
  errorMessage,
  exampleNodeId,
  exampleNodeName,
  examplePool,
  examplePrefix,
  infoMessage,
  type ReportedProblemFields,
  secondExampleNodeId,
  secondExampleNodeName,
  warningMessage,
} from './code.ts'

interface FullPool {
  readonly pool: string
  readonly wider: string
  readonly prefixLength: number
  /**
   * The pool of the other IP family, if there is one. The `starling set` command that we suggest must list both pools.
   */
  readonly other?: { readonly pool: string; readonly prefixLength: number }
}

function adviceToWidenPool({ wider, prefixLength, other }: FullPool): string {
  if (wider === '')
    return 'move to a larger pool elsewhere, because no wider private one contains this one'
  const values = other
    ? `pool=${wider},${other.pool} prefixLength=${prefixLength},${other.prefixLength}`
    : `pool=${wider} prefixLength=${prefixLength}`
  return `run starling set ${values} on each host, if no other network uses that range`
}

export const subnetEventDefinitions = {
  'claim-tentative': defineLogEvent<{ prefix: string; fence: number }>({
    meaning: 'This node waits for objections to its claim.',
    examples: [{ prefix: examplePrefix, fence: 0 }],
    describe: ({ prefix, fence }) =>
      infoMessage(`claiming ${prefix}${fence > 0 ? ` at fence ${fence}` : ''}`),
  }),
  'claim-confirmed': defineLogEvent<{ prefix: string; afterMs: number }>({
    meaning: 'Nobody objected. Containers get addresses, and others route the subnet here.',
    examples: [{ prefix: examplePrefix, afterMs: 612 }],
    describe: ({ prefix, afterMs }) =>
      infoMessage(`subnet ${prefix} is ours, ${Math.round(afterMs)} ms after start`),
  }),
  'claim-lost': defineLogEvent<{ prefix: string; winner: NodeId; name: string }>({
    meaning: 'Two nodes had one subnet, as after a partition, and the other keeps it.',
    examples: [{ prefix: examplePrefix, winner: secondExampleNodeId, name: secondExampleNodeName }],
    describe: ({ prefix, name, winner }) =>
      warningMessage(
        `lost subnet ${prefix} to ${name} (${winner})`,
        'this node claims another subnet, and containers keep their addresses: starling ip list',
      ),
  }),
  /**
   * `rival` is the node that contests `holder`'s subnet. `via` is the address of the peer that sent us the rival's
   * record, or empty if unknown.
   */
  'claim-contested': defineProblem<{
    prefix: string
    holder: NodeId
    name: string
    rival: NodeId
    rivalName: string
    via: string
  }>({
    meaning:
      'Two nodes each say that they had the subnet first: two clusters were joined, or somebody forges records. Routes stay until one gives way, within about a minute.',
    examples: [
      {
        prefix: examplePrefix,
        holder: exampleNodeId,
        name: exampleNodeName,
        rival: secondExampleNodeId,
        rivalName: secondExampleNodeName,
        via: '10.0.1.79:42232',
      },
    ],
    describe: ({ prefix, name, rival, rivalName, via }) =>
      warningMessage(
        `${rivalName} (${rival}${via === '' ? '' : `, by way of ${via}`}) says that it had ${prefix} before ${name}, to which this node has long routed it`,
        `the holder that most nodes witnessed keeps it. If ${rivalName} is not your host: starling evict ${rival}, and change the cluster key or use operatorKey`,
      ),
    check: '`starling claims`',
  }),
  'claim-given-up': defineLogEvent<{ prefix: string }>({
    meaning: 'A client of the Stellar API deleted the subnet of this node.',
    examples: [{ prefix: examplePrefix }],
    describe: ({ prefix }) =>
      warningMessage(
        `gave up subnet ${prefix} as asked, and claims no other`,
        'to claim one again, call AllocateSubnet for this node or restart the agent',
      ),
  }),
  /**
   * `wider` is a pool of twice the size, which the message suggests as a fix. It is empty if doubling the pool would
   * add public addresses.
   */
  'pool-full': defineProblem<FullPool>({
    meaning:
      'Every subnet of the pool is claimed, so this host gets none. It takes the first one that becomes free.',
    examples: [
      { pool: '10.48.0.0/12 divided into /22', wider: '10.32.0.0/11', prefixLength: 22 },
      { pool: examplePool, wider: '', prefixLength: 22 },
    ],
    describe: (note) =>
      warningMessage(
        // Do not reword the text before the colon: clients written for Stellar's API match on it.
        `no available subnets in network configuration: pool ${note.pool} is fully claimed`,
        `evict nodes that are gone for good (starling evict NODE), or ${adviceToWidenPool(note)}`,
      ),
    check: '`starling peers` shows hosts that are down',
    fix: 'Run `starling evict NODE` for hosts that are gone for good, or [widen the pool](../guides/pool.md#widen-the-pool).',
  }),
  /**
   * `subject` is the address pool. `reason` is the prefix length of the subnets that the pool is divided into, such as
   * `/30`.
   */
  'subnets-cramped': defineProblem<ReportedProblemFields>({
    meaning:
      'The pool was widened, and containers or other nodes kept this host at the small subnets of the earlier one.',
    examples: [{ subject: '10.48.0.0/12', reason: '/30' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `pool ${subject} is still divided into subnets of ${reason}, as an earlier, smaller pool was`,
        `set prefixLength on all hosts: to ${reason.slice(1)} to keep them, or lower for larger subnets`,
      ),
    check: '`starling config`',
    fix: 'Set `prefixLength`. Another length [changes the pool](../guides/pool.md#change-the-pool).',
  }),
  excluded: defineLogEvent<{ prefixes: readonly string[] }>({
    meaning:
      'No node claims subnets that overlap networks of this host, or addresses that it translates.',
    examples: [{ prefixes: ['172.17.0.0/16'] }],
    describe: ({ prefixes }) =>
      infoMessage(
        `no node claims what this host uses inside the pool: ${prefixes.join(', ') || 'none'}`,
      ),
  }),
  'exclusions-too-broad': defineProblem<{ pool: string }>({
    meaning:
      "This host's addresses or routes overlap every subnet of the pool, so it claims none. A single route to the whole pool does not count.",
    examples: [{ pool: examplePool }],
    describe: ({ pool }) =>
      errorMessage(
        `local networks cover all of pool ${pool}: this node gets no subnet`,
        'remove the routes inside the pool or configure another pool',
      ),
    check: '`ip route show root POOL`',
  }),
  /**
   * Another node has asked the cluster to avoid the entire address pool, because the pool overlaps that node's own
   * networks. The request is ignored.
   */
  'exclusions-ignored': defineProblem<{ node: NodeId; name: string; pool: string; via: string }>({
    meaning: 'The networks of another host cover the whole pool. Only that host gets no subnet.',
    examples: [
      { node: exampleNodeId, name: exampleNodeName, pool: examplePool, via: '10.0.1.73:42232' },
    ],
    describe: ({ node, name, pool, via }) =>
      warningMessage(
        `node ${name} (${node}${via === '' ? '' : ` at ${via}`}) excludes all of pool ${pool}: all nodes ignore that`,
        'remove the routes inside the pool there; if it is not your host, evict it and change the cluster key',
      ),
    check: '`ip route` and `ip -br address` there',
  }),
  /** `names` lists the nodes that asked for this subnet not to be claimed, because it overlaps their own networks. */
  'exclusions-overridden': defineProblem<{ prefix: string; names: string }>({
    meaning:
      "This node's subnet overlaps a network of another host: the network was made later, or no other subnet was free. That host may not reach this one's containers.",
    examples: [{ prefix: examplePrefix, names: 'h1, h2' }],
    describe: ({ prefix, names }) =>
      warningMessage(
        `subnet ${prefix} of this node overlaps a network of ${names}`,
        `${names} may not reach this node: starling status there names the network to remove`,
      ),
    check: '`ip route show root POOL` there',
    fix: 'Remove those routes, or use a larger pool. Then run `starling leave` here, and start the agent.',
  }),
}
