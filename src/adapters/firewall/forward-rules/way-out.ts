/**
 * Plans how containers get past a blanket refusal to the outside. If it also refuses the runtime's default network, they
 * get only as far as the host's own packets, so that a VPN's kill switch holds for them too.
 */

import type { Family } from '../../../core/ip/address.ts'
import { type Prefix, parsePrefix, prefix } from '../../../core/ip/prefix.ts'
import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import { isInterfaceNameUsableInRules } from '../../../core/kernel/tables/table.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import {
  type BaseChain,
  evaluateIgnoringUnknownRules,
  findPossibleDrops,
  sampleFlowOfStranger,
} from '../evaluate-chains.ts'
import type { PacketMatch } from '../packet-match.ts'
import { containerMatchesOf } from './accepted-packets.ts'

interface WayOutInputs {
  readonly state: ForwardTableState
  readonly families: readonly Family[]
  /** The forward chains of one table, as they would be without starling. */
  readonly bases: readonly BaseChain[]
  /** The output chains of all tables. */
  readonly outputs: Readonly<Record<Family, readonly BaseChain[]>>
}

export interface WayOut {
  /** The rules at the end of the late chain. `host` is a jump to the copy of `copied`. */
  readonly verdicts: readonly (readonly [PacketMatch, 'accept' | 'return' | 'host'])[]
  /** The table's own output chain. The kernel runs a copy of it, so its sets and matches need not be understood. */
  readonly copied?: BaseChain | undefined
}

/** Rules that concern only some of the host's processes, or that belong to Kubernetes. A copy leaves them out. */
export const rulesOfSomeProcesses =
  /-m (owner|cgroup) |\b(sk[ug]id|cgroup|socket|queue|NFQUEUE)\b| (KUBE|cali)-/

const defaultBridges = ['docker0', 'podman0']

export function planWayOut({ state, families, bases, outputs }: WayOutInputs): WayOut {
  const { outbound } = containerMatchesOf(state)
  const links = [...new Set([...state.uplinks, ...state.links])]
    .filter((link) => link !== state.bridge && !state.runtimeBridges.includes(link))
    .filter(isInterfaceNameUsableInRules)
  const refusing = families
    .filter((v) => bases.some((base) => refusesDefaultNetwork(base, v, { ...state, links })))
    .flatMap((family) => outputs[family].map((chain) => ({ family, chain })))
    .filter((each) =>
      ['', ...links].some((link) => findDrops(each.chain, each.family, link).length),
    )
  if (refusing.length === 0) return { verdicts: [[outbound, 'accept']] }
  const copied = refusing.find(({ chain }) => isInSameTable(chain, bases[0]))?.chain
  // No rule can jump into another table. A rule there closes the destination that it names, or else the whole interface.
  const destinationsOn = (link: string) =>
    refusing
      .filter(({ chain }) => chain !== copied)
      .flatMap(({ chain, family }) => findDrops(chain, family, link).map(destinationOf))
  const isOpen = (link: string) => !destinationsOn(link).includes(undefined)
  const refusals = ['', ...links].flatMap((oif): PacketMatch[] => {
    const to = destinationsOn(oif).filter((each) => each !== undefined)
    return isOpen(oif) ? [{ ...outbound, oif, to }] : oif ? [{ ...outbound, oif }] : []
  })
  const exits = (isOpen('') ? [''] : links.filter(isOpen)).map((oif) => ({ ...outbound, oif }))
  return {
    copied,
    verdicts: [
      [{ ...outbound, isReply: true }, 'accept'],
      ...refusals.map((match) => [match, 'return'] as const),
      ...(copied ? exits : []).map((match) => [match, 'host'] as const),
      ...(copied?.policy === 'drop' ? [] : exits).map((match) => [match, 'accept'] as const),
    ],
  }
}

/** False only if no packet of the default network can meet the refusal that other forwarded packets meet. */
function refusesDefaultNetwork(
  base: BaseChain,
  family: Family,
  { links, runtimeBridges }: Pick<ForwardTableState, 'links' | 'runtimeBridges'>,
): boolean {
  const iif = defaultBridges.find((link) => runtimeBridges.includes(link)) ?? ''
  return links.some((oif) => {
    const { by } = evaluateIgnoringUnknownRules(base, { ...sampleFlowOfStranger(family), oif })
    return !iif || findDrops(base, family, oif, iif).includes(by)
  })
}

function findDrops(chain: BaseChain, family: Family, oif: string, iif = ''): string[] {
  const anywhere = prefix(family, 0n, 0)
  const flow = { family, from: anywhere, to: anywhere, iif, oif, isReply: false }
  return (['tcp', 'udp'] as const)
    .flatMap((protocol) => findPossibleDrops(chain, { ...flow, protocol }))
    .filter((rule) => !rulesOfSomeProcesses.test(rule))
}

const isInSameTable = (a: BaseChain, b: BaseChain | undefined): boolean =>
  isDeepEqual({ ...a.origin, chain: '' }, { ...b?.origin, chain: '' })

function destinationOf(rule: string): Prefix | undefined {
  const [, text = '', length] = /(?:(?<!!) -d| daddr) ([\da-f.:]+)(\/\d+)? /.exec(rule) ?? []
  return parsePrefix(text + (length ?? (text.includes(':') ? '/128' : '/32')))
}
