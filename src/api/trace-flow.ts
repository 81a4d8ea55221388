/**
 * Determines what this host would do with a packet between two addresses, based on the agent's state and the kernel's.
 */

import { formatAttachment } from '../core/addresses/lease.ts'
import { type Address, isLinkLocal } from '../core/ip/address.ts'
import { gatewayOf } from '../core/ip/pool.ts'
import { containsAddress, singleAddressPrefix } from '../core/ip/prefix.ts'
import { isEncapsulating } from '../core/kernel/route.ts'
import { isHostGone } from '../core/liveness/failure-report-store.ts'
import { findAddressOwner, longestMatchingRoute } from '../core/paths/explain/address-owner.ts'
import { classifyForwardedPacket } from '../core/paths/explain/classify-forwarded.ts'
import {
  type FirewallVerdict,
  isRouteUsable,
  type NeighbourState,
  type Packet,
} from '../core/paths/explain/lookup.ts'
import {
  type ContainerProbeResult,
  type PacketTraceContext,
  tracePacketOnHost,
} from '../core/paths/explain/trace-host.ts'
import type { TraceStep } from '../core/paths/explain/trace-step.ts'
import type { NodeId } from '../core/records/record.ts'
import type { Problem } from '../core/vocabulary/note.ts'
import type { AgentView } from '../core/vocabulary/view.ts'
import { defaultNoteFormatter } from '../messages/catalogue.ts'
import type { HostInspector, InspectedFlow } from '../ports/host-inspector.ts'
import { readLinkNames } from './link-names.ts'
import { toRouteInfo } from './status-response.ts'

type Ports = Pick<Packet, 'protocol' | 'port' | 'sourcePort'>
type FlowEndpoints = Pick<InspectedFlow, 'from' | 'to'>

/**
 * Traces a flow through this host. Returns the steps checked for its packets (`there`) and for their replies (`back`).
 */
export async function traceFlowOnThisHost(
  liveView: AgentView,
  inspector: HostInspector,
  flow: InspectedFlow,
): Promise<{ there: TraceStep[]; back: TraceStep[] }> {
  const { from, to, port } = flow
  // Take a snapshot, because the live view recomputes each property on every read.
  const view = { ...liveView }
  const source = sourceAddressOnArrival(view, { from, to })
  const request: Ports = port
    ? { protocol: port.protocol, port: port.number, sourcePort: 'ephemeral' }
    : {}
  const reply: Ports = port
    ? { protocol: port.protocol, port: 'ephemeral', sourcePort: port.number }
    : {}
  const [there, back] = await Promise.all([
    inspectDirection(view, inspector, { from: source, to, isReply: false, ...request }),
    inspectDirection(view, inspector, { from: to, to: source, isReply: true, ...reply }),
  ])
  const featureSteps = (await inspector.traceFeatures?.({ ...flow, from: source }, view)) ?? []
  const steps = (end: 'leaving' | 'arriving') => featureSteps.flatMap((each) => each[end] ?? [])
  return { there: [...steps('leaving'), ...there, ...steps('arriving')], back }
}

/**
 * Returns the source address that the packet has when it arrives here. This may differ from `from`, because the tunnel
 * applies source NAT to all traffic except container-to-container traffic.
 */
function sourceAddressOnArrival(view: AgentView, { from, to }: FlowEndpoints): Address {
  const sender = findAddressOwner(view, from)
  if (!sender || sender.origin === view.self) return from
  const subnet = sender.claims.find(({ prefix }) => prefix.family === from.family)?.prefix
  if (!subnet || !isEncapsulating(longestMatchingRoute(view.routes, gatewayOf(subnet))?.wanted))
    return from
  const hops = sender.nextHops.filter(({ family }) => family === from.family)
  if (view.own.nextHops.some(({ text }) => text === to.text)) {
    return containsAddress(subnet, from) ? (hops[0] ?? from) : from
  }
  return hops.some(({ text }) => text === from.text) ? gatewayOf(subnet) : from
}

async function inspectDirection(
  view: AgentView,
  inspector: HostInspector,
  { from, to, isReply, ...ports }: FlowEndpoints & Ports & { readonly isReply: boolean },
): Promise<TraceStep[]> {
  const sender = findAddressOwner(view, from)
  const owner = findAddressOwner(view, to)
  const isOnThisHost = { from: sender?.origin === view.self, to: owner?.origin === view.self }
  // Find the interface on which the packet arrives, by looking up the route back to the sending host. Do not use the
  // route to the sending container, which may be the very thing that is broken.
  const isTunnelled = isEncapsulating(longestMatchingRoute(view.routes, from)?.wanted)
  const hop =
    isOnThisHost.from || isTunnelled
      ? undefined
      : sender?.nextHops.find(({ family }) => family === from.family)
  const [back, ahead, routing] = await Promise.all([
    inspector.lookUpRoute(hop ?? from),
    inspector.lookUpRoute(to),
    diagnoseRoute(view, to),
  ])
  const iif = back.interface
  const oif = ahead.interface
  const known = {
    from,
    to,
    isOnThisHost,
    back,
    ahead,
    routing,
    subnet: view.ipam.subnets.find(({ prefix }) => containsAddress(prefix, to))?.prefix.text ?? '',
    isRouted: owner !== undefined && !owner.nextHops.some(({ text }) => text === to.text),
    lease: describeLeaseHolder(view, to),
    isPathSilent: longestMatchingRoute(view.routes, to)?.path?.state === 'silent',
    tables: {
      ...inspector.lastWrittenTables?.(),
      isReply,
      leavesCluster:
        !owner && view.ipam.subnets.some(({ prefix }) => containsAddress(prefix, from)),
    },
  }
  // Do a dry run of the trace with dummy data, to see which steps it reaches. Then query the kernel only for those
  // steps.
  const stepCodes = tracePacketOnHost({ ...known, ...placeholderFacts }).map(({ code }) => code)
  const isForwarded = stepCodes.includes('firewall')
  const [input, forwarding, firewall, neighbour, reply] = await Promise.all([
    isForwarded ? inspector.lookUpIncomingRoute({ from, to, ifindex: back.ifindex }) : undefined,
    isForwarded ? inspector.forwardingState(from.family, iif) : placeholderFacts.forwarding,
    isForwarded
      ? judgeForwardedPacket(inspector, {
          family: from.family,
          from,
          to,
          iif,
          oif,
          isReply,
          ...ports,
        })
      : placeholderFacts.firewall,
    stepCodes.includes('neighbour') && ahead.type !== 'tunnel'
      ? inspector.neighbourState(ahead.nextHop ?? to, ahead.ifindex)
      : placeholderFacts.neighbour,
    stepCodes.includes('neighbour') ? probeReply(view, inspector, { from, to }) : undefined,
  ])
  return tracePacketOnHost({ ...known, input, forwarding, firewall, neighbour, reply })
}

async function judgeForwardedPacket(
  inspector: HostInspector,
  packet: Packet,
): Promise<FirewallVerdict> {
  const mark = classifyForwardedPacket(packet, inspector.lastWrittenTables?.().forward)
  return typeof mark === 'object' ? mark : inspector.firewallVerdict({ ...packet, mark })
}

/**
 * Tests whether the destination container can reply to other subnets, by probing it from an address outside its subnet.
 *
 * If the container is on this host, a second probe comes from its gateway, the host's bridge address. A container that
 * answers only the second probe is up but lacks a route.
 */
async function probeReply(
  view: AgentView,
  inspector: HostInspector,
  { from, to }: FlowEndpoints,
): Promise<ContainerProbeResult | undefined> {
  const subnet = view.ipam.subnets.find(({ prefix }) => prefix.family === to.family)?.prefix
  const destinationSubnet = findAddressOwner(view, to)?.claims.find(({ prefix }) =>
    containsAddress(prefix, to),
  )?.prefix
  if (!subnet || !destinationSubnet || containsAddress(destinationSubnet, from)) return undefined
  const gateway = gatewayOf(subnet)
  const hop = view.own.nextHops.find((each) => each.family === to.family && !isLinkLocal(each))
  if (!containsAddress(subnet, to)) {
    const asker = containsAddress(subnet, from) ? gateway : from
    return (await inspector.isReachable({ from: asker, to }))
      ? { type: 'answered', asker }
      : undefined
  }
  if (!hop) return undefined
  const [answersHop, answersGateway] = await Promise.all(
    [hop, gateway].map((asker) => inspector.isReachable({ from: asker, to })),
  )
  if (answersHop) return { type: 'answered', asker: hop }
  const pool = view.own.pools.find(({ prefix }) => containsAddress(prefix, from))?.prefix
  const missing = pool ?? singleAddressPrefix(from)
  return answersGateway ? { type: 'gateway-only', asker: hop, gateway, missing } : undefined
}

const placeholderFacts: Pick<
  PacketTraceContext,
  'input' | 'forwarding' | 'firewall' | 'neighbour'
> = {
  input: undefined,
  forwarding: 'unknown',
  firewall: { verdict: 'unknown', by: '' } satisfies FirewallVerdict,
  neighbour: 'unknown' satisfies NeighbourState,
}

function describeLeaseHolder(view: AgentView, address: Address): string {
  const kept = view.kept.find(({ lease }) => lease.address.text === address.text)
  const lease = view.ipam.at(address) ?? kept?.lease
  return lease ? `${address.text} is held by ${formatAttachment(lease.attachment)}` : ''
}

/**
 * Returns why the agent's route to `to` does not work, and a fix. If the agent deliberately made the route
 * `unreachable`, this describes the cause, such as a host that is down.
 */
async function diagnoseRoute(view: AgentView, to: Address): Promise<PacketTraceContext['routing']> {
  const route = longestMatchingRoute(view.routes, to)
  if (!route) return { reason: '', mend: '' }
  const cause =
    route.wanted?.type === 'unreachable' &&
    view.problems.find((problem) => blocksRouteTo(problem, route.origin))
  if (cause) {
    const { message: reason, fix } = defaultNoteFormatter(cause)
    return { reason, mend: fix }
  }
  const { reason, mend: fix } = toRouteInfo(route, view.phase, await readLinkNames())
  return { reason, mend: fix }
}

function blocksRouteTo(problem: Problem, node: NodeId | undefined): boolean {
  switch (problem.code) {
    case 'node-down':
      return problem.node === node && isHostGone(problem.state)
    case 'encryption-refused':
    case 'relay-missing':
      return problem.node === node
    default:
      return problem.code === 'encryption-failed'
  }
}

/**
 * Describes how the kernel routes packets to an address. If `shouldProbeNeighbour` returns true, also tests whether
 * the next hop answers ARP/NDP.
 */
export async function describeKernelRouteLookup(
  inspector: HostInspector,
  address: Address,
  shouldProbeNeighbour: (lookup: { isLink: boolean }) => boolean,
) {
  const lookup = await inspector.lookUpRoute(address)
  const hasNeighbour = isRouteUsable(lookup) && lookup.type !== 'own' && lookup.type !== 'tunnel'
  const shouldProbe = hasNeighbour && shouldProbeNeighbour({ isLink: lookup.type === 'link' })
  return {
    route: lookup.route,
    owned: lookup.isOwned,
    down: lookup.isDown,
    error: lookup.error,
    nextHop: lookup.nextHop?.text ?? '',
    interface: lookup.interface,
    neighbour: shouldProbe
      ? await inspector.neighbourState(lookup.nextHop ?? address, lookup.ifindex)
      : 'unknown',
  }
}
