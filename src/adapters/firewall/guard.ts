/**
 * The tunnel's table. It drops packets from strangers, and those in which a member uses another one's addresses. It
 * also translates the sources for which another host's guard would drop a packet or its reply.
 */

import type { TunnelGuard } from '../../core/host/resources.ts'
import { type Address, bitsOf } from '../../core/ip/address.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import { prefixSets } from './masquerade.ts'
import type { TableChain, TableContents } from './table.ts'

export function guardContents(guard: TunnelGuard): TableContents {
  const { senders, hosts } = guard
  const bySender = Map.groupBy(senders, ({ address }) => chainOf(address))
  const addresses = senders.map(({ address }) => address)
  return {
    sets: [
      ...prefixSets(guard),
      ...families.flatMap((family) => {
        const distinct = (all: readonly Address[], textOf: (address: Address) => string) => [
          ...new Set(all.filter((address) => address.family === family).map(textOf)),
        ]
        return [
          {
            name: `senders${family}`,
            type: `type ipv${family}_addr : verdict`,
            elements: distinct(addresses, (each) => `${each.text} : jump ${chainOf(each)}`),
          },
          {
            name: `hosts${family}`,
            type: `type ipv${family}_addr`,
            elements: distinct(hosts, ({ text }) => text),
          },
        ]
      }),
    ],
    chains: [
      ...filterChains(guard),
      probeChain(guard),
      natChain(guard),
      // nft 1.0.2 cannot combine an address and raw bits in one key, so each sender has a chain.
      ...[...bySender].map(([name, own]) => ({
        name,
        rules: own.map(({ prefix }) => accepting(prefix)),
      })),
    ],
    sign: /^\s*udp dport \d+ drop$/m,
  }
}

const families = [4, 6] as const
const ip = { 4: 'ip', 6: 'ip6' } as const

const chainOf = ({ text }: Address): string => `from_${text.replaceAll(/[.:]/g, '_')}`

function filterChains({ port, isTracked }: TunnelGuard): TableChain[] {
  const atPort = (rules: readonly string[]) => rules.map((rule) => `udp dport ${port} ${rule}`)
  return [
    {
      name: 'prerouting',
      base: 'type filter hook prerouting priority -300',
      rules: atPort([
        // Once masqueraded, a packet that a container wrapped would pass as this host's.
        ...families.map((v) => `${ip[v]} saddr @sources${v} ${ip[v]} daddr @hosts${v} drop`),
        ...(isTracked ? [] : ['fib daddr type local notrack']),
      ]),
    },
    {
      name: 'output',
      base: 'type filter hook output priority -300',
      rules: atPort(isTracked ? [] : ['notrack']),
    },
    {
      name: 'input',
      base: 'type filter hook input priority -10',
      rules: atPort([...families.map((v) => `${ip[v]} saddr vmap @senders${v}`), 'drop']),
    },
  ]
}

/** The first translation of a flow wins. Another program's would make the echo of a trial take the wrong route. */
const probeChain = ({ probePort }: TunnelGuard): TableChain => ({
  name: 'probes',
  base: 'type nat hook postrouting priority 90',
  rules: families.map(
    (v) => `meta nfproto ipv${v} iif 0 udp sport ${probePort} snat ${ip[v]} to ${ip[v]} saddr`,
  ),
})

function natChain({ device, bridge, gateways, probePort }: TunnelGuard): TableChain {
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

/**
 * Position of the inner packet's type and source, in bits from the start of the UDP header. Its 8 bytes are followed by
 * 8 of VXLAN-GPE, of which the fourth gives the type.
 */
const innerSource = { 4: '@th,88,8 1 @th,224,32', 6: '@th,88,8 2 @th,192,128' } as const

/** nft does not accept prefixes for raw bits. */
function accepting({ first, last, family }: Prefix): string {
  const hex = (value: bigint) => `0x${value.toString(16).padStart(bitsOf(family) / 4, '0')}`
  return `${innerSource[family]} ${hex(first)}${first === last ? '' : `-${hex(last)}`} accept`
}
