/** Event and problem codes about routes in the kernel, missing routes, and the prefixes that this node announces. */

import type { NodeId } from '../records/record.ts'
import { unreachable } from '../step/invariant.ts'
import {
  defineLogEvent,
  defineProblem,
  exampleNodeId,
  exampleNodeName,
  examplePrefix,
  infoMessage,
  warningMessage,
} from './code.ts'
import { describeRouteRefusal, type RouteRefusalReason } from './refusal.ts'

type RefusedRoute = Readonly<{
  prefix: string
  origin: NodeId
  kind: 'claim' | 'extra' | 'kept'
  why: RouteRefusalReason
  name?: string
  /** Describes what the refused route conflicts with, such as another node's prefix. */
  by?: string
  via?: string
}>

/**
 * Describes a foreign route that overrides our route to `prefix`. `by` is the foreign route as `ip route` prints it.
 * `part` says whether it captures all or only some of `prefix`. `isInPool` is true if its destination lies inside one
 * of our address pools.
 */
type ShadowedRoute = Readonly<{
  name?: string
  prefix: string
  by: string
  part: 'all' | 'some'
  isInPool: boolean
  /** The address pool that contains `prefix`, if any. */
  pool?: string
  /** The routing table that contains our route. Absent for the main table. */
  table?: number
}>

export const routeEventDefinitions = {
  'routes-written': defineLogEvent<{ added: number; removed: number }>({
    meaning: 'The agent added routes to the kernel, or removed some.',
    examples: [{ added: 3, removed: 1 }],
    describe: ({ added, removed }) =>
      infoMessage(`wrote routes: ${added} added, ${removed} removed`),
  }),
  /** `more`: how many other routes changed at the same moment. */
  'route-drifted': defineLogEvent<{ prefix: string; by: 'removed' | 'changed'; more: number }>({
    meaning:
      'Another process changed our routes. The agent put them back at once; packets in between may be lost.',
    examples: [{ prefix: examplePrefix, by: 'removed', more: 2 }],
    describe: ({ prefix, by, more }) =>
      warningMessage(
        `another process ${by} route ${prefix}${more > 0 ? ` and ${more} more` : ''}: put back`,
        'find what writes to the route table: ip monitor route',
      ),
  }),
  'route-alien': defineProblem<{ prefix: string; origin: NodeId }>({
    meaning:
      "Packets follow another program's route to that prefix, which the agent never touches.",
    examples: [{ prefix: examplePrefix, origin: exampleNodeId }],
    describe: ({ prefix }) =>
      warningMessage(
        `route ${prefix} is blocked by a route that is not ours`,
        `see it with: ip route show ${prefix}; remove it, and ours takes its place`,
      ),
    check: '`ip monitor route` shows if it comes back',
  }),
  'route-dead': defineProblem<{ prefix: string }>({
    meaning: 'The interface of the route has no carrier.',
    examples: [{ prefix: examplePrefix }],
    describe: ({ prefix }) =>
      warningMessage(
        `route ${prefix} is in the kernel, but its link is down`,
        'ip route show names the interface: check its cable and its switch port',
      ),
    check: '`ip -br link`',
  }),
  'route-failed': defineProblem<{ prefix: string; error: string }>({
    meaning: 'The kernel refused the route.',
    examples: [{ prefix: examplePrefix, error: 'ENOMEM' }],
    describe: ({ prefix, error }) =>
      warningMessage(
        `the kernel refused route ${prefix}: ${error}`,
        'the agent tries again; starling resync tries it now',
      ),
    check: '`dmesg | tail`',
    fix: 'ENOMEM means memory or `net.ipv6.route.max_size`, EPERM the capability NET_ADMIN.',
  }),
  'route-refused': defineProblem<RefusedRoute>({
    meaning:
      'The prefix is not in `acceptPrefixes`, or would take addresses that this host has. Other hosts may accept it. At most 256 announced prefixes are reported.',
    examples: [
      {
        prefix: '203.0.113.0/24',
        origin: exampleNodeId,
        kind: 'extra',
        why: 'accept-list',
        via: '10.0.1.73:42232',
      },
      {
        prefix: examplePrefix,
        origin: exampleNodeId,
        name: exampleNodeName,
        kind: 'claim',
        why: 'local-network',
        by: '172.16.0.0/16 dev br-3f2a9c41d7e0',
      },
    ],
    describe: (note) =>
      warningMessage(
        `route ${note.prefix} of ${note.name ? `${note.name} (${note.origin})` : note.origin}${note.via ? ` at ${note.via}` : ''} is refused: ${describeRouteRefusal(note.why, note.by)}`,
        adviceForDockerBridge(note.by) ?? adviceForRefusedRoute(note),
      ),
    check: '`starling routes` gives the reason',
    fix: 'Accept the prefix, or run `starling withdraw PREFIX` on its node. If a subnet overlaps a network of this host, renumber that, or run `starling leave` on its node and start it again.',
  }),
  'route-shadowed': defineProblem<ShadowedRoute>({
    meaning:
      'Packets to some or all of its addresses take another route: a more specific one, or one in a table that a rule names. The agent also checks the routes to its own subnets, and to the LANs that it announces.',
    examples: [
      {
        prefix: examplePrefix,
        name: exampleNodeName,
        by: '172.16.9.0/24 via 10.0.1.72 dev eth0',
        part: 'some',
        isInPool: true,
      },
      {
        prefix: examplePrefix,
        by: '0.0.0.0/0 dev wg0 table 52',
        part: 'all',
        isInPool: false,
        pool: '172.16.0.0/12',
      },
    ],
    describe: (note) =>
      warningMessage(
        note.part === 'all'
          ? `route ${note.prefix} is in the kernel, which uses another one: ${note.by}`
          : `a more specific route takes part of ${note.prefix}${note.name ? ` of ${note.name}` : ''}: ${note.by}`,
        adviceForDockerBridge(note.by) ?? adviceForShadowedRoute(note),
      ),
    check: '`ip route get ADDRESS` and `ip rule`',
    fix: 'Remove that route or the rule, unless it is meant to have these packets, as a VPN may be.',
  }),
  /** This host has reached its route limit (`most`). `node` announced the first prefix that was left out. */
  'routes-full': defineProblem<{ most: number; leftOut: number; node: NodeId; name: string }>({
    meaning: 'Nodes announce more prefixes than `routesMax`. This host has no route to the excess.',
    examples: [{ most: 4096, leftOut: 7, node: exampleNodeId, name: exampleNodeName }],
    describe: ({ most, leftOut, node, name }) =>
      warningMessage(
        `routes lead to ${most} announced prefixes, as many as routesMax allows: ${leftOut} are left out, the first of them by ${name} (${node})`,
        'withdraw what is not needed (starling routes), evict nodes that are not yours, or raise routesMax',
      ),
    check: '`starling routes`',
  }),
  /** This node announces a route that no other node accepts. */
  'announcement-refused': defineProblem<{
    prefix: string
    why: 'inside-subnet' | 'inside-pool' | 'inside-extra'
    by: string
  }>({
    meaning:
      "The prefix overlaps another node's subnet, the pool, or what another node announces. No node accepts it.",
    examples: [{ prefix: '172.16.0.64/26', why: 'inside-subnet', by: '172.16.0.0/22 of h1' }],
    describe: ({ prefix, why, by }) =>
      warningMessage(
        `no node routes ${prefix} to this one: ${describeRouteRefusal(why, by)}`,
        `starling withdraw ${prefix}, or take it out of the configuration (announce)`,
      ),
    check: '`starling explain PREFIX` shows whose it is',
  }),
  pruned: defineLogEvent<{ routes: number }>({
    meaning: 'After a start, the agent removed stale routes of the previous run.',
    examples: [{ routes: 2 }],
    describe: ({ routes }) =>
      infoMessage(`removed ${routes} owned routes of a previous run that are no longer wanted`),
  }),
  purged: defineProblem<{ routes: number }>({
    meaning: 'Somebody ran `starling purge`. This host reaches no containers of other hosts.',
    examples: [{ routes: 2 }],
    describe: ({ routes }) =>
      warningMessage(
        `removed all ${routes} owned routes; the agent writes none until resync`,
        'starling resync',
      ),
    check: '`ip route show proto 83` is empty',
  }),
}

/**
 * If the route uses a Docker bridge, returns advice for the operator. The Docker network id for the suggested command
 * is taken from the bridge's name (`br-<id>`).
 */
function adviceForDockerBridge(route = ''): string | undefined {
  const [, link, id] = / dev (docker0|br-([0-9a-f]{12}))$/.exec(route) ?? []
  if (!link) return undefined
  return id
    ? `docker network rm ${id}, and create it again with a --subnet outside the pool; default-address-pools in /etc/docker/daemon.json keeps new networks out`
    : 'set bip in /etc/docker/daemon.json to a network outside the pool, and restart dockerd'
}

/**
 * Tells the operator what to do about another route that overrides ours. Suggests deleting that route only if it lies
 * inside one of the cluster's address pools. Otherwise it may carry unrelated traffic.
 */
function adviceForShadowedRoute(note: ShadowedRoute): string {
  const { prefix, pool, table = 'main', by, isInPool } = note
  // Suggest a routing rule that looks up our table first. (By default, `ip rule add` puts a new rule first.)
  // `suppress_prefixlength 0` skips default routes, so other traffic is not affected.
  const rule = `ip${prefix.includes(':') ? ' -6' : ''} rule add to ${pool ?? prefix} lookup ${table} suppress_prefixlength 0`
  if (by.startsWith('no route'))
    return `a rule or a route may reject these packets (ip rule, ip route show table all); to skip a rule, run: ${rule}`
  if (isInPool) {
    return `remove it (ip route del ${by}), or the rule that leads to its table (ip rule)`
  }
  return by.includes(' table ')
    ? `let these packets skip the rule that leads to that table: ${rule}`
    : `if you do not want that, find out what made it: ip route show ${by.split(' ')[0]}`
}

function adviceForRefusedRoute({ kind, prefix, why }: RefusedRoute): string {
  const isClaim = kind === 'claim'
  switch (why) {
    case 'accept-list':
      return `add ${prefix} to acceptPrefixes here, or run starling withdraw ${prefix} on its node`
    case 'other-pool':
      return 'configure the same pool and prefix length on both nodes'
    case 'own-address':
      return isClaim
        ? 'renumber the network of this host that overlaps it, or run starling leave on its node, which then claims another subnet when it is started'
        : `run starling withdraw ${prefix} on its node`
    case 'same-address':
      return 'if this machine has replaced that host, do nothing: its node is evicted soon; otherwise give one of the two another address'
    case 'local-network':
      return isClaim
        ? 'run starling leave on its node, which then claims another subnet when it is started, or renumber the local network (ip address show names it)'
        : `run starling withdraw ${prefix} on its node, or renumber the local network`
    case 'inside-subnet':
    case 'inside-pool':
    case 'inside-extra':
      return `run starling withdraw ${prefix} on its node`
    case 'inside-network':
      return `run starling withdraw ${prefix} on its node, or announce only prefixes outside of LANs there`
    case 'no-room':
      return `run starling withdraw ${prefix} on its node, or raise routesMax here`
    case 'no-next-hop':
      return 'set --next-hop or --interface on its node'
    default:
      return unreachable(why)
  }
}
