/**
 * The nftables table that leads DNS queries to the resolver. NAT sends each query to a gateway's port 53, which is all
 * that conntrack and the operator's rules see. After those rules, the query gets the resolver's address and port.
 */

import { clusterNameserverByFamily } from '../../../core/addresses/dns-names.ts'
import type { Address } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import {
  families,
  hostChains,
  type NftTableChain,
  type NftTableContents,
  type NftTableDefinition,
  nftKeywordByFamily,
} from '../../../core/kernel/tables/table.ts'
import { tunnelGuardTable } from '../../../core/kernel/tables/tunnel-guard.ts'
import { dnsListenPort } from './files.ts'

/** The port is tested first, because that is cheapest and rules out nearly every packet. */
const dnsQueryMatch = 'th dport 53 meta l4proto { tcp, udp }'
const protocols = ['udp', 'tcp'] as const

export interface DnsRedirectConfig {
  /** The subnets of this host's containers. */
  readonly subnets: readonly Prefix[]
  readonly bridge: string
  /** The resolver's address in each family. Empty while another program has its port. */
  readonly listeners: readonly Address[]
}

export const dnsRedirectTable: NftTableDefinition<DnsRedirectConfig> = {
  name: 'dnsRedirect',
  suffix: '-dns',
  part: 'dns',
  carrier: tunnelGuardTable,
  contents: buildRedirectTable,
}

function buildRedirectTable({ subnets, bridge, listeners }: DnsRedirectConfig): NftTableContents {
  const rules = families.map((family) =>
    buildRules(
      subnets.filter((each) => each.family === family),
      listeners.find((each) => each.family === family),
    ),
  )
  const chain = (name: keyof ReturnType<typeof buildRules>): NftTableChain => ({
    name,
    rules: rules.flatMap((each) => each[name]),
  })
  // These run before Docker's, because only the first DNAT of a flow applies, and Docker may publish a port 53.
  const natChain = (name: string, hook: string, match: string): NftTableChain => ({
    name,
    base: `type nat hook ${hook}`,
    rules: [`${dnsQueryMatch} ${match} jump destination`],
  })
  return {
    sets: [],
    chains: [
      chain('destination'),
      // If a host runs several agents, the earlier priority gives each the queries of its own containers.
      natChain('own-bridge', 'prerouting priority -111', `iifname "${bridge}"`),
      natChain('other-bridges', 'prerouting priority -110', 'meta iifkind "bridge"'),
      natChain('host', 'output priority -110', ''),
      chain('dns-to-resolver'),
      { ...hostChains.input, rules: ['th dport 53 jump dns-to-resolver'] },
      chain('dns-from-resolver'),
      { ...hostChains.output, rules: [`th sport ${dnsListenPort} jump dns-from-resolver`] },
    ],
    marker: /\bdnat /,
    bridge,
  }
}

/** A reply must come from the gateway that its query went to: that of the asker's subnet, or else the first. */
function buildRules(subnets: readonly Prefix[], listener: Address | undefined) {
  const [first, ...others] = subnets
  if (!first) return { destination: [], 'dns-to-resolver': [], 'dns-from-resolver': [] }
  const ip = nftKeywordByFamily[first.family]
  const gateways = subnets.map((each) => gatewayOf(each).text)
  const nameservers = [clusterNameserverByFamily[first.family].text, ...gateways]
  const forEachAsker = (side: string, rule: (gateway: string) => string) => [
    ...others.map((each) => `${ip} ${side} ${each.text} ${rule(gatewayOf(each).text)}`),
    rule(gatewayOf(first).text),
  ]
  const forEachProtocol = (rules: (protocol: string, at: string) => string[]) =>
    listener ? protocols.flatMap((protocol) => rules(protocol, listener.text)) : []
  return {
    destination: nameservers.flatMap((asked) =>
      forEachAsker('saddr', (gateway) => `${ip} daddr ${asked} dnat ${ip} to ${gateway}`),
    ),
    'dns-to-resolver': forEachProtocol((protocol, at) =>
      gateways.map(
        (gateway) =>
          `${protocol} dport 53 ${ip} daddr ${gateway} ${ip} daddr set ${at} ${protocol} dport set ${dnsListenPort}`,
      ),
    ),
    'dns-from-resolver': forEachProtocol((protocol, at) =>
      forEachAsker(
        'daddr',
        (gateway) =>
          `${protocol} sport ${dnsListenPort} ${ip} saddr ${at} ${ip} saddr set ${gateway} ${protocol} sport set 53`,
      ),
    ),
  }
}
