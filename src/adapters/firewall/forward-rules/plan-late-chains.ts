/**
 * Plans the late chain, by which containers get past a blanket refusal. If that also refuses the runtime's default network,
 * they get only as far as the host's own packets, so that a VPN's kill switch holds for them too.
 */

import type { Family } from '../../../core/ip/address.ts'
import { contains, type Prefix, prefix } from '../../../core/ip/prefix.ts'
import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import { isInterfaceNameUsableInRules } from '../../../core/kernel/tables/table.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import {
  type BaseChain,
  evaluateIgnoringUnknownRules,
  findPossibleDrops,
  parseRuleAddress,
  sampleFlowOfStranger,
} from '../evaluate-chains.ts'
import type { Formatter, PacketMatch } from '../packet-match.ts'
import { containerMatchesOf } from './accepted-packets.ts'
import { copyChains } from './own-chains.ts'
import type { FirewallSnapshot } from './snapshot.ts'

interface LateChainInputs extends Pick<FirewallSnapshot, 'chains' | 'addresses'> {
  readonly state: ForwardTableState
  readonly families: readonly Family[]
  /** The forward chains of one table, as they would be without starling. */
  readonly bases: readonly BaseChain[]
  readonly names: Readonly<Record<'late' | 'host', string>>
  /** The packets that are accepted besides the containers' own. */
  readonly accepted: readonly PacketMatch[]
  readonly format: Formatter
  /** Returns the rules of one of the table's chains, or undefined if it has no such chain. */
  rulesOf(chain: string): readonly string[] | undefined
}

const defaultBridges = ['docker0', 'podman0']

/** The kernel runs a copy of the table's own output chain, so its sets and matches need not be understood. */
export function planLateChains(inputs: LateChainInputs): Map<string, readonly string[]> {
  const { state, families, bases, chains, names, accepted, format, rulesOf } = inputs
  const { outbound } = containerMatchesOf(state)
  const links = [...new Set([...state.uplinks, ...state.links])]
    .filter((link) => link !== state.bridge && !state.runtimeBridges.includes(link))
    .filter(isInterfaceNameUsableInRules)
  const refusing = families
    .filter((v) => bases.some((base) => refusesDefaultNetwork(base, v, { ...state, links })))
    .flatMap((family) => chains[family].map((chain) => ({ family, chain })))
    .filter(({ chain }) => chain.hook === 'output')
    .filter((each) =>
      ['', ...links].some((link) => findDrops(each.chain, each.family, link).length),
    )
  if (refusing.length === 0) return new Map([[names.late, format([...accepted, outbound])]])
  const copied = refusing.find(({ chain }) => isInSameTable(chain, bases[0]))?.chain
  // No rule can jump into another table. A rule there closes the destination or ports that it names, or else the interface.
  const others = refusing.filter(({ chain }) => chain !== copied)
  const refusedOn = (link: string) =>
    others.flatMap(({ chain, family }) =>
      findDrops(chain, family, link).flatMap((rule) => matchesNamedIn(rule, family)),
    )
  const isOpen = (link: string) => !refusedOn(link).includes(undefined)
  const everywhere = isOpen('') ? refusedOn('') : []
  const refusals = ['', ...links].flatMap((oif): PacketMatch[] => {
    if (!isOpen(oif)) return oif ? [{ ...outbound, oif }] : []
    return refusedOn(oif)
      .filter((match) => !oif || !everywhere.some((each) => isDeepEqual(each, match)))
      .map((match) => ({ ...outbound, oif, ...match }))
  })
  const exits = (isOpen('') ? [''] : links.filter(isOpen)).map((oif) => ({ ...outbound, oif }))
  const late = [
    ...format([...accepted, { ...outbound, isReply: true }]),
    ...new Set(format(refusals, 'return')),
    ...format(copied ? exits : [], names.host),
    ...format(copied?.policy === 'drop' ? [] : exits),
  ]
  const forAll = (chain: string) => rulesOf(chain)?.flatMap((rule) => adapt(rule, inputs.addresses))
  const copies = copied && copyChains(names.host, forAll(copied.origin.chain) ?? ['drop'], forAll)
  return new Map([[names.late, late], ...(copies ?? [])])
}

/** False only if no packet of the default network can meet the refusal that other forwarded packets meet. */
function refusesDefaultNetwork(
  base: BaseChain,
  family: Family,
  { links, runtimeBridges }: Pick<ForwardTableState, 'links' | 'runtimeBridges'>,
): boolean {
  const iif = defaultBridges.find((link) => runtimeBridges.includes(link)) ?? ''
  return links.some((oif) => {
    const other = evaluateIgnoringUnknownRules(base, { ...sampleFlowOfStranger(family), oif })
    // If an exception admits the sample, any drop that names no address or port may be that refusal.
    const isRefusal = (rule: string) =>
      other.type === 'drop' ? rule === other.by : !/ (-[sd]|[sd]addr) |[sd]port|-set /.test(rule)
    return !iif || findDrops(base, family, oif, iif).some(isRefusal)
  })
}

function findDrops(chain: BaseChain, family: Family, oif: string, iif = ''): string[] {
  const anywhere = prefix(family, 0n, 0)
  const flow = { family, from: anywhere, to: anywhere, iif, oif, isReply: false }
  return (['tcp', 'udp'] as const)
    .flatMap((protocol) => findPossibleDrops(chain, { ...flow, protocol }))
    .filter((rule) => adapt(rule).length > 0)
}

/**
 * Turns an output rule into one for containers. They count as an ordinary process, and get one of the host's `addresses`
 * by masquerading. A rule for some processes, or of Kubernetes, is left out.
 */
function adapt(rule: string, addresses: readonly Prefix[] = []): string[] {
  const exemption = /-m (owner|cgroup)( ! --\S+ \S+)+ |(meta )?(sk[ug]id|cgroup) != (\{.*?\}|\S+) /g
  const general = rule.replace(exemption, '')
  const words = general.replace(/(--comment )?".*?"|--comment \S+/g, '')
  if (/-m (owner|cgroup) |\b(sk[ug]id|cgroup|socket|queue|NFQUEUE)\b| (KUBE|cali)-/.test(words))
    return []
  const [match = '', ip, text] = /(?:(?<!! )-s|(ip6?) saddr) ([\da-f.:/]+) /.exec(general) ?? []
  const source = /\b(drop|reject)\b/i.test(words) && parseRuleAddress(text)
  if (!source || !addresses.some((each) => contains(source, each))) return [general]
  return [general.replace(match, ip ? `${ip} saddr ${prefix(source.family, 0n, 0).text} ` : '')]
}

const isInSameTable = (a: BaseChain, b: BaseChain | undefined): boolean =>
  isDeepEqual({ ...a.origin, chain: '' }, { ...b?.origin, chain: '' })

/** Returns matches that cover all packets of a rule, or undefined if the rule names neither an address nor ports. */
function matchesNamedIn(text: string, family: Family): PacketMatch[] | undefined {
  const rule = text.replace(/".*"/, '')
  const address = parseRuleAddress(/(?:(?<!!) -d| daddr) ([\da-f.:/]+) /.exec(rule)?.[1])
  const to = [address ?? prefix(family, 0n, 0)]
  const ports = /(?<!! --)dports? (\{[\d, ]+\}|[\d,]+) /.exec(rule)?.[1]?.match(/\d+/g)
  const protocols = rule.match(/\b(tcp|udp)\b/g)
  if (!ports || !protocols) return address && [{ to }]
  return protocols.flatMap((protocol) =>
    ports.map((number) => ({ to, port: { protocol, number } })),
  )
}
