/** Decides which conntrack entries point to a wrong or removed backend. */

import type { Address, Family } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import type { BackendsOfServiceAddress } from './backends.ts'
import type { ServiceRuleInputs } from './rules.ts'
import { isInRanges } from './service-address-ranges.ts'

export interface StaleFlowDetectionInputs
  extends Omit<ServiceRuleInputs, 'families' | 'backendSets' | 'bridge'> {
  /** The services' LAN addresses that have been assigned to this host at some point. */
  readonly formerlyHeld: readonly Address[]
}

export interface ConntrackFlow {
  readonly original: Readonly<Record<'from' | 'to', bigint>>
  readonly reply: Readonly<Record<'from' | 'to', bigint>>
  readonly protocol: number
  readonly hasSeenReply: boolean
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
  inputs: StaleFlowDetectionInputs,
  serviceBackends: BackendsOfServiceAddress | undefined,
): boolean {
  const { family, original, reply } = flow
  const isDestination = matchesAddress(family, original.to)
  if (isInRanges(inputs.ranges, { family, value: original.to }))
    return (
      !serviceBackends?.allBackendAddresses.has(reply.from) ||
      needsRetranslation(
        flow,
        inputs,
        requiredLocalBackends(flow, inputs) ?? serviceBackends.backendSet.targets,
      )
    )
  const held = inputs.lan.find(({ address, isHeld }) => isHeld && isDestination(address))
  // The flow did not go through DNAT. If it goes to a floating IP address that we hold, it began before our DNAT rule
  // existed, and is stale.
  if (reply.from === original.to) return held !== undefined
  if (!held && !inputs.formerlyHeld.some(isDestination)) return false
  const targets = held?.forwards.flatMap((forward) => forward.targets) ?? []
  return (
    !inputs.backends.some(matchesAddress(family, reply.from)) ||
    needsRetranslation(flow, inputs, targets)
  )
}

function needsRetranslation(
  flow: FamilyFlow,
  { otherAddresses }: StaleFlowDetectionInputs,
  targets: readonly Address[],
): boolean {
  const { family, original, reply, protocol, hasSeenReply } = flow
  if (hasSeenReply && connectionProtocols.includes(protocol)) return false
  const isSource = matchesAddress(family, original.from)
  const [, own] =
    (hasSeenReply ? undefined : otherAddresses.find(([otherAddress]) => isSource(otherAddress))) ??
    []
  // The flow is stale if its source should have been translated to the container's starling address (`own`) but was
  // not. Such a flow began before our SNAT rule existed.
  if (own && own.value !== reply.to && own.value !== reply.from) return true
  return !targets.some(matchesAddress(family, reply.from))
}

/**
 * Returns the local backends to which an unanswered flow must go, or undefined if any backend will do. Network policy
 * may allow a client to reach only the backends on its own host, so a flow to a remote backend would stay unanswered.
 */
function requiredLocalBackends(
  { family, original, hasSeenReply }: FamilyFlow,
  { localBalancingRules, subnets }: StaleFlowDetectionInputs,
): readonly Address[] | undefined {
  if (hasSeenReply) return undefined
  return localBalancingRules.find(
    ({ caller, address, except }) =>
      except.length === 0 &&
      matchesAddress(family, original.to)(address) &&
      (caller === 'host' ? subnets.map(gatewayOf) : [caller]).some(
        matchesAddress(family, original.from),
      ),
  )?.targets
}

const matchesAddress =
  (family: Family, value: bigint) =>
  (address: Address): boolean =>
    address.family === family && address.value === value
