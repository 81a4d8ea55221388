/**
 * Maintains the rules that lead containers' DNS queries to the resolver, and checks that the host's firewall accepts
 * the queries.
 */

import { nftTableResource } from '../../../core/host/firewall-resource.ts'
import type { KernelAccessForFeatures } from '../../../core/host/kernel-access-for-features.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { FirewallNeed } from '../../../core/kernel/firewall-needs.ts'
import type { HostAddress } from '../../../core/kernel/route.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { memoized } from '../../../core/step/memoized.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import { type NetworkOfDnsClients, networksContainingClients } from './local-networks.ts'
import { dnsRedirectTable } from './table.ts'

declare module '../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    names: RedirectEvent
  }
}

type RedirectEvent =
  | { readonly type: 'dns-listeners-changed'; readonly listeners: readonly Address[] }
  /**
   * The addresses that containers have on networks other than starling's. Their DNS queries may come from these too.
   */
  | { readonly type: 'dns-clients-changed'; readonly addresses: readonly Address[] }

export class DnsRedirector {
  /** True if the rules are known to be missing from the kernel, so that no query reaches the resolver. */
  isMissing = false
  readonly #kernel: KernelAccessForFeatures
  #listeners: readonly Address[] | undefined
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
      const { subnets } = kernel
      if (subnets.length === 0 || !this.#listeners) return 'undecided'
      return { subnets, bridge, listeners: this.#listeners }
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
    if (event.type === 'dns-listeners-changed') this.#listeners = event.listeners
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
