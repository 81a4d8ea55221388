/**
 * Maintains the rules that redirect containers' DNS queries to the agent, and checks that the host's firewall accepts
 * the queries.
 */

import { nftTableResource } from '../../../core/host/firewall-resource.ts'
import type { KernelAccessForFeatures } from '../../../core/host/kernel-access-for-features.ts'
import type { Address } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import type { FirewallNeed } from '../../../core/kernel/firewall-needs.ts'
import type { HostAddress } from '../../../core/kernel/route.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { memoized } from '../../../core/step/memoized.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import { type NetworkOfDnsClients, networksContainingClients } from './local-networks.ts'
import { dnsRedirectTable, type OwnResolver } from './table.ts'

declare module '../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    names: RedirectEvent
  }
}

type RedirectEvent =
  /**
   * `fallbacks` are the host's resolvers, best first, to which the kernel can forward containers' queries while the
   * agent is down.
   */
  | { readonly type: 'resolvers-changed'; readonly fallbacks: readonly Address[] }
  /**
   * The addresses that containers have on networks other than starling's. Their DNS queries may come from these too.
   */
  | { readonly type: 'dns-clients-changed'; readonly addresses: readonly Address[] }
  | { readonly type: 'own-resolvers-changed'; readonly ownResolvers: readonly OwnResolver[] }

export class DnsRedirector {
  /**
   * True if the DNS redirect rules are known to be missing from the kernel, in which case no query reaches the agent.
   */
  isMissing = false
  readonly #kernel: KernelAccessForFeatures
  #fallbacks: readonly Address[] = []
  #ownResolvers: readonly OwnResolver[] = []
  /**
   * Returns the host's networks, other than starling's, that contain DNS clients. Memoized on the list of the host's
   * addresses.
   */
  #clientNetworks: (addresses: readonly HostAddress[]) => NetworkOfDnsClients[] = () => []

  constructor(context: AgentContext, kernel: KernelAccessForFeatures) {
    const { bridge } = context.config
    this.#kernel = kernel
    const resource = nftTableResource(context, dnsRedirectTable, () => {
      if (kernel.isPurged) return undefined
      const gateways = kernel.subnets.map(gatewayOf)
      if (gateways.length === 0) return 'undecided'
      return { gateways, bridge, fallbacks: this.#fallbacks, ownResolvers: this.#ownResolvers }
    })
    kernel.maintainTable({
      ...resource,
      handleOutcome: (_, outcome) => {
        const { error, isAbsent = false, isProgramMissing = false } = outcome
        if (error === undefined || isAbsent || isProgramMissing)
          this.isMissing = error !== undefined
        resource.handleOutcome?.(undefined, outcome)
      },
    })
    kernel.surveyInboundTraffic({
      furtherNeeds: () => this.#needsOfOtherNetworks(),
      reportRefusal(refusal) {
        const [need] = refusal?.needs ?? []
        if (!refusal || need?.kind !== 'gateway-port') return context.reportProblems('dns')
        const { family, rule, commands } = refusal
        context.reportProblems('dns', {
          code: 'dns-dropped',
          bridge: need.bridge || (need.from?.text ?? ''),
          family,
          rule,
          commands,
        })
      },
    })
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'resolvers-changed') this.#fallbacks = event.fallbacks
    if (event.type === 'own-resolvers-changed') this.#ownResolvers = event.ownResolvers
    if (event.type === 'dns-clients-changed')
      this.#clientNetworks = memoized(() =>
        networksContainingClients(this.#kernel.interfaces, event.addresses),
      )
    this.#kernel.wake()
  }

  #needsOfOtherNetworks(): FirewallNeed[] {
    const networks = this.#clientNetworks(this.#kernel.interfaces.routableAddresses())
    return networks.map((clients) => ({ kind: 'gateway-port', port: 53, ...clients }))
  }
}
