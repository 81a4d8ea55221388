/** Decides which conntrack entries point to a wrong or removed backend. */

import type { Address, Family } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import type { BackendsOfServiceAddress } from './backends.ts'
import { isInRanges } from './ranges.ts'
import type { ServiceRuleInputs } from './rules.ts'

export interface LocalServiceRuleInputs
  extends Omit<ServiceRuleInputs, 'families' | 'backendSets' | 'bridge'> {
  /** The services' LAN addresses that have been assigned to this host at some point. */
  readonly formerlyHeld: readonly Address[]
}

export interface ConntrackFlow {
  readonly original: Readonly<Record<'from' | 'to', bigint>>
  readonly reply: Readonly<Record<'from' | 'to', bigint>>
  readonly protocol: number
  readonly isAnswered: boolean
}

type FamilyFlow = ConntrackFlow & { readonly family: Family }

/** The IP protocol numbers of TCP and SCTP. */
const connectionProtocols = [6, 132]

/**
 * True if a conntrack entry must be deleted. An established TCP or SCTP connection is kept while its backend container
 * exists. Any other flow is deleted when its backend stops being ready, so that the flow's next packet goes to another
 * backend.
 */
export function isFlowStale(
  flow: FamilyFlow,
  layout: LocalServiceRuleInputs,
  served: BackendsOfServiceAddress | undefined,
): boolean {
  const { family, original, reply } = flow
  const isCalled = isAt(family, original.to)
  if (isInRanges(layout.ranges, { family, value: original.to }))
    return (
      !served?.living.has(reply.from) ||
      mustMove(flow, layout, localTargets(flow, layout) ?? served.backendSet.targets)
    )
  const held = layout.lan.find(({ address, isHeld }) => isHeld && isCalled(address))
  // This flow was not translated by NAT. If its destination is a service's LAN address that this host holds, the flow
  // must have begun before the host took the address. It is therefore stale.
  if (reply.from === original.to) return held !== undefined
  if (!held && !layout.formerlyHeld.some(isCalled)) return false
  const targets = held?.forwards.flatMap((forward) => forward.targets) ?? []
  return !layout.backends.some(isAt(family, reply.from)) || mustMove(flow, layout, targets)
}

function mustMove(
  flow: FamilyFlow,
  { otherAddresses }: LocalServiceRuleInputs,
  targets: readonly Address[],
): boolean {
  const { family, original, reply, protocol, isAnswered } = flow
  if (isAnswered && connectionProtocols.includes(protocol)) return false
  const isCaller = isAt(family, original.from)
  const [, own] =
    (isAnswered ? undefined : otherAddresses.find(([otherAddress]) => isCaller(otherAddress))) ?? []
  // A container sent this flow from its address on a non-starling network. SNAT should have changed the source to its
  // starling address (`own`), but the flow began before the SNAT rule existed. Report the flow as stale, so that its
  // conntrack entry is deleted and the rule applies to the next packet.
  if (own && own.value !== reply.to && own.value !== reply.from) return true
  return !targets.some(isAt(family, reply.from))
}

/**
 * Some clients must use a service's backends on this host. If the flow comes from such a client and has had no reply
 * yet, returns those backends. Otherwise returns undefined.
 *
 * This helps to find stuck flows. A flow that began before the local backends existed may still go to a remote
 * backend, whose network policy rejects it.
 */
function localTargets(
  { family, original, isAnswered }: FamilyFlow,
  { localCalls, subnets }: LocalServiceRuleInputs,
): readonly Address[] | undefined {
  if (isAnswered) return undefined
  return localCalls.find(
    ({ caller, address, except }) =>
      except.length === 0 &&
      isAt(family, original.to)(address) &&
      (caller === 'host' ? subnets.map(gatewayOf) : [caller]).some(isAt(family, original.from)),
  )?.targets
}

const isAt =
  (family: Family, value: bigint) =>
  (address: Address): boolean =>
    address.family === family && address.value === value
