/** Predicts what one host does with a packet between two addresses, based on kernel lookups and the agent's state. */

import type { Address } from '../../ip/address.ts'
import type { Prefix } from '../../ip/prefix.ts'
import { sysctlName } from '../../text/sysctl.ts'
import type { InboundRouteLookupResult } from './lookup.ts'
import {
  type FirewallVerdict,
  isRouteUsable,
  type NeighbourState,
  type RouteLookup,
} from './lookup.ts'
import { makeTraceStep, type TraceStep } from './trace-step.ts'
import {
  type NftTraceContext,
  traceOutboundNat,
  tracePacketThroughTunnelGuard,
} from './trace-tables.ts'

export interface PacketTraceContext {
  readonly from: Address
  readonly to: Address
  /** Whether the packet's source (`from`) and destination (`to`) are on this host. Both may be. */
  readonly isOnThisHost: { readonly from: boolean; readonly to: boolean }
  /** The subnet of this host that contains the destination, or empty if there is none. */
  readonly subnet: string
  /** True if the destination address (`to`) belongs to another node, and the agent has a route to it. */
  readonly isRouted: boolean
  /** The route back to the sender, which shows the interface on which the packet arrives. */
  readonly back: RouteLookup
  readonly ahead: RouteLookup
  /**
   * Whether the kernel's routing accepts the packet when it arrives from another host. Undefined if the kernel was not
   * queried.
   */
  readonly input: InboundRouteLookupResult | undefined
  /** Whether IP forwarding is enabled on the interface where the packet arrives. */
  readonly forwarding: 'on' | 'off' | 'unknown'
  readonly firewall: FirewallVerdict
  /** The ARP or NDP state of the next hop, or of `to` itself if it is on-link. */
  readonly neighbour: NeighbourState
  readonly tables?: NftTraceContext
  /** True if the host that has the packet's destination address does not answer path probes. */
  readonly isPathSilent?: boolean
  readonly lease: string
  /**
   * The result of probing the destination container. Undefined if it was not probed, or if the lack of a reply proves
   * nothing.
   */
  readonly reply?: ContainerProbeResult | undefined
  /**
   * What is wrong with the agent's route to the packet's destination (`reason`), and how to fix it (`mend`). Both are
   * empty if nothing is wrong.
   */
  readonly routing: { readonly reason: string; readonly mend: string }
}

/** Whether a container replies to packets from outside its own subnet. */
export type ContainerProbeResult =
  | { readonly type: 'answered'; readonly asker: Address }
  /**
   * The container replies to its gateway, but not to addresses outside its subnet. It lacks a route to the prefix
   * `missing`.
   */
  | {
      readonly type: 'gateway-only'
      readonly asker: Address
      readonly gateway: Address
      readonly missing: Prefix
    }

/**
 * Returns the steps that a packet takes through this host. Stops early if the packet cannot be routed, because later
 * steps cannot be evaluated.
 */
export function tracePacketOnHost(facts: PacketTraceContext): TraceStep[] {
  const { isOnThisHost, back, ahead, from, to, tables } = facts
  if (!isOnThisHost.from && !isOnThisHost.to) {
    const message = `neither ${from.text} nor ${to.text} belongs to this host`
    return [makeTraceStep('subnet', 'wrong', message, 'starling status there: has it converged?')]
  }
  const steps: TraceStep[] = [
    isOnThisHost.to ? subnetStep(facts) : sourceStep(facts),
    routeStep(facts),
  ]
  if (tables && !isOnThisHost.from) steps.unshift(...tracePacketThroughTunnelGuard(facts, tables))
  if (!isRouteUsable(ahead) || steps.some(({ verdict }) => verdict === 'wrong')) return steps
  // Run the forwarding checks only if the packet enters on one interface (`back`) and leaves on another (`ahead`).
  // Traffic within one bridge is not forwarded, and neither is traffic to or from the host itself.
  const isForwarded = back.type !== 'own' && ahead.type !== 'own' && back.ifindex !== ahead.ifindex
  if (isForwarded && back.ifindex === 0) {
    const message = `cannot tell on which link it arrives: no route leads back to ${from.text}`
    steps.push(makeTraceStep('input', 'unknown', message))
  } else if (isForwarded) steps.push(forwardingStep(facts), inputStep(facts), firewallStep(facts))
  if (tables && !isOnThisHost.to) steps.push(...traceOutboundNat(facts, tables))
  if (facts.subnet !== '' && ahead.type !== 'own') steps.push(leaseStep(facts))
  if (ahead.type !== 'own') steps.push(neighbourStep(facts))
  if (facts.reply) steps.push(replyStep(facts.to, facts.reply))
  if (facts.isPathSilent && !isOnThisHost.to) {
    steps.push(
      makeTraceStep(
        'path',
        'wrong',
        `probes to the host of ${to.text} get no answer`,
        'starling status there says what to do',
      ),
    )
  }
  return steps
}

function sourceStep({ from, back }: PacketTraceContext): TraceStep {
  if (back.type === 'own')
    return makeTraceStep('source', 'ok', `${from.text} is an address of this host`)
  if (back.type === 'link' && isRouteUsable(back)) {
    return makeTraceStep('source', 'ok', `${from.text} is on ${back.interface}`)
  }
  const where = back.route === '' ? 'no route of this host leads to it' : `it has ${back.route}`
  return makeTraceStep(
    'source',
    'wrong',
    `${from.text} is on no link of this host: ${where}`,
    'check that its container runs and is attached to the bridge: ip link, bridge link',
  )
}

function subnetStep({ to, subnet, ahead, lease }: PacketTraceContext): TraceStep {
  if (ahead.type === 'own')
    return makeTraceStep('subnet', 'ok', `${to.text} is an address of this host`)
  if (subnet !== '') return makeTraceStep('subnet', 'ok', `${to.text} lies in its subnet ${subnet}`)
  // The address is outside this host's subnet, but is leased to a local container. That happens when the subnet passes
  // to another node, because containers keep their addresses.
  if (lease !== '') return makeTraceStep('subnet', 'ok', lease)
  return makeTraceStep('subnet', 'ok', `${to.text} lies in a further prefix that it announces`)
}

function routeStep(facts: PacketTraceContext): TraceStep {
  const { isOnThisHost, to, ahead, routing, isRouted, subnet } = facts
  if (ahead.type === 'none') {
    const why = routing.reason === '' ? `the kernel says ${ahead.error}` : routing.reason
    return makeTraceStep(
      'route',
      'wrong',
      `no route leads to ${to.text}: ${why}`,
      routing.mend || 'starling resync',
    )
  }
  if (ahead.isDown) {
    const fix = isOnThisHost.to
      ? 'attach a container, or set the link up: ip link, bridge link'
      : 'plug the cable in, or set the link up: ip link'
    return makeTraceStep('route', 'wrong', `${ahead.route}: its link is down`, fix)
  }
  if (isOnThisHost.to && subnet !== '' && ahead.type === 'gateway') {
    const message = `packets for its own subnet leave this host: ${ahead.route}`
    return makeTraceStep(
      'route',
      'wrong',
      message,
      'starling resync gives the bridge its address again; starling routes shows what else is in the way',
    )
  }
  if (isOnThisHost.to || ahead.isOwned || !isRouted)
    return makeTraceStep('route', 'ok', ahead.route)
  const why = routing.reason === '' ? '' : ` (${routing.reason})`
  return makeTraceStep(
    'route',
    'wrong',
    `packets for ${to.text} do not take a route of starling, but ${ahead.route}${why}`,
    routing.mend || `starling routes shows what is in the way; ip route get ${to.text}`,
  )
}

function forwardingStep({ from, back, forwarding }: PacketTraceContext): TraceStep {
  const setting = sysctlName(`net/ipv${from.family}/conf/${back.interface}/forwarding`)
  switch (forwarding) {
    case 'on':
      return makeTraceStep('forwarding', 'ok', `${back.interface} forwards`)
    case 'off':
      return makeTraceStep(
        'forwarding',
        'wrong',
        `${back.interface} does not forward: ${setting} is 0`,
        `sysctl -w ${setting}=1`,
      )
    default:
      return makeTraceStep('forwarding', 'unknown', `nobody can read ${setting}`)
  }
}

function inputStep({ from, back, input }: PacketTraceContext): TraceStep {
  if (input === undefined) return makeTraceStep('input', 'unknown', 'the kernel was not asked')
  if (input.ok) {
    return makeTraceStep('input', 'ok', `the kernel takes it in from ${back.interface}`)
  }
  if (input.error === 'EXDEV') {
    return makeTraceStep(
      'input',
      'wrong',
      `the reverse path filter drops packets from ${from.text} that arrive on ${back.interface}`,
      `sysctl -w ${sysctlName(`net/ipv4/conf/${back.interface}/rp_filter`)}=2`,
    )
  }
  return makeTraceStep(
    'input',
    'wrong',
    `the kernel drops packets from ${from.text} that arrive on ${back.interface}: ${input.error}`,
    'ip rule and ip route show which table such packets are looked up in',
  )
}

function firewallStep({ firewall }: PacketTraceContext): TraceStep {
  switch (firewall.verdict) {
    case 'pass':
      return makeTraceStep('firewall', 'ok', `the firewall lets it pass: ${firewall.by}`)
    case 'drop':
      return makeTraceStep(
        'firewall',
        'wrong',
        `the firewall drops it: ${firewall.by}`,
        firewall.isOpenable
          ? 'start the agent there with --open-forward, or accept packets from and to the bridge'
          : (firewall.fix ?? 'let it pass there: docs/guides/firewall.md'),
      )
    default:
      return makeTraceStep(
        'firewall',
        'unknown',
        `cannot tell what the firewall does: ${firewall.by}`,
      )
  }
}

const leaseStep = ({ to, lease }: PacketTraceContext): TraceStep =>
  lease === ''
    ? makeTraceStep(
        'lease',
        'unknown',
        `${to.text} has no lease: whatever uses it did not ask the agent`,
      )
    : makeTraceStep('lease', 'ok', lease)

function replyStep(to: Address, reply: ContainerProbeResult): TraceStep {
  if (reply.type === 'answered')
    return makeTraceStep('reply', 'ok', `${to.text} answers ${reply.asker.text}`)
  const { asker, gateway, missing } = reply
  return makeTraceStep(
    'reply',
    'wrong',
    `${to.text} answers its gateway, but not ${asker.text}: its default route is missing, or is on another network and a strict rp_filter drops the packets`,
    `docs/reference/paths.md has lasting fixes; until the container restarts, with its PID: nsenter -n -t PID ip route add ${missing.text} via ${gateway.text}`,
  )
}

function neighbourStep({ to, ahead, neighbour, isOnThisHost }: PacketTraceContext): TraceStep {
  const who = (ahead.nextHop ?? to).text
  if (ahead.type === 'tunnel') {
    return makeTraceStep(
      'neighbour',
      'ok',
      `${ahead.interface} ${ahead.nextHop ? `sends it to ${who}, wrapped` : 'encrypts it'}`,
    )
  }
  switch (neighbour) {
    case 'answers':
      return makeTraceStep('neighbour', 'ok', `${who} answers on ${ahead.interface}`)
    case 'stale':
      return makeTraceStep('neighbour', 'ok', `${who} answered on ${ahead.interface} some time ago`)
    case 'none':
      return makeTraceStep('neighbour', 'ok', `${ahead.interface} needs no neighbours`)
    case 'silent':
      return makeTraceStep(
        'neighbour',
        'wrong',
        `nobody answers for ${who} on ${ahead.interface}`,
        isOnThisHost.to
          ? 'check that its container runs, and has this address on the bridge'
          : `check that ${who} is up, and on the same LAN as ${ahead.interface}`,
      )
    default:
      return makeTraceStep('neighbour', 'unknown', `whether ${who} answers on ${ahead.interface}`)
  }
}
