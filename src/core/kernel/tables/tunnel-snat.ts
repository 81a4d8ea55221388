/**
 * SNAT rules for packets that enter a tunnel. They rewrite source addresses that would otherwise make the peer drop the
 * packet or its reply.
 */

import type { Address } from '../../ip/address.ts'
import type { Prefix } from '../../ip/prefix.ts'
import {
  buildNftPrefixSets,
  families,
  type NftTableChain,
  type NftTableContents,
  nftKeywordByFamily,
} from './table.ts'

/** The inputs of the SNAT rules for a tunnel or WireGuard device. */
export interface TunnelSnatConfig {
  /** The host addresses of the tunnel's peers. Packets from local containers to these addresses are masqueraded. */
  readonly hosts: readonly Address[]
  /** This host's container subnets. */
  readonly sources: readonly Prefix[]
  /** The prefixes of all nodes, disjoint. Any other source address is outside the cluster. */
  readonly inside: readonly Prefix[]
  /**
   * The SNAT addresses, at most one per family. They apply to packets from outside the cluster that enter the tunnel,
   * and never to packets from the bridge.
   */
  readonly gateways: readonly Address[]
  readonly device: string
  readonly bridge: string
  /** The UDP port of path probes. Packets that the host itself sends from this port are never translated. */
  readonly probePort: number
}

export const buildTunnelSnatSets = ({
  sources,
  inside,
  hosts,
}: TunnelSnatConfig): NftTableContents['sets'] => [
  ...buildNftPrefixSets({ sources, inside }),
  ...families.map((v) => ({
    name: `hosts${v}`,
    type: `type ipv${v}_addr`,
    elements: [...new Set(hosts.filter(({ family }) => family === v).map(({ text }) => text))],
  })),
]

export const buildTunnelSnatChains = (config: TunnelSnatConfig): NftTableChain[] => [
  probeExemptionChain(config),
  natChain(config),
]

/**
 * Shields path probes from other programs' NAT rules, which would send the replies along the wrong route. This chain
 * runs first and applies a no-op SNAT to each probe. The kernel applies only the first matching NAT rule, so later
 * rules are skipped.
 */
const probeExemptionChain = ({ probePort }: TunnelSnatConfig): NftTableChain => ({
  name: 'probes',
  base: 'type nat hook postrouting priority 90',
  rules: families.map(
    (v) =>
      `meta nfproto ipv${v} iif 0 udp sport ${probePort} snat ${nftKeywordByFamily[v]} to ${nftKeywordByFamily[v]} saddr`,
  ),
})

function natChain({ device, bridge, gateways, probePort }: TunnelSnatConfig): NftTableChain {
  const toHosts = families.map(
    (v) =>
      `oifname != "${device}" ${nftKeywordByFamily[v]} saddr @sources${v} ${nftKeywordByFamily[v]} daddr @hosts${v} masquerade`,
  )
  const externalSourceRules = gateways.flatMap(({ family, text }) => {
    const match = `oifname "${device}" iifname != { "${bridge}", "${device}" } ${nftKeywordByFamily[family]} saddr != @inside${family}`
    const snat = `snat ${nftKeywordByFamily[family]} to`
    return [
      // If the packet happens to come from the path probes' UDP port, rewrite its source port too. Otherwise it would
      // look like one of our probes.
      `${match} udp sport ${probePort} ${snat} ${family === 4 ? text : `[${text}]`}:61000-65535`,
      `${match} ${snat} ${text}`,
    ]
  })
  return {
    name: 'postrouting',
    // Priority 110 runs this chain after other programs' NAT rules. Only the first matching NAT rule applies, so
    // running first would bypass rules such as the one with which kube-proxy clears its packet mark.
    base: 'type nat hook postrouting priority 110',
    rules: [...toHosts, ...externalSourceRules],
  }
}
