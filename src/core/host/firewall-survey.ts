/**
 * Checks whether other programs' firewall rules block our traffic, without changing them. The check runs while the
 * cluster has other hosts, or while a feature such as DNS runs a server for containers on this host.
 */

import type { Family } from '../ip/address.ts'
import type {
  ContainerToHostFlow,
  FirewallSurveyFindings,
  FirewallSurveyRequest,
  ResourceReconcileResult,
  TunnelPortAndFamily,
} from '../kernel/resources.ts'
import type { Problem } from '../note.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { createThrottledCache } from './firewall.ts'
import type { KernelResource } from './reconciler.ts'
import type { Router } from './router.ts'

/**
 * With `--open-forward`, the agent adds rules to let blocked traffic pass. It waits this long for them to take effect
 * before it reports the blockage.
 */
const openForwardGraceMs = 3_000

export interface InboundFirewallCheck {
  flows(): readonly ContainerToHostFlow[]
  reportBlockage(blockage: FirewallSurveyFindings['inboundBlockage']): void
}

export class FirewallSurvey implements KernelResource<FirewallSurveyRequest | undefined> {
  readonly backoff = { minMs: 10_000, maxMs: 60_000 }
  readonly writeIntervalMsMin = 250
  readonly recheckMs = 10_000
  /**
   * Traffic from containers to this host that the firewall should allow. Set by a feature that runs a server for
   * containers.
   */
  inboundCheck: InboundFirewallCheck | undefined
  /** True if traffic between containers on this host's bridge passes through the host's firewall. */
  isBridgeFiltered = false
  readonly #context: AgentContext
  readonly #router: Router
  readonly #throttledCache: ReturnType<
    typeof createThrottledCache<FirewallSurveyRequest | undefined>
  >
  #wasDesired = false
  #blockedSince: Millis | undefined
  #untrackedPorts: readonly TunnelPortAndFamily[] = []

  constructor(context: AgentContext, router: Router, recheck: Timer) {
    this.#context = context
    this.#router = router
    this.#throttledCache = createThrottledCache(context, recheck)
  }

  /**
   * Returns the address families in which the host's firewall accepts packets to this UDP port without connection
   * tracking.
   */
  untrackedFamilies(port: number): Family[] {
    return this.#untrackedPorts.flatMap((outer) => (outer.port === port ? outer.family : []))
  }

  desired(): FirewallSurveyRequest | undefined | 'undecided' {
    const router = this.#router
    if (router.mode === 'purged') return this.#wasDesired ? undefined : 'undecided'
    if (!router.knowsPaths) return 'undecided'
    const revision =
      router.reachableRevision + router.paths.tunnelRevision + router.paths.encryptedRevision
    const { forwardingInterfaces } = router
    const inbound = this.inboundCheck?.flows() ?? []
    const localState = [forwardingInterfaces, inbound]
    const survey = this.#throttledCache({ localState, revision }, () =>
      this.#buildSurveyRequest(forwardingInterfaces, inbound),
    )
    this.#wasDesired ||= survey !== undefined
    // Until the first firewall survey is requested, return `undecided`, so that the reconciler skips this resource.
    // Skipping is safe, because a survey only reads and leaves nothing to clean up.
    return this.#wasDesired ? survey : 'undecided'
  }

  handleOutcome(_: FirewallSurveyRequest | undefined, { findings }: ResourceReconcileResult): void {
    const { config, now } = this.#context
    const { blockage, inboundBlockage, untracked: untrackedPorts = [] } = findings ?? {}
    const { bridge } = config
    this.inboundCheck?.reportBlockage(inboundBlockage)
    this.#untrackedPorts = untrackedPorts
    const since = this.#blockedSince ?? now
    this.#blockedSince = blockage && since
    const opens = config.firewall?.opensForwarding === true
    if (!blockage || (opens && now < since + openForwardGraceMs))
      return this.#context.reportProblems('forward')
    const isOpenable = blockage.isOpenable && !opens
    this.#context.reportProblems('forward', {
      code: 'forward-dropped',
      bridge,
      ...blockage,
      isOpenable,
    })
  }

  /** A failure to read the firewall is not reported to the operator. */
  problem(): Problem | undefined {
    return undefined
  }

  #buildSurveyRequest(
    forwardingInterfaces: readonly string[],
    inbound: readonly ContainerToHostFlow[],
  ): FirewallSurveyRequest | undefined {
    const { self, bridge, pools, tunnel, encryption, wireguardDevice } = this.#context.config
    const { reachablePrefixes, paths } = this.#router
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
    if (links.length + outer.length + inbound.length === 0) return undefined
    return {
      bridge,
      links,
      outer,
      pools: pools.map(({ prefix }) => prefix),
      ...(relay && { relay }),
      ...(inbound.length > 0 && { inbound }),
    }
  }
}
