/** The sets and chains that replace sources for which the other end of a tunnel would drop a packet or its reply. */

import type { Address } from '../../ip/address.ts'
import type { Prefix } from '../../ip/prefix.ts'
import { families, ip, prefixSets, type TableChain, type TableContents } from './table.ts'

/** Replaces the sources for which the other end of a device would drop a packet or its reply. */
export interface Translation {
  /** The own addresses of the hosts behind the tunnel. Packets from `sources` to them are masqueraded. */
  readonly hosts: readonly Address[]
  /** This host's container subnets. */
  readonly sources: readonly Prefix[]
  /** The prefixes of all nodes, none inside another. Other sources are foreign. */
  readonly inside: readonly Prefix[]
  /** At most one per family. It replaces foreign sources that enter `device`, unless they come from `bridge`. */
  readonly gateways: readonly Address[]
  readonly device: string
  readonly bridge: string
  /** The host's own UDP packets from this port are never translated. */
  readonly probePort: number
}

export const translationSets = ({ sources, inside, hosts }: Translation): TableContents['sets'] => [
  ...prefixSets({ sources, inside }),
  ...families.map((v) => ({
    name: `hosts${v}`,
    type: `type ipv${v}_addr`,
    elements: [...new Set(hosts.filter(({ family }) => family === v).map(({ text }) => text))],
  })),
]

export const translationChains = (translation: Translation): TableChain[] => [
  probeChain(translation),
  natChain(translation),
]

/** The first translation of a flow wins. Another program's would make the echo of a trial take the wrong route. */
const probeChain = ({ probePort }: Translation): TableChain => ({
  name: 'probes',
  base: 'type nat hook postrouting priority 90',
  rules: families.map(
    (v) => `meta nfproto ipv${v} iif 0 udp sport ${probePort} snat ${ip[v]} to ${ip[v]} saddr`,
  ),
})

function natChain({ device, bridge, gateways, probePort }: Translation): TableChain {
  const toHosts = families.map(
    (v) =>
      `oifname != "${device}" ${ip[v]} saddr @sources${v} ${ip[v]} daddr @hosts${v} masquerade`,
  )
  const foreign = gateways.flatMap(({ family, text }) => {
    const match = `oifname "${device}" iifname != { "${bridge}", "${device}" } ${ip[family]} saddr != @inside${family}`
    const snat = `snat ${ip[family]} to`
    return [
      // With its own port, such a packet would look like a probe.
      `${match} udp sport ${probePort} ${snat} ${family === 4 ? text : `[${text}]`}:61000-65535`,
      `${match} ${snat} ${text}`,
    ]
  })
  return {
    name: 'postrouting',
    // Other programs' rules come first: kube-proxy's must run to clear its mark.
    base: 'type nat hook postrouting priority 110',
    rules: [...toHosts, ...foreign],
  }
}
