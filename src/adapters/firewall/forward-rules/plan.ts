/** Plans all that starling wants in other programs' tables, and the scripts that bring it about. */

import type { Family } from '../../../core/ip/address.ts'
import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import {
  type PolicyPlan,
  passChainName,
  planPolicy,
  planPolicyRemoval,
} from '../forward-policy/plan-policy.ts'
import type { IptablesSnapshot } from '../iptables-variants.ts'
import type { CommandLine } from '../nft.ts'
import { iptablesScriptFor } from './iptables-script.ts'
import { hasShapeOf, nftScriptFor } from './nft-script.ts'
import {
  findJumps,
  isIptablesChainOf,
  isManagedThroughNft,
  noChains,
  type OwnChains,
  targetChainOf,
  targetOf,
} from './own-chains.ts'
import { planFilterTable, planRawTable } from './plan-iptables.ts'
import { planNftTable } from './plan-nftables.ts'
import type { FirewallSnapshot } from './snapshot.ts'

export interface PlanInputs {
  readonly name: string
  readonly snapshot: FirewallSnapshot
  /** Undefined removes our chains. */
  readonly state: ForwardTableState | undefined
  /** The chains and jumps that the last run left in each table. */
  readonly written: ReadonlyMap<string, OwnChains>
  /** True if `state` is a guess. The plan then only sets the policy, and adds the pass chain if that is missing. */
  readonly isGuess?: boolean | undefined
}

/** The change to one table of another program. */
export interface TableChange {
  readonly key: string
  readonly wanted: OwnChains
  readonly existingJumps: number
  readonly command: CommandLine
  /** Empty if the table is up to date. */
  readonly script: string
  readonly needsSecondRound?: boolean
  readonly policy?: (PolicyPlan & { readonly family: Family }) | undefined
}

export const planChanges = (inputs: PlanInputs): TableChange[] => [
  ...inputs.snapshot.iptables.flatMap((variant) =>
    (['filter', 'raw'] as const).map((table) => planIptablesChange(inputs, variant, table)),
  ),
  ...(inputs.isGuess ? [] : planNftChanges(inputs)),
]

function planIptablesChange(
  inputs: PlanInputs,
  variant: IptablesSnapshot,
  table: 'filter' | 'raw',
): TableChange {
  const { name, snapshot, state, isGuess } = inputs
  const { policy: facts, routerFamilies } = snapshot
  const planner = table === 'filter' ? planFilterTable : planRawTable
  const wanted = state ? planner({ state, name, variant, snapshot }) : noChains
  const isOurs = (chain: string) => isIptablesChainOf(name, chain)
  const lines = isGuess ? [] : iptablesScriptFor(variant[table], isOurs, wanted)
  let policy: TableChange['policy']
  if (table === 'filter' && facts?.variants.includes(variant)) {
    const ofPolicy = { name, variant, facts, routerFamilies }
    const plan = state ? planPolicy(ofPolicy, state) : planPolicyRemoval(ofPolicy)
    const passChain = passChainName(name)
    if (plan.pass && !(isGuess && variant.filter.chains.has(passChain)))
      lines.push(...iptablesScriptFor(variant.filter, (chain) => chain === passChain, plan.pass))
    if (plan.policy) lines.push(`-P FORWARD ${plan.policy}`)
    policy = { ...plan, family: variant.family }
  }
  return {
    key: `${variant.program} ${table}`,
    wanted,
    existingJumps: findJumps(variant[table].rules, targetOf, isOurs).length,
    command: [`${variant.program}-restore`, '--noflush', '-w', '5'],
    script: lines.length > 0 ? [`*${table}`, ...lines, 'COMMIT', ''].join('\n') : '',
    policy,
  }
}

const planNftChanges = ({ name, snapshot, state, written }: PlanInputs): TableChange[] =>
  [...snapshot.nftTables].map(([tableName, table]) => {
    const isManaged = snapshot.managedByIptables.has(tableName)
    const isOurs = (chain: string) => isManagedThroughNft(name, chain, { isManaged })
    const opened = { tableName, table, isOurs }
    // After nft has restored a saved ruleset, our own rules may be all that keeps iptables from reading the table.
    const needsSecondRound =
      table.chains.keys().some((chain) => isOurs(chain) && isIptablesChainOf(name, chain)) &&
      [...table.chains].every(
        ([chain, rules]) => isOurs(chain) || !rules.some((rule) => rule.readsConntrack),
      )
    const wanted =
      state && !needsSecondRound
        ? planNftTable({ state, name, tableName, table, snapshot })
        : noChains
    const isUpToDate =
      hasShapeOf(opened, wanted) &&
      (wanted.jumps.length === 0 || textOf(wanted) === textOf(written.get(tableName)))
    return {
      key: tableName,
      needsSecondRound,
      wanted,
      existingJumps: findJumps(table.chains, targetChainOf, isOurs).length,
      command: ['nft', '-f', '-'],
      script: isUpToDate ? '' : nftScriptFor(opened, wanted).join('\n'),
    }
  })

const textOf = ({ chains, jumps }: OwnChains = noChains): string =>
  [...chains.values(), jumps.map(({ rule }) => rule)].join()
