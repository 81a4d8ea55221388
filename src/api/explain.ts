/** Explains one address: who claims it, who uses it, and the route to it. */

import type { Lease } from '../core/addresses/lease.ts'
import type { Address } from '../core/ip/address.ts'
import { gatewayOf } from '../core/ip/pool.ts'
import { containsAddress, type Prefix } from '../core/ip/prefix.ts'
import {
  allNodeRecords,
  findAddressOwner,
  longestMatchingRoute,
} from '../core/paths/explain/address-owner.ts'
import type { NodeId, NodeRecord } from '../core/records/record.ts'
import type { AgentView, SubnetClaimView } from '../core/vocabulary/view.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import { errorMessageOf } from '../ports/errors.ts'
import type { HostInspector } from '../ports/host-inspector.ts'
import type { ExplainResponse, LeaseInfo } from '../wire/proto/starling.ts'
import { compareClaimsWinnerFirst } from './explain-node.ts'
import { formatTimestamp, toLeaseInfoList } from './lease-views.ts'
import { readLinkNames } from './link-names.ts'
import { toClaimInfo, toPeerInfo, toRouteInfo } from './status-response.ts'
import { describeKernelRouteLookup } from './trace-flow.ts'

/**
 * Asks another node which container has leased one of that node's addresses. Rejects with a message that can be shown
 * to the user.
 */
export type RemoteLeaseLookup = (node: NodeRecord, address: Address) => Promise<ExplainResponse>

type AddressLeaseState = Pick<
  ExplainResponse,
  'state' | 'lease' | 'last' | 'released' | 'unanswered'
>

export async function explainAddress(
  agentControl: AgentControl,
  address: Address,
  /**
   * Used to query peers and the kernel. Undefined if the call was forwarded by another agent, in which case neither is
   * queried.
   */
  lookups: { readonly askLease: RemoteLeaseLookup; readonly inspector: HostInspector } | undefined,
): Promise<ExplainResponse> {
  const links = await readLinkNames()
  const view = { ...agentControl.view() }
  const claims = view.claims
    .filter(({ claim }) => containsAddress(claim.prefix, address))
    .sort(compareClaimsWinnerFirst)
  const [winningClaim] = claims
  const route = longestMatchingRoute(view.routes, address)
  const leaseState = await findLeaseState(view, {
    address,
    winningClaim,
    // A `kept` route leads to a container that remains in its node's former subnet. In that case, the lease is on the
    // container's node rather than on the subnet's owner.
    keptByNode: route?.kind === 'kept' ? route.origin : undefined,
    askLease: lookups?.askLease,
  })
  const origin = findAddressOwner(view, address)?.origin
  const owner = view.nodes.find(({ record }) => record.origin === origin)
  const translation = view.translationOf?.(address)?.text ?? ''
  // Look up the kernel's route. If the address is on-link but no container has leased it, skip ARP/NDP resolution,
  // which would take seconds and find nothing.
  const kernel =
    lookups && translation === ''
      ? await describeKernelRouteLookup(
          lookups.inspector,
          address,
          ({ isLink }) => !isLink || leaseState.lease !== null,
        )
      : null
  return {
    address: address.text,
    claims: claims.map(toClaimInfo),
    announcers: allNodeRecords(view).flatMap(({ origin: node, name, extras }) =>
      extras
        .filter((prefix) => containsAddress(prefix, address))
        .map(({ text: prefix }) => ({ prefix, name, node })),
    ),
    route: route ? toRouteInfo(route, view.phase, links) : null,
    ...leaseState,
    ...(translation && { state: 'translated' }),
    translation,
    owner: owner ? toPeerInfo(owner) : null,
    kernel,
  }
}

interface LeaseStateQuery {
  readonly address: Address
  readonly winningClaim: SubnetClaimView | undefined
  readonly keptByNode: NodeId | undefined
  readonly askLease: RemoteLeaseLookup | undefined
}

async function findLeaseState(
  view: AgentView,
  { address, winningClaim, keptByNode, askLease }: LeaseStateQuery,
): Promise<AddressLeaseState> {
  const nothing = { lease: null, last: null, released: '', unanswered: '' }
  const own = localLeaseState(view, address)
  if (own && (keptByNode === undefined || own.lease)) return own
  if (!winningClaim) return { ...nothing, state: 'outside' }
  const fixed = specialAddressRole(winningClaim.claim.prefix, address)
  if (fixed) return { ...nothing, state: fixed }
  const queried = keptByNode ?? winningClaim.origin
  const record = allNodeRecords(view).find(({ origin }) => origin === queried)
  if (queried === view.self || !record || !askLease) return { ...nothing, state: 'unknown' }
  try {
    const { state, lease, last, released } = await askLease(record, address)
    return { state, lease, last, released, unanswered: '' }
  } catch (thrown) {
    return { ...nothing, state: 'unknown', unanswered: errorMessageOf(thrown) }
  }
}

/**
 * The state of an address in the local IPAM. Undefined if the address has no lease here and is outside this node's
 * subnets.
 */
function localLeaseState(view: AgentView, address: Address): AddressLeaseState | undefined {
  const { ipam } = view
  const lease = ipam.at(address)
  const last = ipam.lastAt(address)
  const facts = {
    lease: toLeaseInfoOrNull(lease, view),
    last: toLeaseInfoOrNull(last?.lease, view),
    released: last ? formatTimestamp(last.releasedAtMs) : '',
    unanswered: '',
  }
  if (lease) return { ...facts, state: 'leased' }
  const subnet = ipam.subnets.find(({ prefix }) => containsAddress(prefix, address))
  if (!subnet) return undefined
  return {
    ...facts,
    state: specialAddressRole(subnet.prefix, address) ?? (last ? 'resting' : 'free'),
  }
}

const toLeaseInfoOrNull = (lease: Lease | undefined, view: AgentView): LeaseInfo | null =>
  toLeaseInfoList(lease ? [lease] : [], view)[0] ?? null

function specialAddressRole(subnet: Prefix, { value }: Address): string | undefined {
  if (value === subnet.first) return 'network'
  if (value === gatewayOf(subnet).value) return 'gateway'
  return subnet.family === 4 && value === subnet.last ? 'broadcast' : undefined
}
