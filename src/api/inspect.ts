/**
 * Determines what this host would do with a packet between two addresses, based on the agent's state and the kernel's.
 */

import { attachmentText } from '../core/addresses/lease.ts'
import { type Address, isLinkLocal } from '../core/ip/address.ts'
import { gatewayOf } from '../core/ip/pool.ts'
import { holds, hostPrefix } from '../core/ip/prefix.ts'
import { isWrapping } from '../core/kernel/route.ts'
import { isGone } from '../core/liveness/observations.ts'
import type { Problem } from '../core/note.ts'
import { type HostFacts, judgeHost, type Reply } from '../core/paths/explain/judge.ts'
import { type FirewallVerdict, isUsable, type Neighbour } from '../core/paths/explain/lookup.ts'
import { ownerOf, routeTo } from '../core/paths/explain/owner.ts'
import type { Step } from '../core/paths/explain/step.ts'
import type { NodeId } from '../core/records/record.ts'
import type { AgentView } from '../core/view.ts'
import { describeBase } from '../messages/catalogue.ts'
import type { Flow, Inspection } from '../ports/inspection.ts'
import { readLinkNames } from './link-names.ts'
import { routeMessage } from './views.ts'

type Ends = Pick<Flow, 'from' | 'to'>

/** Returns this host's checks for a flow (`there`) and for its replies (`back`). */
export async function inspectHost(
  live: AgentView,
  inspection: Inspection,
  flow: Flow,
): Promise<{ there: Step[]; back: Step[] }> {
  const { from, to } = flow
  // Take a snapshot, because the live view recomputes each property on every read.
  const view = { ...live }
  const source = arrivingSource(view, { from, to })
  const [there, back] = await Promise.all([
    inspectDirection(view, inspection, { from: source, to, isReply: false }),
    inspectDirection(view, inspection, { from: to, to: source, isReply: true }),
  ])
  const added = (inspection.judges ?? []).map((judge) => judge({ ...flow, from: source }, view))
  const steps = (end: 'leaving' | 'arriving') => added.flatMap((each) => each[end] ?? [])
  return { there: [...steps('leaving'), ...there, ...steps('arriving')], back }
}

/**
 * Returns the source address as it arrives at this host. A sender that uses the tunnel rewrites the source if either
 * end of the flow is a host address.
 */
function arrivingSource(view: AgentView, { from, to }: Ends): Address {
  const sender = ownerOf(view, from)
  if (!sender || sender.origin === view.self) return from
  const subnet = sender.claims.find(({ prefix }) => prefix.family === from.family)?.prefix
  if (!subnet || !isWrapping(routeTo(view.routes, gatewayOf(subnet))?.wanted)) return from
  const hops = sender.nextHops.filter(({ family }) => family === from.family)
  if (view.own.nextHops.some(({ text }) => text === to.text)) {
    return holds(subnet, from) ? (hops[0] ?? from) : from
  }
  return hops.some(({ text }) => text === from.text) ? gatewayOf(subnet) : from
}

async function inspectDirection(
  view: AgentView,
  inspection: Inspection,
  { from, to, isReply }: Ends & { readonly isReply: boolean },
): Promise<Step[]> {
  const sender = ownerOf(view, from)
  const owner = ownerOf(view, to)
  const ends = { from: sender?.origin === view.self, to: owner?.origin === view.self }
  // A packet from another host arrives through the tunnel or on the interface that faces that host, regardless of the
  // route back to its source. So look up the sender's next hop to find the input interface.
  const isWrapped = isWrapping(routeTo(view.routes, from)?.wanted)
  const hop =
    ends.from || isWrapped
      ? undefined
      : sender?.nextHops.find(({ family }) => family === from.family)
  const [back, ahead, routing] = await Promise.all([
    inspection.lookUp(hop ?? from),
    inspection.lookUp(to),
    routingOf(view, to),
  ])
  const iif = back.interface
  const oif = ahead.interface
  const known = {
    from,
    to,
    ends,
    back,
    ahead,
    routing,
    subnet: view.ipam.subnets.find(({ prefix }) => holds(prefix, to))?.prefix.text ?? '',
    isRouted: owner !== undefined && !owner.nextHops.some(({ text }) => text === to.text),
    lease: leaseText(view, to),
    isPathSilent: routeTo(view.routes, to)?.path?.state === 'silent',
    tables: {
      ...inspection.tables?.(),
      isReply,
      leavesCluster: !owner && view.ipam.subnets.some(({ prefix }) => holds(prefix, from)),
    },
  }
  // Evaluate once with placeholders, to find out which of the kernel queries below are needed.
  const asked = judgeHost({ ...known, ...unasked }).map(({ code }) => code)
  const isForwarded = asked.includes('firewall')
  const [input, forwarding, firewall, neighbour, reply] = await Promise.all([
    isForwarded ? inspection.comeIn({ from, to, ifindex: back.ifindex }) : undefined,
    isForwarded ? inspection.forwarding(from.family, iif) : unasked.forwarding,
    isForwarded
      ? inspection.firewall({ family: from.family, from, to, iif, oif, isReply })
      : unasked.firewall,
    asked.includes('neighbour') && ahead.type !== 'tunnel'
      ? inspection.neighbour(ahead.nextHop ?? to, ahead.ifindex)
      : unasked.neighbour,
    asked.includes('neighbour') ? replyOf(view, inspection, { from, to }) : undefined,
  ])
  return judgeHost({ ...known, input, forwarding, firewall, neighbour, reply })
}

/**
 * Tests whether the destination container can reply to other subnets. The agent may not enter the container to read its
 * routes, so it probes the container from an address outside its subnet. The container's own host also probes from the
 * gateway address, to distinguish a missing route from a container that never replies.
 */
async function replyOf(
  view: AgentView,
  inspection: Inspection,
  { from, to }: Ends,
): Promise<Reply | undefined> {
  const subnet = view.ipam.subnets.find(({ prefix }) => prefix.family === to.family)?.prefix
  const far = ownerOf(view, to)?.claims.find(({ prefix }) => holds(prefix, to))?.prefix
  if (!subnet || !far || holds(far, from)) return undefined
  const gateway = gatewayOf(subnet)
  const hop = view.own.nextHops.find((each) => each.family === to.family && !isLinkLocal(each))
  if (!holds(subnet, to)) {
    const asker = holds(subnet, from) ? gateway : from
    return (await inspection.answers({ from: asker, to })) ? { type: 'answered', asker } : undefined
  }
  if (!hop) return undefined
  const [answersHop, answersGateway] = await Promise.all(
    [hop, gateway].map((asker) => inspection.answers({ from: asker, to })),
  )
  if (answersHop) return { type: 'answered', asker: hop }
  const pool = view.own.pools.find(({ prefix }) => holds(prefix, from))?.prefix
  const missing = pool ?? hostPrefix(from)
  return answersGateway ? { type: 'gateway-only', asker: hop, gateway, missing } : undefined
}

const unasked: Pick<HostFacts, 'input' | 'forwarding' | 'firewall' | 'neighbour'> = {
  input: undefined,
  forwarding: 'unknown',
  firewall: { verdict: 'unknown', by: '' } satisfies FirewallVerdict,
  neighbour: 'unknown' satisfies Neighbour,
}

function leaseText(view: AgentView, address: Address): string {
  const kept = view.kept.find(({ lease }) => lease.address.text === address.text)
  const lease = view.ipam.at(address) ?? kept?.lease
  return lease ? `${address.text} is held by ${attachmentText(lease.attachment)}` : ''
}

/**
 * Explains why the agent's route to `to` does not work: the route is deliberately `unreachable`, or it has a problem.
 */
async function routingOf(view: AgentView, to: Address): Promise<HostFacts['routing']> {
  const route = routeTo(view.routes, to)
  if (!route) return { reason: '', mend: '' }
  const cause =
    route.wanted?.type === 'unreachable' &&
    view.problems.find((problem) => bars(problem, route.origin))
  if (cause) {
    const { message: reason, fix } = describeBase(cause)
    return { reason, mend: fix }
  }
  const { reason, mend: fix } = routeMessage(route, view.phase, await readLinkNames())
  return { reason, mend: fix }
}

function bars(problem: Problem, node: NodeId | undefined): boolean {
  switch (problem.code) {
    case 'node-down':
      return problem.node === node && isGone(problem.state)
    case 'encryption-refused':
    case 'relay-missing':
      return problem.node === node
    default:
      return problem.code === 'encryption-failed'
  }
}

/** Describes how the kernel routes packets to an address. `asks` decides whether to resolve the neighbour too. */
export async function lookUpMessage(
  inspection: Inspection,
  address: Address,
  asks: (lookup: { isLink: boolean }) => boolean,
) {
  const lookup = await inspection.lookUp(address)
  const hasNeighbour = isUsable(lookup) && lookup.type !== 'own' && lookup.type !== 'tunnel'
  const isAsked = hasNeighbour && asks({ isLink: lookup.type === 'link' })
  return {
    route: lookup.route,
    owned: lookup.isOwned,
    down: lookup.isDown,
    error: lookup.error,
    nextHop: lookup.nextHop?.text ?? '',
    interface: lookup.interface,
    neighbour: isAsked
      ? await inspection.neighbour(lookup.nextHop ?? address, lookup.ifindex)
      : 'unknown',
  }
}
