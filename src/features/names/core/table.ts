/**
 * The nftables table that redirects DNS queries to the agent.
 *
 * A heartbeat from the agent refreshes the set `alive`. If its elements expire, queries go to the host's resolver, so
 * containers can still resolve outside names while the agent is down.
 */

import { clusterNameserverByFamily } from '../../../core/addresses/dns-names.ts'
import type { Address, Family } from '../../../core/ip/address.ts'
import {
  families,
  hostChains,
  type NftTableChain,
  type NftTableContents,
  type NftTableDefinition,
  nftKeywordByFamily,
} from '../../../core/kernel/tables/table.ts'
import { tunnelGuardTable } from '../../../core/kernel/tables/tunnel-guard.ts'

/** The port of the agent's DNS server. Queries are redirected to it, so port 53 stays free for other programs. */
export const dnsListenPort = 7853
/**
 * How long after the agent's last heartbeat the kernel switches DNS queries to the fallback resolver. This outlasts an
 * agent restart, so that clients retry during a restart instead of getting NXDOMAIN from the fallback.
 */
const heartbeatTimeoutSeconds = 12
/**
 * The conntrack zone for DNS queries while the agent is down. Changing zone gives an existing flow a new conntrack
 * entry, so NAT runs again and redirects the flow to the fallback resolver. This matters for clients that reuse one
 * socket, such as nginx.
 */
const fallbackZone = 8353
/**
 * The bit offset of the original packet's destination port within an ICMP error, counted from the start of the ICMP
 * header.
 */
const icmpErrorPortOffset = { 4: 240, 6: 400 } as const
const icmp = { 4: 'icmp', 6: 'icmpv6' } as const

/** Matches a DNS query. The port is tested first, because that is cheapest and rules out nearly every packet. */
const dnsQueryMatch = 'th dport 53 meta l4proto { tcp, udp }'
/** The type and code of "port unreachable", which stand where other headers have their source port. */
const portUnreachable = { 4: 0x0303, 6: 0x0104 } as const
const bitsNeverFromAgent = ~(dnsListenPort | portUnreachable[4] | portUnreachable[6]) & 0xffff
/** One test for the agent's port and both errors. It rules out 31 of 32 ports, and is fastest on a word of 32 bits. */
const mayComeFromAgent = `@th,0,32 & 0x${bitsNeverFromAgent.toString(16)}0000 == 0`
const fromContainer = 'meta iifkind "bridge"'

/**
 * The input for the rules that redirect DNS queries to the agent, or to a fallback resolver while the agent is down.
 * The rules match queries to this host's bridge addresses and to the cluster-wide resolver address.
 */
export interface DnsRedirectConfig {
  /**
   * The containers' gateway addresses. Queries to the cluster-wide resolver address are redirected to the first
   * gateway of the same address family.
   */
  readonly gateways: readonly Address[]
  readonly bridge: string
  /** The resolvers to use while the agent is down. Only the first of each family is used. */
  readonly fallbacks: readonly Address[]
  readonly ownResolvers?: readonly OwnResolver[]
}

/** A container that must not get the host's resolver while the agent is down, because it has its own. */
export interface OwnResolver {
  readonly client: Address
  readonly resolver: Address
}

export const dnsRedirectTable: NftTableDefinition<DnsRedirectConfig> = {
  name: 'dnsRedirect',
  suffix: '-dns',
  part: 'dns',
  carrier: tunnelGuardTable,
  contents: buildRedirectTable,
}

function buildRedirectTable(redirect: DnsRedirectConfig): NftTableContents {
  const { gateways } = redirect
  const servedFamilies = families.filter((v) => gateways.some(({ family }) => family === v))
  const addressSets = (name: string, addresses: readonly Address[]) =>
    families.map((v) => ({
      name: `${name}${v}`,
      type: `type ipv${v}_addr`,
      elements: addresses.filter(({ family }) => family === v).map(({ text }) => text),
    }))
  return {
    sets: [
      ...addressSets('gateways', gateways),
      ...addressSets('nameservers', [
        ...servedFamilies.map((v) => clusterNameserverByFamily[v]),
        ...gateways,
      ]),
      ...familiesWithOwnResolvers(redirect).map((v) => ({
        name: `own_resolvers${v}`,
        type: `type ipv${v}_addr : ipv${v}_addr`,
        elements: (redirect.ownResolvers ?? [])
          .filter(({ client }) => client.family === v)
          .map(({ client, resolver }) => `${client.text} : ${resolver.text}`),
      })),
      {
        name: 'alive',
        type: `type nf_proto; flags dynamic, timeout; timeout ${heartbeatTimeoutSeconds}s`,
        elements: servedFamilies.map((v) => `ipv${v}`),
      },
    ],
    chains: [...failoverChains, ...natChains(redirect), ...portRewriteChains, outputChain],
    marker: /\bdnat /,
    bridge: redirect.bridge,
  }
}

const familiesWithOwnResolvers = ({ ownResolvers = [] }: DnsRedirectConfig): Family[] =>
  families.filter((v) => ownResolvers.some(({ client }) => client.family === v))

/**
 * Chains that fail over to the fallback DNS resolver when the agent is down. The agent sends a heartbeat every second.
 * If the heartbeat stops, these chains put DNS queries in a separate conntrack zone, whose traffic is redirected to
 * the fallback resolver.
 */
const failoverChains: readonly NftTableChain[] = [
  {
    name: 'dns-failover',
    rules: families.map(
      (v) =>
        `meta nfproto != @alive ${nftKeywordByFamily[v]} daddr @nameservers${v} ct original zone set ${fallbackZone}`,
    ),
  },
  {
    ...hostChains.prerouting,
    rules: [`${dnsQueryMatch} ${fromContainer} jump dns-failover`],
  },
]

/**
 * Builds the NAT chains. They must run before Docker's, because only the first DNAT of a flow applies, and Docker may
 * publish a container's port 53 on all addresses.
 */
function natChains(redirect: DnsRedirectConfig): NftTableChain[] {
  const { gateways, fallbacks, bridge } = redirect
  const destinations = families.flatMap((v) => {
    const [gateway, fallback] = [gateways, fallbacks].map((all) =>
      all.find(({ family }) => family === v),
    )
    const to = `${nftKeywordByFamily[v]} daddr`
    const dnat = `dnat ${nftKeywordByFamily[v]} to`
    const failOver = `ct original zone ${fallbackZone} ${to} @nameservers${v} ${dnat}`
    return [
      familiesWithOwnResolvers(redirect).includes(v)
        ? `${failOver} ${nftKeywordByFamily[v]} saddr map @own_resolvers${v}`
        : undefined,
      fallback && `${failOver} ${fallback.text}`,
      gateway && `${to} ${clusterNameserverByFamily[v].text} ${dnat} ${gateway.text}`,
      `${to} @gateways${v} ${dnat} ${to}`,
    ].filter((rule) => rule !== undefined)
  })
  const baseChain = (name: string, hook: string, match: string): NftTableChain => ({
    name,
    base: `type nat hook ${hook}`,
    rules: [`${dnsQueryMatch} ${match} jump destination`],
  })
  return [
    { name: 'destination', rules: destinations },
    // Match queries from our own bridge first (-111 runs before -110). If a host runs several agents, this gives each
    // agent the queries of its own containers.
    baseChain('own-bridge', 'prerouting priority -111', `iifname "${bridge}"`),
    baseChain('other-bridges', 'prerouting priority -110', fromContainer),
    baseChain('host', 'output priority -110', ''),
    {
      name: 'source',
      base: 'type nat hook postrouting priority 110',
      // Masquerade, because the fallback resolver may have no route to the containers.
      rules: families.map(
        (v) =>
          `ct original zone ${fallbackZone} oif != "lo" ct original ${nftKeywordByFamily[v]} daddr @nameservers${v} masquerade`,
      ),
    },
  ]
}

/**
 * Rewrites destination port 53 to the agent's port, and the source port of replies back to 53. Unlike NAT, this is
 * invisible to conntrack and to the operator's firewall rules, which see only port 53.
 */
const portRewriteChains: readonly NftTableChain[] = [
  {
    name: 'dns-to-agent',
    rules: rulesPerProtocolAndFamily(
      (protocol, v) =>
        `${protocol} dport 53 ${nftKeywordByFamily[v]} daddr @gateways${v} meta nfproto @alive ${protocol} dport set ${dnsListenPort}`,
    ),
  },
  { ...hostChains.input, rules: ['th dport 53 jump dns-to-agent'] },
  {
    name: 'dns-from-agent',
    rules: [
      // The agent sends heartbeat packets to its own DNS port. Each one renews an expiring entry in the `alive` set,
      // which tells the other rules that the agent is running. The packet goes on, because two tables have that set
      // until a restarted agent has written both.
      ...families.map(
        (v) =>
          `udp sport ${dnsListenPort} udp dport ${dnsListenPort} ${nftKeywordByFamily[v]} daddr @gateways${v} update @alive { meta nfproto } notrack accept`,
      ),
      // Drop "connection refused" resets, so that clients retry while the agent restarts. The rule matches sequence
      // number 0, because a reset has that number only when it answers a SYN.
      ...families.map((v) =>
        dropPortClosedRule(`tcp sport ${dnsListenPort} tcp flags & rst == rst tcp sequence 0`, v),
      ),
      ...rulesPerProtocolAndFamily(
        (protocol, v) =>
          `${protocol} sport ${dnsListenPort} ${nftKeywordByFamily[v]} saddr @gateways${v} ${protocol} sport set 53`,
      ),
      ...families.map((v) =>
        dropPortClosedRule(
          `${icmp[v]} type destination-unreachable @th,${icmpErrorPortOffset[v]},16 ${dnsListenPort}`,
          v,
        ),
      ),
    ],
  },
]

/** Every outgoing packet traverses this chain, so each rule starts with the cheapest possible test. */
const outputChain: NftTableChain = {
  ...hostChains.output,
  rules: [`${dnsQueryMatch} jump dns-failover`, `${mayComeFromAgent} jump dns-from-agent`],
}

/**
 * Returns a rule that drops the kernel's "port closed" replies from our DNS addresses. While the agent restarts, those
 * replies would make clients fail immediately instead of retrying.
 */
function dropPortClosedRule(refusal: string, v: 4 | 6): string {
  return `${refusal} ${nftKeywordByFamily[v]} saddr @gateways${v} drop`
}

function rulesPerProtocolAndFamily(
  rule: (protocol: 'udp' | 'tcp', family: 4 | 6) => string,
): string[] {
  return families.flatMap((v) => [rule('udp', v), rule('tcp', v)])
}
