/** The table that leads DNS queries to the agent, and to the host's resolver once the agent has fallen silent. */

import { nameserver } from '../../../core/addresses/naming.ts'
import type { Address } from '../../../core/ip/address.ts'
import {
  families,
  ip,
  type Table,
  type TableChain,
  type TableContents,
} from '../../../core/kernel/tables/table.ts'

/** The agent's sockets have this port, which leaves port 53 to other programs. */
export const dnsListenPort = 7853
/** Longer than a restart takes, during which clients must ask again rather than learn that a name does not exist. */
const aliveSeconds = 12
/**
 * Queries that pass the agent by are tracked apart. Otherwise a client that keeps its socket, as nginx does, would stay
 * with whoever got its first query.
 */
const zone = 8353
/** An ICMP error quotes the packet. This is the bit at which its destination port begins. */
const quotedPort = { 4: 240, 6: 400 } as const
const icmp = { 4: 'icmp', 6: 'icmpv6' } as const

/** The port comes first, because it is the cheapest test and rules out nearly every packet of the host. */
const query = 'th dport 53 meta l4proto { tcp, udp }'
const fromContainer = 'meta iifkind "bridge"'

/** DNS queries to the gateways and to the common address reach the agent, or a fallback while the agent is down. */
export interface DnsRedirect {
  /** The first of each family also gets the queries to the common address. */
  readonly gateways: readonly Address[]
  readonly bridge: string
  /** The first of each family counts. */
  readonly fallbacks: readonly Address[]
}

export const dnsTable: Table<DnsRedirect> = {
  name: 'dnsRedirect',
  suffix: '-dns',
  part: 'dns',
  contents: contentsOf,
}

function contentsOf(redirect: DnsRedirect): TableContents {
  const { gateways } = redirect
  const served = families.filter((v) => gateways.some(({ family }) => family === v))
  const addressSets = (name: string, addresses: readonly Address[]) =>
    families.map((v) => ({
      name: `${name}${v}`,
      type: `type ipv${v}_addr`,
      elements: addresses.filter(({ family }) => family === v).map(({ text }) => text),
    }))
  return {
    sets: [
      ...addressSets('gateways', gateways),
      ...addressSets('nameservers', [...served.map((v) => nameserver[v]), ...gateways]),
      {
        name: 'alive',
        type: `type nf_proto; flags dynamic, timeout; timeout ${aliveSeconds}s`,
        elements: served.map((v) => `ipv${v}`),
      },
    ],
    chains: [...switchChains, ...natChains(redirect), ...portChains, outputChain],
    marker: /udp dport set \d+$/m,
    bridge: redirect.bridge,
  }
}

/** A dead man's switch. The agent holds it with a datagram to itself, every second. */
const switchChains: readonly TableChain[] = [
  {
    name: 'switch',
    rules: families.map(
      (v) => `meta nfproto != @alive ${ip[v]} daddr @nameservers${v} ct original zone set ${zone}`,
    ),
  },
  {
    name: 'prerouting',
    base: 'type filter hook prerouting priority raw',
    rules: [`${query} ${fromContainer} jump switch`],
  },
]

/** The first translation of a flow wins, so these come before Docker's, which publish port 53 at every address. */
function natChains({ gateways, fallbacks, bridge }: DnsRedirect): TableChain[] {
  const destinations = families.flatMap((v) => {
    const [gateway, fallback] = [gateways, fallbacks].map((all) =>
      all.find(({ family }) => family === v),
    )
    const to = `${ip[v]} daddr`
    const dnat = `dnat ${ip[v]} to`
    return [
      fallback && `ct original zone ${zone} ${to} @nameservers${v} ${dnat} ${fallback.text}`,
      gateway && `${to} ${nameserver[v].text} ${dnat} ${gateway.text}`,
      `${to} @gateways${v} ${dnat} ${to}`,
    ].filter((rule) => rule !== undefined)
  })
  const entry = (name: string, place: string, match: string): TableChain => ({
    name,
    base: `type nat hook ${place}`,
    rules: [`${query} ${match} jump destination`],
  })
  return [
    { name: 'destination', rules: destinations },
    // Each of several agents on a host gets the queries of its own bridge.
    entry('own-bridge', 'prerouting priority -111', `iifname "${bridge}"`),
    entry('other-bridges', 'prerouting priority -110', fromContainer),
    entry('host', 'output priority -110', ''),
    {
      name: 'source',
      base: 'type nat hook postrouting priority 110',
      // The resolver may have no route to containers.
      rules: families.map(
        (v) =>
          `ct original zone ${zone} oif != "lo" ct original ${ip[v]} daddr @nameservers${v} masquerade`,
      ),
    },
  ]
}

/**
 * The port changes after the host's firewall on the way in, and before connection tracking on the way out. So the
 * operator's rules see port 53, which NAT could not achieve.
 */
const portChains: readonly TableChain[] = [
  {
    name: 'to-agent',
    base: 'type filter hook input priority 300',
    rules: [
      'th dport != 53 return',
      ...eachProtocol(
        (protocol, v) =>
          `${protocol} dport 53 ${ip[v]} daddr @gateways${v} meta nfproto @alive ${protocol} dport set ${dnsListenPort}`,
      ),
    ],
  },
  {
    name: 'agent-port',
    rules: [
      // The agent's heartbeat holds the switch.
      ...families.map(
        (v) =>
          `udp sport ${dnsListenPort} udp dport ${dnsListenPort} ${ip[v]} daddr @gateways${v} update @alive { meta nfproto } drop`,
      ),
      // Only the reset that answers a SYN has this sequence number.
      ...families.map((v) =>
        silencing(`tcp sport ${dnsListenPort} tcp flags & rst == rst tcp sequence 0`, v),
      ),
      ...eachProtocol(
        (protocol, v) =>
          `${protocol} sport ${dnsListenPort} ${ip[v]} saddr @gateways${v} ${protocol} sport set 53`,
      ),
    ],
  },
]

/**
 * Every packet that the host sends passes this chain, including the tunnel's. So each rule begins with a comparison
 * that the kernel makes without a function call.
 */
const outputChain: TableChain = {
  name: 'output',
  base: 'type filter hook output priority -301',
  rules: [
    `${query} jump switch`,
    `th sport ${dnsListenPort} jump agent-port`,
    ...families.map((v) =>
      silencing(
        `@th,${quotedPort[v]},16 ${dnsListenPort} ${icmp[v]} type destination-unreachable`,
        v,
      ),
    ),
  ],
}

/** While the agent restarts, a refusal would make lookups fail at once. */
function silencing(refusal: string, v: 4 | 6): string {
  return `${refusal} ${ip[v]} saddr @gateways${v} drop`
}

function eachProtocol(rule: (protocol: 'udp' | 'tcp', family: 4 | 6) => string): string[] {
  return families.flatMap((v) => [rule('udp', v), rule('tcp', v)])
}
