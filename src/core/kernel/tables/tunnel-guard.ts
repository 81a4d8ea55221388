/**
 * The nftables table that guards the tunnel. It drops packets from non-members, and packets in which a member spoofs
 * another member's addresses.
 */

import { type Address, addressBitLength } from '../../ip/address.ts'
import type { Prefix } from '../../ip/prefix.ts'
import {
  families,
  hostChains,
  isInterfaceNameUsableInRules,
  type NftTableChain,
  type NftTableContents,
  type NftTableDefinition,
  nftKeywordByFamily,
} from './table.ts'
import { buildTunnelSnatChains, buildTunnelSnatSets, type TunnelSnatConfig } from './tunnel-snat.ts'

/**
 * The tunnel's filter. A packet is decapsulated only if it comes from one of `senders` and its inner source is in that
 * sender's prefix.
 */
export interface TunnelGuardConfig extends TunnelSnatConfig {
  readonly port: number
  readonly senders: readonly { readonly address: Address; readonly prefix: Prefix }[]
  /** False if the tunnel's outer UDP packets bypass connection tracking. */
  readonly isTracked: boolean
  /** This host's usual addresses. Comparing with them is cheaper than asking the routing table. */
  readonly nextHops?: readonly Address[] | undefined
}

export const tunnelGuardTable: NftTableDefinition<TunnelGuardConfig> = {
  name: 'guard',
  suffix: '-tunnel',
  part: 'tunnel',
  contents: buildGuardTable,
}

function buildGuardTable(wanted: TunnelGuardConfig): NftTableContents {
  // If the bridge's name cannot be written in an nft rule, disable SNAT by passing no gateways. The SNAT rules need
  // the name, but the tunnel works without SNAT.
  const guard = isInterfaceNameUsableInRules(wanted.bridge) ? wanted : { ...wanted, gateways: [] }
  const { senders } = guard
  const bySender = Map.groupBy(senders, ({ address }) => senderChainName(address))
  const addresses = senders.map(({ address }) => address)
  return {
    sets: [
      ...buildTunnelSnatSets(guard),
      ...families.map((v) => ({
        name: `senders${v}`,
        type: `type ipv${v}_addr : verdict`,
        elements: [
          ...new Set(
            addresses
              .filter(({ family }) => family === v)
              .map((each) => `${each.text} : jump ${senderChainName(each)}`),
          ),
        ],
      })),
    ],
    chains: [
      ...filterChains(guard),
      ...buildTunnelSnatChains(guard),
      // Each sender gets its own chain to check the inner source address. A single set lookup will not do, because nft
      // 1.0.2 cannot combine an address and raw payload bits in one key.
      ...[...bySender].map(([name, own]) => ({
        name,
        rules: own.map(({ prefix }) => acceptInnerSourceRule(prefix)),
      })),
    ],
    // Needs both the final drop and the rule at the input hook that leads to it. The one for port 53 is a tenant's.
    marker: /^table(?=.*\budp dport \d+ drop$).*hook input[^}]*th dport (?!53 )/ms,
  }
}

const senderChainName = ({ text }: Address): string => `from_${text.replaceAll(/[.:]/g, '_')}`

function filterChains({ port, isTracked, nextHops = [] }: TunnelGuardConfig): NftTableChain[] {
  // A failed comparison of the port is the cheapest way past a rule, cheaper than a `return`.
  const toPort = `th dport ${port}`
  const forUdp = (rules: readonly string[]) => rules.map((rule) => `meta l4proto udp ${rule}`)
  const toThisHost = [
    ...nextHops.map(({ family, text }) => `${nftKeywordByFamily[family]} daddr ${text}`),
    'fib daddr type local',
  ]
  const output = { ...hostChains.output, rules: [`${toPort} meta l4proto udp notrack accept`] }
  return [
    {
      name: 'arriving',
      rules: forUdp([
        ...(isTracked ? [] : toThisHost.map((match) => `${match} notrack accept`)),
        // Drop tunnel packets that containers (`@sources`) send to cluster hosts (`@hosts`). Masquerading would give a
        // forged packet this host's address, so the receiver would trust it. `@hosts` comes first because it is faster
        // to match than `@sources`.
        ...families.map(
          (v) =>
            `${nftKeywordByFamily[v]} daddr @hosts${v} ${nftKeywordByFamily[v]} saddr @sources${v} drop`,
        ),
      ]),
    },
    {
      name: 'guard',
      // Another protocol may meet a sender's chain too, which only accepts.
      rules: [
        ...families.map((v) => `${nftKeywordByFamily[v]} saddr vmap @senders${v}`),
        `udp dport ${port} drop`,
      ],
    },
    { ...hostChains.prerouting, rules: [`${toPort} goto arriving`] },
    { ...hostChains.input, rules: [`${toPort} goto guard`] },
    ...(isTracked ? [] : [output]),
  ]
}

/**
 * Raw matches for the inner packet's type and source address, with offsets in bits from the UDP header. The 8-byte UDP
 * header is followed by 8 bytes of VXLAN-GPE, whose fourth byte is the type.
 */
const innerSourceMatches = { 4: '@th,88,8 1 @th,224,32', 6: '@th,88,8 2 @th,192,128' } as const

/**
 * Builds a rule that accepts a tunnel packet if its inner source address is in the prefix. The prefix is written as a
 * range, because nft does not accept prefixes in raw payload matches.
 */
function acceptInnerSourceRule({ first, last, family }: Prefix): string {
  const hex = (value: bigint) =>
    `0x${value.toString(16).padStart(addressBitLength(family) / 4, '0')}`
  return `${innerSourceMatches[family]} ${hex(first)}${first === last ? '' : `-${hex(last)}`} accept`
}
