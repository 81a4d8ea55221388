/** The sets and chains that replace sources for which the other end of a tunnel would drop a packet or its reply. */

import type { Translation } from '../../core/kernel/resources.ts'
import { prefixSets } from './masquerade.ts'
import type { TableChain, TableContents } from './table.ts'

export const families = [4, 6] as const
export const ip = { 4: 'ip', 6: 'ip6' } as const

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
