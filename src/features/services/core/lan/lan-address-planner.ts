/**
 * Manages the floating LAN addresses (virtual IPs) that this host's containers request. Plans how to handle
 * each, and maintains the nftables table used to probe them.
 */

import type { Base } from '../../../../core/agent/feature-state-machine.ts'
import { nftTableResource } from '../../../../core/host/firewall-resource.ts'
import { type Address, addressBitLength, includesAddress } from '../../../../core/ip/address.ts'
import type { HostAddress } from '../../../../core/kernel/route.ts'
import type { AgentContext } from '../../../../core/step/agent-context.ts'
import { isDeepEqual } from '../../../../core/step/equal.ts'
import { fastFlatMap } from '../../../../core/step/memoized.ts'
import type { Millis } from '../../../../core/step/rng.ts'
import type { Problem } from '../../../../core/vocabulary/note.ts'
import type { ServiceDirectory } from '../directory.ts'
import { compareByLastUse, isConfirmedOwnerOfLanAddress, type ServiceListing } from '../listing.ts'
import type { LocalServiceContainer } from '../local-service-containers.ts'
import type { ServiceRuleInputs } from '../rules.ts'
import { lanAddressTable, type TableContentsWithRevision } from '../table.ts'
import { findHostAddressOnLan, whyLanAddressIsReserved } from './host-address.ts'
import type { CandidateForLanAddress, LanAddressElectionOutcome } from './lan-address-election.ts'
import {
  buildPlanForLanAddress,
  describeLanAddressRefusal,
  type PlanForLanAddress,
} from './plan.ts'
import { buildRulesToProbeLanAddresses, type ProbedLanAddress } from './probe-rules.ts'
import {
  type PublishedLanAddressRequest,
  RequestsForLanAddresses,
} from './requests-for-lan-addresses.ts'

export type LanEvent =
  /** The outcomes of the elections that decide which host holds each service's LAN address, keyed by address. */
  | {
      readonly type: 'lan-elected'
      readonly outcomes: ReadonlyMap<string, LanAddressElectionOutcome>
    }
  | ({ readonly type: 'lan-read' } & LanInterfaceInfo)
  /**
   * The result of testing whether containers can reply to LAN clients. `dropped` holds the addresses of the containers
   * whose replies do not get through.
   */
  | { readonly type: 'lan-answers-checked'; readonly dropped: readonly Address[] }

export interface LanInterfaceInfo {
  /** The MAC address of each interface, by ifindex. */
  readonly macs: ReadonlyMap<number, string>
  /** Requested floating IP addresses that collide with one of this host's routers. */
  readonly gateways: readonly Address[]
}

/** The input for electing the host that holds one LAN address. */
export interface InputForLanAddressElection {
  readonly address: Address
  readonly candidacy: CandidateForLanAddress | undefined
  /**
   * The outcome of the election for this address before the agent restarted. The new election starts from that state.
   */
  readonly earlier: LanAddressElectionOutcome & { readonly ifindex: number }
}

/**
 * A test connection that shows whether a container's replies would reach LAN clients. It goes from this host's LAN
 * address (`from`) to the container (`address`), along the same path as a LAN client's connection.
 */
export interface LanReachabilityCheck {
  readonly address: Address
  readonly port: number
  readonly from: Address
}

/**
 * The TCP port to connect to when testing whether a container's replies get through. Nothing needs to listen on it,
 * because a TCP reset counts as a reply.
 */
const discardPort = 9

const reviewDelay = { msPerAddress: 2, msMax: 100 }

export class LanAddressPlanner {
  readonly requests: RequestsForLanAddresses
  readonly #context: AgentContext
  readonly #base: Base
  readonly #directory: ServiceDirectory
  /**
   * The LAN addresses that this agent has added. Tracked here because kernels before 5.18 do not record who added an
   * address.
   */
  readonly #addedAddresses = new Map<string, Address>()
  #outcomes: ReadonlyMap<string, LanAddressElectionOutcome>
  #interfaceInfo: LanInterfaceInfo = { macs: new Map(), gateways: [] }
  #addressesLosingReplies: readonly Address[] = []
  #containers: readonly LocalServiceContainer[] = []
  #plans: readonly PlanForLanAddress[] = []
  /** The desired nftables table for probing LAN addresses. Undefined until `updatePlans` first runs. */
  #probeTable:
    | { readonly probed: readonly ProbedLanAddress[]; readonly state: TableContentsWithRevision }
    | undefined

  constructor(context: AgentContext, base: Base, directory: ServiceDirectory) {
    this.#context = context
    this.#base = base
    this.#directory = directory
    this.requests = new RequestsForLanAddresses(context, base, directory)
    const stored = directory.listingsOf(context.config.self)
    this.#outcomes = restoreElectionOutcomes(stored)
    for (const { address, tenure } of stored.flatMap(({ lan }) => lan))
      if (tenure) this.#addedAddresses.set(address.text, address)
    base.kernel.maintainTable({
      ...nftTableResource(context, lanAddressTable, () => {
        if (base.kernel.isPurged || this.#probeTable?.probed.length === 0) return undefined
        return this.#probeTable?.state ?? 'undecided'
      }),
      writeIntervalMsMin: 20,
    })
  }

  get hasLocalRequests(): boolean {
    return this.#plans.length > 0
  }

  /**
   * How long a review waits for further changes. Each review plans all addresses, so one after every address that this
   * host takes would hold up the takeover of the next.
   */
  get reviewDelayMs(): Millis {
    return Math.min(
      reviewDelay.msMax,
      reviewDelay.msPerAddress * Math.max(0, this.#plans.length - 1),
    )
  }

  /** The services' LAN addresses that are currently configured on this host's interfaces. */
  get heldAddresses(): HostAddress[] {
    return this.#base.kernel.interfaces
      .routableAddresses()
      .filter(
        ({ address }) => this.#addedAddresses.has(address.text) && !this.#isHostAddress(address),
      )
  }

  /**
   * The floating LAN addresses (virtual IPs) that this host holds now or held earlier. Released addresses are listed
   * because established connections to them may still lead to this host's containers.
   */
  get formerlyHeld(): Address[] {
    return [...this.#addedAddresses.values()].filter((address) => !this.#isHostAddress(address))
  }

  /**
   * The LAN addresses that need firewall rules. This includes every address that is still on an interface, even if no
   * service uses it. Without rules, the host's own ports would be exposed on that address.
   */
  get ruleInputs(): ServiceRuleInputs['lan'] {
    const held = this.heldAddresses.map(({ address }) => address)
    const served = this.#plans.filter(({ candidacy }) => candidacy)
    return distinct([...served.map(({ address }) => address), ...held]).map((address) => ({
      address,
      forwards: this.#planAt(address)?.forwards ?? [],
      isHeld: includesAddress(held, address),
    }))
  }

  get reachabilityChecks(): LanReachabilityCheck[] {
    return this.#plans.flatMap(({ forwards, candidacy }) => {
      const from = candidacy?.host
      // Check only IPv4 addresses. The check finds out whether rp_filter drops containers' replies to LAN clients, and
      // IPv6 has no rp_filter.
      if (from?.family !== 4) return []
      return forwards.flatMap(({ targets }) =>
        targets.map((address) => ({ address, port: discardPort, from })),
      )
    })
  }

  get problems(): Problem[] {
    const unableToReply = this.#containers.filter(({ backends }) =>
      backends.some(({ address }) => includesAddress(this.#addressesLosingReplies, address)),
    )
    return [
      ...this.#plans.flatMap(({ problems }) => problems),
      ...unableToReply.map(
        ({ name }) => ({ code: 'lan-answers-dropped', container: name }) as const,
      ),
    ]
  }

  /**
   * Returns the input for each election that decides which node holds a floating IP address. Addresses of recently
   * stopped services are included, so that an election's state survives a service restart.
   *
   * `addressesWithRules` lists the addresses whose firewall rules are ready, or is undefined if no rules can be
   * installed.
   */
  electionInputs(addressesWithRules: readonly Address[] | undefined): InputForLanAddressElection[] {
    const { liveness, cluster } = this.#base
    const isCutOff = 2 * liveness.outages.size >= cluster.records.size && liveness.outages.size > 0
    const { heldAddresses } = this
    const listed = this.#directory.listingsOf(this.#context.config.self)
    const all = [
      ...this.#plans,
      ...heldAddresses,
      ...fastFlatMap(listed, ({ requests }) => requests),
    ]
    const candidacies = Map.groupBy(
      this.#plans.filter(({ candidacy }) => candidacy),
      ({ address }) => address.family,
    )
    return distinct(all.map(({ address }) => address)).map((address) => {
      const { candidacy } = this.#planAt(address) ?? {}
      const { tenure, takenAt = 0, stranger } = this.#outcomes.get(address.text) ?? {}
      const ifindex = heldAddresses.find((each) => each.address.text === address.text)?.ifindex ?? 0
      const mayTake = !!candidacy?.mayTake && includesAddress(addressesWithRules ?? [], address)
      const addressCount = candidacies.get(address.family)?.length ?? 0
      return {
        address,
        candidacy: addressesWithRules &&
          candidacy && { ...candidacy, mayTake, isCutOff, addressCount },
        earlier: { tenure: ifindex > 0 ? tenure : undefined, takenAt, stranger, ifindex },
      }
    })
  }

  handle(event: LanEvent): void {
    if (event.type === 'lan-read') this.#interfaceInfo = event
    if (event.type === 'lan-answers-checked') this.#addressesLosingReplies = event.dropped
    if (event.type !== 'lan-elected') return
    this.#outcomes = event.outcomes
    for (const [text, address] of this.#addedAddresses)
      if (!event.outcomes.has(text) && !this.#base.kernel.interfaces.hasAddress(address))
        this.#addedAddresses.delete(text)
    for (const { address } of this.#plans)
      if (event.outcomes.get(address.text)?.tenure) this.#addedAddresses.set(address.text, address)
  }

  /** Returns the LAN-related fields that this node publishes for a service. */
  readonly listingFieldsOf = (name: string): Pick<ServiceListing, 'lan' | 'requests'> => ({
    requests: this.#plans.flatMap(({ requests }) => requests.get(name) ?? []),
    lan: this.#plans
      .filter(({ forwards }) => forwards.some(({ service }) => service === name))
      .map(({ address }) => ({ address, tenure: this.#outcomes.get(address.text)?.tenure })),
  })

  /**
   * Recomputes the plan for each floating IP address that a local container's label requests. Returns true if this
   * node must republish its services.
   */
  updatePlans(containers = this.#containers): boolean {
    const listed = () => this.#plans.map(({ requests, forwards }) => [[...requests], forwards])
    const before = listed()
    this.#containers = containers.filter(({ labels }) => labels.lan.length > 0)
    const addresses = distinct(this.#containers.flatMap(addressesOf))
    const published = addresses.length > 0 ? this.requests.byAddress() : undefined
    this.#plans = addresses.map((each) => this.#planFor(each, published?.get(each.text) ?? []))
    this.#updateTable()
    return !isDeepEqual(before, listed())
  }

  #planFor(
    address: Address,
    publishedRequests: readonly PublishedLanAddressRequest[],
  ): PlanForLanAddress {
    const containers = this.#containers.filter((each) =>
      each.labels.lan.some((label) => label.address.text === address.text),
    )
    const cause = this.#whyUnusable(address)
    if (cause) {
      const problems = [describeLanAddressRefusal(address, containers, cause)]
      return { address, requests: new Map(), forwards: [], candidacy: undefined, problems }
    }
    const hostAddressOnLan = findHostAddressOnLan(this.#base, address)
    const mac = hostAddressOnLan && this.#interfaceInfo.macs.get(hostAddressOnLan.ifindex)
    return buildPlanForLanAddress(
      {
        address,
        containers,
        publishedRequests,
        hostAddressOnLan,
        mac,
        outcome: this.#outcomes.get(address.text),
      },
      { context: this.#context, base: this.#base, requests: this.requests },
    )
  }

  #whyUnusable(address: Address): string | undefined {
    if (this.#isHostAddress(address)) return 'this host has it for another purpose'
    if (!this.#context.config.pools.some(({ prefix }) => prefix.family === address.family))
      return `the cluster has no IPv${address.family} pool`
    return whyLanAddressIsReserved(this.#base, address, this.#interfaceInfo.gateways)
  }

  #updateTable(): void {
    const probed = this.#plans.flatMap(({ address, candidacy }): ProbedLanAddress | [] => {
      if (!candidacy) return []
      const { ifindex, host } = candidacy
      const { tenure } = this.#outcomes.get(address.text) ?? {}
      const link = this.#base.kernel.interfaces.nameOf(ifindex)
      return {
        address,
        host,
        ifindex,
        link,
        isMuted: !!tenure && !isConfirmedOwnerOfLanAddress(tenure),
      }
    })
    if (isDeepEqual(probed, this.#probeTable?.probed)) return
    const revision = (this.#probeTable?.state.revision ?? 0) + 1
    this.#probeTable = {
      probed,
      state: { revision, contents: buildRulesToProbeLanAddresses(probed) },
    }
  }

  #planAt({ text }: Address): PlanForLanAddress | undefined {
    return this.#plans.find(({ address }) => address.text === text)
  }

  /** True if the operator or another program has given the host this address. */
  #isHostAddress({ text, family }: Address): boolean {
    return this.#base.kernel.interfaces
      .addresses()
      .some(
        ({ address, length, owned }) =>
          address.text === text &&
          !(length === addressBitLength(family) && (owned || this.#addedAddresses.has(text))),
      )
  }
}

const addressesOf = ({ labels }: LocalServiceContainer): Address[] =>
  labels.lan.map(({ address }) => address)

const distinct = (all: readonly Address[]): Address[] => [
  ...new Map(all.map((address) => [address.text, address])).values(),
]

function restoreElectionOutcomes(
  listings: readonly ServiceListing[],
): Map<string, LanAddressElectionOutcome> {
  const outcomes = new Map<string, LanAddressElectionOutcome>()
  // Restore when each address was taken, and which non-cluster machine (`stranger`) was seen using it. If several
  // services share an address, the most recently used service overwrites the others' values.
  for (const { address, takenAt, stranger: mac } of listings
    .toSorted(compareByLastUse)
    .flatMap(({ requests }) => requests)) {
    const stranger = mac === '' ? undefined : { mac, freeAt: undefined }
    outcomes.set(address.text, { tenure: undefined, takenAt, stranger })
  }
  for (const { address, tenure } of listings.flatMap(({ lan }) => lan)) {
    const takenAt = outcomes.get(address.text)?.takenAt ?? tenure?.since ?? 0
    if (tenure) outcomes.set(address.text, { tenure, takenAt, stranger: undefined })
  }
  return outcomes
}
