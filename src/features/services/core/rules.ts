/** Builds the nftables rules that load-balance connections to services. */

import { formatPortRange, type PortRange } from '../../../core/addresses/label-text.ts'
import type { Address, Family } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import { memoizePerHashBucket } from '../../../core/kernel/tables/parts.ts'
import {
  hostChains,
  type NftTableChain,
  type NftTableContents,
  type NftTableObjects,
  nftKeywordByFamily,
} from '../../../core/kernel/tables/table.ts'
import {
  type BackendSet,
  buildNftObjectsForBackends,
  loadBalancingDnatRules,
} from './backend-set.ts'
import type { LanPortForward } from './lan/plan.ts'
import type { LocalLoadBalancingRule } from './local-load-balancing-rules.ts'

export interface ServiceRuleInputs {
  readonly families: readonly Family[]
  readonly ranges: readonly Prefix[]
  readonly backendSets: readonly BackendSet[]
  /**
   * The floating LAN addresses that this host may hold. The rules for an address apply only while the host holds it.
   */
  readonly lan: readonly LanAddressRuleInputs[]
  readonly localBalancingRules: readonly LocalLoadBalancingRule[]
  /** The addresses of this host's containers that belong to services, ready or not. */
  readonly backends: readonly Address[]
  readonly otherAddresses: readonly (readonly [otherAddress: Address, own: Address])[]
  readonly subnets: readonly Prefix[]
  /** Empty if the host has no bridge. */
  readonly bridge: string
  /** The bridge's MAC address. Empty if unknown. */
  readonly mac: string
}

interface LanAddressRuleInputs {
  readonly address: Address
  readonly forwards: readonly LanPortForward[]
  readonly isHeld: boolean
}

/** The DSCP value that marks the packets of the agent's TCP readiness checks. RFC 2474 reserves it for local use. */
export const dscpOfReadinessChecks = 0x37

/** One test for both families: that value sets these two bits of either header. */
const mayBeReadinessCheck = '@nh,8,8 & 0xc0 == 0xc0'
/** The bits that no type or code of the ICMP messages below has. Other headers have their source port there. */
const mayBeIcmpError = '@th,0,32 & 0x70fc0000 == 0'

export function buildServiceRules(inputs: ServiceRuleInputs): NftTableContents {
  const perFamily = inputs.families.map((family) => buildFamilyRules(inputs, family))
  const chain = (name: keyof RulesByChain, base: string, as: string = name): NftTableChain => ({
    name: as,
    base: `type ${base}`,
    rules: perFamily.flatMap(({ rules }) => rules[name]),
  })
  const ownPackets = [
    `${mayBeReadinessCheck} jump readiness_checks`,
    `${mayBeIcmpError} jump own_errors`,
  ]
  const chains: NftTableChain[] = [
    // Reject TCP with a reset, because ICMP errors are rate-limited. Drop invalid packets, because a reset could kill a
    // healthy connection.
    {
      name: 'refuse',
      rules: ['ct state invalid drop', 'meta l4proto tcp reject with tcp reset', 'reject'],
    },
    ...perFamily.flatMap((each) => each.chains),
    ...['prerouting', 'output'].flatMap((hook) => [
      // Priority -105 runs the service DNAT rules before the DNAT rules for published ports. The order matters,
      // because the first NAT rule that matches a flow wins.
      chain('destination', `nat hook ${hook} priority -105`, hook),
      // A NAT chain costs a running connection nothing, and this one runs only if no other has translated the address.
      chain('refusal', `nat hook ${hook} priority -90`, `${hook}_unserved`),
    ]),
    chain('source', 'nat hook postrouting priority 94'),
    { name: 'irregular', rules: perFamily.flatMap(({ rules }) => rules.irregular) },
    {
      name: 'forward',
      base: 'type filter hook forward priority 0',
      rules: ['ct state invalid,related,untracked goto irregular'],
    },
    chain('arriving', 'filter hook input priority -10'),
    { name: 'own_errors', rules: perFamily.flatMap(({ rules }) => rules.ownErrors) },
    { name: 'readiness_checks', rules: perFamily.flatMap(({ rules }) => rules.checks) },
    // Without a bridge, the rules use a set that changes with each backend, which must not burden the carrier.
    inputs.bridge
      ? { ...hostChains.output, rules: ownPackets }
      : { name: 'leaving', base: 'type filter hook output priority -310', rules: ownPackets },
  ]
  return {
    sets: perFamily.flatMap(({ sets }) => sets),
    chains: chains.filter(({ rules }) => rules.length > 0),
    parts: perFamily.flatMap((each) => each.parts ?? []),
    frames: buildBridgeRules(inputs),
    marker: /vmap @services[46]$/m,
    bridge: inputs.bridge,
  }
}

const icmpKeywords = {
  4: { icmp: 'icmp', redirect: 'redirect', noWay: 'net-unreachable, host-unreachable' },
  6: { icmp: 'icmpv6', redirect: 'nd-redirect', noWay: 'no-route, addr-unreachable' },
} as const

type RulesByChain = Record<
  'destination' | 'refusal' | 'source' | 'irregular' | 'arriving' | 'ownErrors' | 'checks',
  string[]
>

function buildFamilyRules(
  inputs: ServiceRuleInputs,
  v: Family,
): NftTableObjects & { rules: RulesByChain } {
  const isSameFamily = ({ address }: { address: Address }) => address.family === v
  const backendSets = inputs.backendSets.filter(isSameFamily)
  const lan = inputs.lan.filter(isSameFamily)
  const type = `ipv${v}_addr`
  const to = `${nftKeywordByFamily[v]} daddr`
  const from = `${nftKeywordByFamily[v]} saddr`
  const backends = inputs.backends.filter(({ family }) => family === v)
  const otherAddresses = new Map(
    inputs.otherAddresses.flatMap(([otherAddress, own]) =>
      otherAddress.family === v ? [[otherAddress.text, own.text]] : [],
    ),
  )
  const serving = new Set(otherAddresses.size > 0 ? addressStringsOfFamily(v, backends) : [])
  const secondaryHairpins = [...otherAddresses].flatMap((pair) =>
    serving.has(pair[1]) ? pair.join(' . ') : [],
  )
  const localRuleShards = buildLocalRuleShards(inputs.localBalancingRules.filter(isSameFamily), v)
  const set = (name: string, key: string, elements: readonly string[]) => ({
    name: `${name}${v}`,
    type: key,
    elements,
  })
  const backendObjects = buildNftObjectsForBackends(backendSets, v)
  const sets = [
    set('ranges', `type ${type}; flags interval`, addressStringsOfFamily(v, inputs.ranges)),
    ...backendObjects.sets,
    hairpinSet(v, secondaryHairpins),
    hostToLocalBackendMap(v, []),
    set(
      'sides',
      `type ${type} : ${type}`,
      [...otherAddresses].map((pair) => pair.join(' : ')),
    ),
    set(
      'lan',
      `type ${type}`,
      lan.map(({ address }) => address.text),
    ),
  ]
  const local = { name: `local${v}`, rules: localRuleShards.flatMap(({ rules }) => rules) }
  const hasHostCalls = localRuleShards.some(({ part }) => part.sets[0]?.elements.length)
  const ifLan = <T>(...all: T[]): T[] => (lan.length > 0 ? all : [])
  const { icmp, redirect, noWay } = icmpKeywords[v]
  // Without a bridge, the containers' interfaces are unknown. The hairpin set pairs each backend with itself.
  const toBackend = inputs.bridge ? `oifname "${inputs.bridge}"` : `${to} . ${to} @hairpin${v}`
  // Drop ICMP unreachable errors for connections that are not established yet. If a backend's host has died, the
  // client then keeps retrying, and reaches another backend once the dead one is removed.
  const dropEarlyErrors = `${icmp} type destination-unreachable ${icmp} code { ${noWay} } ct status & seen-reply == 0 ct original ${to} @ranges${v} drop`
  const refusal = `${to} @ranges${v} goto refuse`
  const rules = {
    destination: [
      ...(local.rules.length > 0 ? [`${to} @ranges${v} jump ${local.name}`] : []),
      ...(hasHostCalls ? [`iif 0 dnat ${nftKeywordByFamily[v]} to ${to} map @host_calls${v}`] : []),
      `${to} vmap @services${v}`,
      ...ifLan(`${to} @lan${v} fib daddr type local goto lan${v}`),
    ],
    refusal: [refusal],
    source: [
      // Masquerade this host's own connections to a service's LAN address. When the host holds the LAN address, the
      // kernel also picks it as the source, so the connection would seem to come from the service.
      ...ifLan(`iif 0 ${from} @lan${v} ct status dnat masquerade`),
      ...[`@ranges${v}`, ...ifLan(`@lan${v}`)].flatMap((destinationSet) => [
        `ct original ${to} ${destinationSet} ${from} . ${to} @hairpin${v} masquerade`,
        // If a container calls a service from its address on a second network, SNAT the source to the container's
        // starling address (`@sides`). Without SNAT, a backend that is also on the second network could reply
        // directly, bypassing this host's NAT.
        `ct status dnat ct original ${to} ${destinationSet} snat ${nftKeywordByFamily[v]} to ${from} map @sides${v}`,
      ]),
    ],
    irregular: [dropEarlyErrors, refusal],
    arriving: ifLan('ct status dnat accept', `${to} @lan${v} meta l4proto != ${icmp} drop`),
    ownErrors: [
      dropEarlyErrors,
      ...(backends.length > 0 ? [`${icmp} type ${redirect} ${toBackend} drop`] : []),
    ],
    checks: [
      // Readiness checks test a container's port with a TCP handshake. Drop the handshake's final ACK, so that the
      // application never sees the connection. The mask leaves out the flags that accurate ECN sets in that packet.
      `${nftKeywordByFamily[v]} dscp ${dscpOfReadinessChecks} ${toBackend} tcp flags & (fin | syn | rst | ack) == ack drop`,
    ],
  }
  return {
    sets,
    chains: [...backendObjects.chains, local, ...ifLan(...lanChains(lan, v))],
    parts: [
      ...(backendObjects.parts ?? []),
      ...buildHairpinShards(backends, v),
      ...localRuleShards.map(({ part }) => part),
    ],
    rules,
  }
}

const hairpinSet = (family: Family, elements: readonly string[]) => ({
  name: `hairpin${family}`,
  type: `type ipv${family}_addr . ipv${family}_addr`,
  elements,
})

const buildHairpinShards = memoizePerHashBucket(
  ({ text }: Address) => text,
  (backends, family: Family): NftTableObjects => ({
    sets: [
      hairpinSet(
        family,
        backends.map(({ text }) => `${text} . ${text}`),
      ),
    ],
    chains: [],
  }),
)

const hostToLocalBackendMap = (family: Family, calls: readonly LocalLoadBalancingRule[]) => ({
  name: `host_calls${family}`,
  type: `type ipv${family}_addr : ipv${family}_addr`,
  elements: calls.map(({ address, targets }) => `${address.text} : ${targets[0]?.text}`),
})

/**
 * Builds the rules that pin certain clients to a service's local backends. The common case (the host itself calling a
 * single backend) becomes a map entry rather than a rule, because a map lookup takes constant time.
 */
const buildLocalRuleShards = memoizePerHashBucket(
  ({ address }: LocalLoadBalancingRule) => address.text,
  (calls, family: Family) => {
    const fitsInMap = ({ caller, except, targets }: LocalLoadBalancingRule) =>
      caller === 'host' && except.length === 0 && targets.length === 1
    return {
      part: { sets: [hostToLocalBackendMap(family, calls.filter(fitsInMap))], chains: [] },
      rules: calls.filter((call) => !fitsInMap(call)).flatMap(localRules),
    }
  },
)

function lanChains(lan: readonly LanAddressRuleInputs[], family: Family): NftTableChain[] {
  const forwards = lan
    .flatMap(({ address, forwards: all }) => all.map((forward) => ({ ...forward, address })))
    .map((forward, at) => ({ ...forward, name: `lan${family}_${at}` }))
  const rules = forwards.flatMap(({ address, ports, name }) =>
    ports.map(
      (port) =>
        `${nftKeywordByFamily[family]} daddr ${address.text} ${portMatch(port)} goto ${name}`,
    ),
  )
  return [
    ...forwards.map(({ name, targets }) => ({ name, rules: loadBalancingDnatRules(targets) })),
    {
      name: `lan${family}`,
      rules: [...rules, `meta l4proto != ${icmpKeywords[family].icmp} goto refuse`],
    },
  ]
}

function localRules({ caller, address, except, targets }: LocalLoadBalancingRule): string[] {
  const header = nftKeywordByFamily[address.family]
  const from = caller === 'host' ? 'iif 0' : `${header} saddr ${caller.text}`
  return [
    ...except.map((port) => `${portMatch(port)} return`),
    ...loadBalancingDnatRules(targets),
  ].map((rule) => `${header} daddr ${address.text} ${from} ${rule}`)
}

const portMatch = (port: PortRange): string => `${port.protocol} dport ${formatPortRange(port)}`

/**
 * Builds bridge rules that make the host route, rather than bridge, traffic between a backend and other local
 * containers. A directly bridged reply would bypass reverse NAT. The rules work with or without br_netfilter.
 */
function buildBridgeRules({
  families,
  backends,
  subnets,
  mac,
}: ServiceRuleInputs): NftTableObjects {
  if (backends.length === 0 || mac === '') return { sets: [], chains: [] }
  const rules = subnets.flatMap(({ family, text }) =>
    [
      ['saddr', 'daddr'],
      ['daddr', 'saddr'],
    ].map(
      ([own, other]) =>
        `meta pkttype other ${nftKeywordByFamily[family]} ${own} @backends${family} ${nftKeywordByFamily[family]} ${other} ${text} goto to_host`,
    ),
  )
  return {
    sets: families.map((family) => ({
      name: `backends${family}`,
      type: `type ipv${family}_addr`,
      elements: addressStringsOfFamily(family, backends),
    })),
    chains: [
      {
        name: 'to_host',
        rules: [
          'icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept',
          `ether daddr set ${mac} meta pkttype set host`,
        ],
      },
      // Priority -190 makes this chain run after the network policy rules have checked the packet's source address.
      { name: 'prerouting', base: 'type filter hook prerouting priority -190', rules },
    ],
  }
}

const addressStringsOfFamily = (v: Family, all: readonly (Address | Prefix)[]): string[] =>
  all.filter(({ family }) => family === v).map(({ text }) => text)
