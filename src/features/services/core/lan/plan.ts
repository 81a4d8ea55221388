/**
 * Plans what this host does about one floating IP address: what it publishes, which ports it forwards, which problems
 * it reports, and its rank in the election for the address.
 */

import { formatPortWithProtocol, type PortRange } from '../../../../core/addresses/label-text.ts'
import type { Base } from '../../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../../core/ip/address.ts'
import type { HostAddress } from '../../../../core/kernel/route.ts'
import type { NodeId } from '../../../../core/records/record.ts'
import type { AgentContext } from '../../../../core/step/agent-context.ts'
import { fastFlatMap } from '../../../../core/step/memoized.ts'
import { compareStrings } from '../../../../core/text/compare-strings.ts'
import type { Problem } from '../../../../core/vocabulary/note.ts'
import { explainWhyAddressIsReserved, serviceDisplayName } from '../labels.ts'
import type { LanAddressRequest } from '../listing.ts'
import { type LocalServiceContainer, readyAddresses } from '../local-service-containers.ts'
import type {
  CandidateForLanAddress,
  LanAddressElectionOutcome,
  RivalForLanAddress,
} from './lan-address-election.ts'
import {
  allocateLanPorts,
  compareHostsByOldestService,
  computeSeniorityTimestamps,
  type LanAddressRequester,
  type LanPortAllocation,
} from './port-allocation.ts'
import type {
  PublishedLanAddressRequest,
  RequestsForLanAddresses,
} from './requests-for-lan-addresses.ts'

export interface PlanForLanAddress {
  readonly address: Address
  /** The requests of this node's services to use `address`, keyed by service. */
  readonly requests: ReadonlyMap<string, LanAddressRequest>
  /** The ports that this host forwards to each service's containers while it holds `address`. */
  readonly forwards: readonly LanPortForward[]
  readonly candidacy: Omit<CandidateForLanAddress, 'isCutOff' | 'addressCount'> | undefined
  readonly problems: readonly Problem[]
}

export interface LanPortForward {
  readonly service: string
  readonly ports: readonly PortRange[]
  readonly targets: readonly Address[]
}

export interface InputForLanAddressPlan {
  readonly address: Address
  /** This host's containers that request `address` in their labels, oldest first. */
  readonly containers: readonly LocalServiceContainer[]
  readonly publishedRequests: readonly PublishedLanAddressRequest[]
  readonly hostAddressOnLan: HostAddress | undefined
  /** This host's MAC address on the LAN. Undefined until the interface has been read. */
  readonly mac: string | undefined
  readonly outcome: LanAddressElectionOutcome | undefined
}

interface PlanDeps {
  readonly context: AgentContext
  readonly base: Base
  readonly requests: RequestsForLanAddresses
}

interface Contender extends RivalForLanAddress {
  readonly node: NodeId
  readonly isAlive: boolean
}

export function buildPlanForLanAddress(
  input: InputForLanAddressPlan,
  deps: PlanDeps,
): PlanForLanAddress {
  const { address, containers, publishedRequests, hostAddressOnLan } = input
  const { self } = deps.context.config
  const byService = Map.groupBy(containers, ({ service }) => service)
  const { requests, sharing } = buildOwnRequests(input, deps)
  const [owner] = sharing.admitted
  const ownerNodes = new Set(
    publishedRequests.flatMap(({ node, service }) => (service === owner?.service ? node : [])),
  )
  const sharesNodeWithOwner = ({ service }: LanAddressRequester) =>
    requests.has(owner?.service ?? '') ||
    ownerNodes.has(self) ||
    publishedRequests.some((each) => each.service === service && ownerNodes.has(each.node))
  const forwards = (hostAddressOnLan ? sharing.admitted.filter(sharesNodeWithOwner) : []).flatMap(
    ({ service }) => {
      const targets = readyAddresses(byService.get(service) ?? [], address.family)
      return targets.length > 0
        ? { service, targets, ports: requests.get(service)?.ports ?? [] }
        : []
    },
  )
  const served = forwards.map(({ service }) => service)
  const contenders = contendersIn(publishedRequests, deps)
  const present = contenders.filter(({ isAway }) => !isAway)
  const holders = input.outcome?.tenure ? [] : present.filter(({ tenure }) => tenure)
  // `best` lists the services of the node that holds the floating address. If no node holds the address, `best` lists
  // the services of the most likely next holder.
  const [best = []] = (holders.length > 0 ? holders : [...present, { served }])
    .map((each) => each.served)
    .sort((a, b) => compareHostsByOldestService(sharing, { a, b }))
  const foreignConflict = describeForeignConflict(input, deps)
  const causeFor = (service: string, own: readonly LocalServiceContainer[]): string | undefined => {
    const clash = sharing.portConflicts.get(service)
    if (clash) return describeServiceConflict(clash, 'on one of these ports')
    if (best.includes(service)) return hostAddressOnLan && foreignConflict
    if (readyAddresses(own, address.family).length === 0) return undefined
    if (!hostAddressOnLan || !owner) return 'no host with a ready container is on that LAN'
    const there = sharing.admitted.filter((each) => best.includes(each.service))
    const other = there.find((each) => !served.includes(each.service)) ?? there[0] ?? owner
    return describeServiceConflict(other, 'on another host')
  }
  const problems = [...byService].flatMap(([service, own]) => {
    const cause = causeFor(service, own)
    return cause ? describeLanAddressRefusal(address, own, cause) : []
  })
  const candidacy =
    hostAddressOnLan && forwards.length > 0
      ? {
          ifindex: hostAddressOnLan.ifindex,
          host: hostAddressOnLan.address,
          mac: input.mac ?? '',
          rivals: contenders,
          mayTake: input.mac !== undefined && foreignConflict === undefined,
          ...rankThisHost({ self, served }, contenders, sharing),
        }
      : undefined
  return { address, requests, forwards, candidacy, problems }
}

export const describeLanAddressRefusal = (
  address: Address,
  [container]: readonly LocalServiceContainer[],
  cause: string,
): Problem => ({
  code: 'lan-address-refused',
  address: address.text,
  container: container?.name ?? '',
  cause,
})

function buildOwnRequests(
  {
    address,
    containers,
    publishedRequests,
    hostAddressOnLan,
    mac,
    outcome,
  }: InputForLanAddressPlan,
  { context, requests: all }: PlanDeps,
): Pick<PlanForLanAddress, 'requests'> & { sharing: LanPortAllocation } {
  const { self } = context.config
  const requests = new Map<string, LanAddressRequest>()
  // Start with all nodes' published requests for this address. Mark our own requests as not running, because the loop
  // below adds our running services afresh.
  const requesters: LanAddressRequester[] = publishedRequests
    .filter(({ node }) => all.keepsPriority(node))
    .map((each) => (each.node === self ? { ...each, isRunning: false } : each))
  for (const [service, own] of Map.groupBy(containers, (each) => each.service)) {
    const old = publishedRequests.find((each) => each.node === self && each.service === service)
    // While this host is off the LAN, do not make a new request for the address. Keep an existing request, so that it
    // does not lose its seniority.
    if (!hostAddressOnLan && !old) continue
    const ports = fastFlatMap(own, ({ labels }) => labels.lan)
      .filter((each) => each.address.text === address.text)
      .flatMap((each) => each.ports)
    const request = {
      address,
      ...computeSeniorityTimestamps(service, requesters, Math.floor(context.wallMs / 1_000)),
      ports: [...new Map(ports.map((port) => [formatPortWithProtocol(port), port])).values()],
      mac: mac ?? old?.mac ?? '',
      takenAt: outcome?.takenAt ?? 0,
      stranger: outcome?.stranger?.mac ?? '',
    }
    requests.set(service, request)
    requesters.push({ ...request, service, isRunning: true })
  }
  return { requests, sharing: allocateLanPorts(requesters) }
}

function contendersIn(
  published: readonly PublishedLanAddressRequest[],
  { context, base, requests }: PlanDeps,
): Contender[] {
  const others = published.filter(({ node }) => node !== context.config.self)
  return [...Map.groupBy(others, ({ node }) => node)].map(([node, all]) => ({
    node,
    mac: (all.find(({ offer }) => offer) ?? all[0])?.mac ?? '',
    tenure: all.find(({ offer }) => offer?.tenure)?.offer?.tenure,
    takenAt: Math.max(...all.map(({ takenAt }) => takenAt)),
    isAway: requests.hasLostLanAddresses(node),
    isAlive: base.liveness.stateOf(node) === 'alive',
    served: all.flatMap(({ offer, service }) => (offer ? service : [])),
  }))
}

function rankThisHost(
  { self, served }: { self: NodeId; served: readonly string[] },
  contenders: readonly Contender[],
  sharing: LanPortAllocation,
): Pick<CandidateForLanAddress, 'rank' | 'hasSuccessor'> {
  const waiting = contenders.filter(({ isAlive, tenure }) => isAlive && !tenure)
  const compared = (other: Contender) =>
    compareHostsByOldestService(sharing, { a: other.served, b: served })
  return {
    rank: waiting.filter((each) => (compared(each) || compareStrings(each.node, self)) < 0).length,
    hasSuccessor: waiting.some((each) => compared(each) < 0),
  }
}

const describeServiceConflict = (
  { service, isRunning }: LanAddressRequester,
  where: string,
): string =>
  isRunning
    ? `the service ${serviceDisplayName(service)} has it ${where}`
    : explainWhyAddressIsReserved(service)

function describeForeignConflict(
  { outcome, publishedRequests }: InputForLanAddressPlan,
  { context, base }: PlanDeps,
): string | undefined {
  if (outcome?.stranger) {
    const { mac, freeAt } = outcome.stranger
    if (freeAt === undefined) return `another machine answers for it, with the MAC address ${mac}`
    const time = timeOfDay(freeAt + context.config.wallOffsetMs)
    return `the machine with the MAC address ${mac} has answered for it, and must stay silent until ${time} UTC`
  }
  const witness = publishedRequests.find(
    ({ node, stranger, isRunning }) => stranger && isRunning && node !== context.config.self,
  )
  if (!witness) return undefined
  const name = base.cluster.records.nameOf(witness.node)
  return `${name} has heard the machine with the MAC address ${witness.stranger} answer for it; its status says more`
}

function timeOfDay(wallMs: number): string {
  const seconds = wallMs / 1_000
  const parts = [(seconds / 3_600) % 24, (seconds / 60) % 60, seconds % 60]
  return parts.map((part) => `${Math.floor(part)}`.padStart(2, '0')).join(':')
}
