/** Messages about this node's subnet, and about networks that no node can claim. */

import {
  error,
  info,
  type Messages,
  name,
  node,
  other,
  otherName,
  pool,
  prefix,
  warn,
} from './message.ts'

export const subnetMessages = {
  'claim-tentative': {
    meaning: 'This node waits for objections to its claim.',
    examples: [{ code: 'claim-tentative', prefix, fence: 0 }],
    describe: ({ prefix, fence }) =>
      info(`claiming ${prefix}${fence > 0 ? ` at fence ${fence}` : ''}`),
  },
  'claim-confirmed': {
    meaning: 'Nobody objected. Containers get addresses, and others route the subnet here.',
    examples: [{ code: 'claim-confirmed', prefix, afterMs: 612 }],
    describe: ({ prefix, afterMs }) =>
      info(`subnet ${prefix} is ours, ${Math.round(afterMs)} ms after start`),
  },
  'claim-lost': {
    meaning: 'Two nodes had one subnet, as after a partition, and the other keeps it.',
    examples: [{ code: 'claim-lost', prefix, winner: other, name: otherName }],
    describe: ({ prefix, name, winner }) =>
      warn(
        `lost subnet ${prefix} to ${name} (${winner})`,
        'this node claims another subnet, and containers keep their addresses: starling ip list',
      ),
  },
  'claim-contested': {
    meaning:
      'Two nodes each say that they had the subnet first: two clusters were joined, or somebody forges records. Routes stay until one gives way, within about a minute.',
    examples: [
      {
        code: 'claim-contested',
        prefix,
        holder: node,
        name,
        rival: other,
        rivalName: otherName,
        via: '10.0.1.79:42232',
      },
    ],
    describe: ({ prefix, name, rival, rivalName, via }) =>
      warn(
        `${rivalName} (${rival}${via === '' ? '' : `, by way of ${via}`}) says that it had ${prefix} before ${name}, to which this node has long routed it`,
        `the one that most nodes saw hold it keeps it. If ${rivalName} is not your host: starling evict ${rival}, and change the cluster key or use operatorKey`,
      ),
    check: '`starling claims`',
  },
  'claim-given-up': {
    meaning: 'A client of the Stellar API deleted the subnet of this node.',
    examples: [{ code: 'claim-given-up', prefix }],
    describe: ({ prefix }) =>
      warn(
        `gave up subnet ${prefix} as asked, and claims no other`,
        'to claim one again, call AllocateSubnet for this node or restart the agent',
      ),
  },
  'pool-full': {
    meaning: 'Every subnet of the pool is claimed, so this host gets none.',
    examples: [{ code: 'pool-full', pool }],
    describe: ({ pool }) =>
      warn(
        // Clients of Stellar look for the first half of this text.
        `no available subnets in network configuration: pool ${pool} is fully claimed`,
        'evict nodes that are gone for good (starling evict NODE) or configure a larger pool; this node takes the first subnet that becomes free',
      ),
    check: '`starling peers` shows hosts that are down',
    fix: 'Run `starling evict NODE` for hosts that are gone for good, or [change the pool](operations.md#change-the-pool).',
  },
  excluded: {
    meaning: 'No node claims subnets that overlap networks of this host.',
    examples: [{ code: 'excluded', prefixes: ['172.17.0.0/16'] }],
    describe: ({ prefixes }) =>
      info(`no node claims the local networks inside the pool: ${prefixes.join(', ') || 'none'}`),
  },
  'exclusions-too-broad': {
    meaning:
      "This host's addresses or routes overlap every subnet of the pool, so it claims none. A single route to the whole pool does not count.",
    examples: [{ code: 'exclusions-too-broad', pool }],
    describe: ({ pool }) =>
      error(
        `local networks cover all of pool ${pool}: this node gets no subnet`,
        'remove the routes inside the pool or configure another pool',
      ),
    check: '`ip route show root 172.16.0.0/12`',
  },
  'exclusions-ignored': {
    meaning: 'The networks of another host cover the whole pool. Only that host gets no subnet.',
    examples: [{ code: 'exclusions-ignored', node, name, pool, via: '10.0.1.73:42232' }],
    describe: ({ node, name, pool, via }) =>
      warn(
        `node ${name} (${node}${via === '' ? '' : ` at ${via}`}) excludes all of pool ${pool}: all nodes ignore that`,
        'remove the routes inside the pool there; if it is not your host, evict it and change the cluster key',
      ),
    check: '`ip route` and `ip -br address` there',
  },
  'exclusions-overridden': {
    meaning:
      "This node's subnet overlaps a network of another host: the network was made later, or no other subnet was free. That host may not reach this one's containers.",
    examples: [{ code: 'exclusions-overridden', prefix, names: 'h1, h2' }],
    describe: ({ prefix, names }) =>
      warn(
        `subnet ${prefix} of this node overlaps a network of ${names}`,
        `${names} may not reach this node: starling status there names the network to remove`,
      ),
    check: '`ip route show root 172.16.0.0/12` there',
    fix: 'Remove those routes, or use a larger pool. Then run `starling leave` here, and start the agent.',
  },
} satisfies Partial<Messages>
