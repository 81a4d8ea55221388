/** Checks whether other programs' firewall rules block our traffic, without changing them. */

import type { Family } from '../ip/address.ts'
import { contains, type Prefix, prefix } from '../ip/prefix.ts'
import {
  describeFirewallNeed,
  type FirewallNeed,
  type FirewallRefusal,
  type FirewallSite,
  mainAddressOf,
} from '../kernel/firewall-needs.ts'
import type {
  FirewallSurveyFindings,
  FirewallSurveyRequest,
  ResourceReconcileResult,
  TunnelPortAndFamily,
} from '../kernel/resources.ts'
import type { NftTableDefinition } from '../kernel/tables/table.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { Router } from '../routing/router.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Problem } from '../vocabulary/note.ts'
import { createThrottledCache } from './firewall-resource.ts'
import type { KernelResource } from './reconciler.ts'

/**
 * With `--open-forward`, the agent adds rules to let blocked traffic pass. It waits this long for them to take effect
 * before it reports the blockage.
 */
const openForwardGraceMs = 3_000

/** The firewall is checked for connections from this many other hosts. Checking all would cost too much. */
const peersCheckedMax = 16

export interface InboundFirewallCheck {
  /** Ports of the gateway that containers call through other bridges than starling's. */
  furtherNeeds(): readonly FirewallNeed[]
  reportRefusal(refusal: FirewallRefusal | undefined): void
}

export interface FirewallSurveyDeps {
  readonly router: Router
  readonly recheck: Timer
  readonly own: OwnRecord
  readonly records: RecordMap
  subnets(): readonly Prefix[]
  hasTable(table: NftTableDefinition): boolean
}

export class FirewallSurvey implements KernelResource<FirewallSurveyRequest | undefined> {
  readonly backoff = { minMs: 10_000, maxMs: 60_000 }
  readonly writeIntervalMsMin = 250
  readonly recheckMs = 10_000
  /**
   * Set by a feature that runs a server for containers on the gateway address.
   */
  inboundCheck: InboundFirewallCheck | undefined
  /** The TCP ports at which the agent checks whether this host's containers are ready. */
  checkedPorts: readonly number[] = []
  /** True if traffic between containers on this host's bridge passes through the host's firewall. */
  isBridgeFiltered = false
  filteringRules: readonly string[] = []
  readonly #context: AgentContext
  readonly #deps: FirewallSurveyDeps
  readonly #throttledCache: ReturnType<
    typeof createThrottledCache<FirewallSurveyRequest | undefined>
  >
  #wasDesired = false
  #blockedSince: Millis | undefined
  #untrackedPorts: readonly TunnelPortAndFamily[] = []

  constructor(context: AgentContext, deps: FirewallSurveyDeps) {
    this.#context = context
    this.#deps = deps
    this.#throttledCache = createThrottledCache(context, deps.recheck)
  }

  /**
   * Returns the address families in which the host's firewall accepts packets to this UDP port without connection
   * tracking.
   */
  untrackedFamilies(port: number): Family[] {
    return this.#untrackedPorts.flatMap((outer) => (outer.port === port ? outer.family : []))
  }

  desired(): FirewallSurveyRequest | undefined | 'undecided' {
    const { router, own, subnets, hasTable } = this.#deps
    if (router.mode === 'purged') return this.#wasDesired ? undefined : 'undecided'
    if (!router.knowsPaths) return 'undecided'
    const { reachableRevision, hostsRevision, paths, forwardingInterfaces } = router
    const revision =
      reachableRevision + hostsRevision + paths.tunnelRevision + paths.encryptedRevision
    const needs = [
      ...(this.#context.config.firewallNeeds ?? []),
      ...(this.inboundCheck?.furtherNeeds() ?? []),
      ...this.checkedPorts.map(
        (port): FirewallNeed => ({ kind: 'outgoing', protocol: 'tcp', port, isToContainers: true }),
      ),
    ].filter((need) => need.kind !== 'dnat' || hasTable(need.table))
    const localState = [forwardingInterfaces, needs, subnets(), own.uplink, this.#networks()]
    const survey = this.#throttledCache({ localState, revision }, () =>
      this.#buildSurveyRequest(forwardingInterfaces, needs),
    )
    this.#wasDesired ||= survey !== undefined
    // Until the first firewall survey is requested, return `undecided`, so that the reconciler skips this resource.
    // Skipping is safe, because a survey only reads and leaves nothing to clean up.
    return this.#wasDesired ? survey : 'undecided'
  }

  handleOutcome(_: FirewallSurveyRequest | undefined, { findings }: ResourceReconcileResult): void {
    const { untracked = [], refusals = {} } = findings ?? {}
    this.#untrackedPorts = untracked
    this.inboundCheck?.reportRefusal(refusals['gateway-port'])
    const { port, outgoing, dnat, listed } = refusals
    this.filteringRules = findings?.filteringRules ?? []
    this.#context.reportProblems(
      'firewall',
      port && {
        code: 'port-closed',
        ports: port.needs.map(describeFirewallNeed),
        rule: port.rule,
        commands: port.commands,
      },
      outgoing && {
        code: 'outgoing-closed',
        ports: outgoing.needs.map(describeFirewallNeed),
        rule: outgoing.rule,
        commands: outgoing.commands,
      },
      listed && { code: 'listed-dropped', rule: listed.rule, commands: listed.commands },
      dnat && { code: 'dnat-dropped', rule: dnat.rule, commands: dnat.commands },
    )
    this.#context.reportProblems('forward', findings && this.#forwardingProblem(findings))
    if (!findings) this.#blockedSince = undefined
  }

  /** A failure to read the firewall is not reported to the operator. */
  problem(): Problem | undefined {
    return undefined
  }

  #forwardingProblem({ blockage, dockerRules, refusals }: FirewallSurveyFindings): Problem | false {
    const { config, now } = this.#context
    const { bridge } = config
    const [dockerRule] = dockerRules
    const since = this.#blockedSince ?? now
    this.#blockedSince = blockage || dockerRule ? since : undefined
    const opens = config.firewall?.opensForwarding === true
    if (opens && now < since + openForwardGraceMs && blockage?.isOpenable !== false) return false
    if (dockerRule) return { code: 'docker-drops-routed', bridge, rule: dockerRule, opens }
    if (!blockage) return false
    const { commands = [] } = refusals[blockage.bridge ? 'relay' : 'forwarding'] ?? {}
    const isOpenable = blockage.isOpenable && !opens
    return { code: 'forward-dropped', bridge, ...blockage, isOpenable, commands }
  }

  #buildSurveyRequest(
    forwardingInterfaces: readonly string[],
    needs: readonly FirewallNeed[],
  ): FirewallSurveyRequest | undefined {
    const { self, bridge, tunnel, encryption, wireguardDevice } = this.#context.config
    const { reachablePrefixes, paths } = this.#deps.router
    const { allowedTunnelSenders } = paths
    const outer = ([4, 6] as const).flatMap((family) => [
      ...(tunnel && allowedTunnelSenders.some(({ address }) => address.family === family)
        ? [{ family, port: tunnel.port }]
        : []),
      // Check the WireGuard port for both IPv4 and IPv6, because a peer may roam from one to the other.
      ...(encryption && paths.encrypted.size > 0
        ? [{ family, port: encryption.advertised.port }]
        : []),
    ])
    const kinds = new Set(reachablePrefixes.map((prefix) => paths.forPrefix(prefix)?.current?.kind))
    const carries = (name: string) =>
      name === wireguardDevice
        ? paths.encrypted.size > 0
        : kinds.has(name === tunnel?.device ? 'vxlan' : 'direct')
    const links = forwardingInterfaces.filter(
      (name) => bridge !== '' && name !== bridge && carries(name),
    )
    if (this.isBridgeFiltered && forwardingInterfaces.includes(bridge)) links.push(bridge)
    const relay =
      [...paths.encrypted].some(({ record }) => record.wireguard?.relays.includes(self)) &&
      wireguardDevice
    if (links.length + outer.length + needs.length === 0) return undefined
    const site = this.#describeSite()
    const isAlone = reachablePrefixes.length === 0 && forwardingInterfaces.includes(bridge)
    if (isAlone && links.length === 0 && site.uplink)
      return { site, needs, outer, links: [site.uplink.name], isAlone }
    const remoteSubnets = site.pools.flatMap((pool) =>
      reachablePrefixes.filter((each) => contains(pool, each)).slice(0, peersCheckedMax),
    )
    return { site, needs, outer, links, remoteSubnets, ...(relay && { relay }) }
  }

  #describeSite(): FirewallSite {
    const { self, bridge, pools, firewall } = this.#context.config
    const { own, records, subnets } = this.#deps
    const address = mainAddressOf(own.uplink.nextHops)
    return {
      bridge,
      pools: pools.map(({ prefix }) => prefix),
      subnets: bridge === '' ? [] : subnets(),
      opens: firewall?.opensForwarding === true,
      uplink: address && { name: own.uplink.name, address },
      peers: records
        .records()
        .filter(({ origin }) => origin !== self)
        .slice(0, peersCheckedMax)
        .flatMap(({ nextHops }) => mainAddressOf(nextHops) ?? []),
      networks: this.#networks(),
    }
  }

  #networks(): NonNullable<FirewallSite['networks']> {
    const { host } = this.#deps.router
    if (!this.#context.config.firewall?.allowFrom) return []
    return host.routableAddresses().map(({ ifindex, address, length }) => ({
      link: host.nameOf(ifindex),
      prefix: prefix(address.family, address.value, length),
    }))
  }
}
