/**
 * Implements the `openForward` setting for native nftables. If another program's table drops forwarded container
 * traffic, this adds a chain to that table to accept the traffic.
 */

import { address, type Family } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { RulesToAcceptForwardedTraffic } from '../../../core/kernel/resources.ts'
import { type NftTableDefinition, nftKeywordByFamily } from '../../../core/kernel/tables/table.ts'
import type { NftChange } from '../../../ports/nftables.ts'
import { dockerNftTableName } from '../docker/bridges.ts'
import { protectingNftChains } from '../docker/protection.ts'
import { type FirewallFlow, sampleFlowOfStranger } from '../evaluate-chains.ts'
import { firewalldTableName } from '../frontends/firewalld.ts'
import type { TableWriteOutcome } from '../managed-nft-table.ts'
import {
  evaluateNftChain,
  type IptablesTableNames,
  type NftBaseChain,
  type NftTable,
  parseBaseChains,
  parseNftTable,
  tablesWithChain,
} from '../nft-chains.ts'
import { isStarlingTable } from '../own-tables.ts'
import {
  type FirewallCommandRunner,
  ProgramError,
  runProgram,
  runProgramAllowingNonzeroExit,
} from '../program.ts'
import { iptablesChainOfAgent, strangersChainOf } from './iptables-scripts.ts'

export const nameOfAcceptChain = (name: string): string => `${name}-opening`

/**
 * We never add accept rules to these iptables tables. A drop in one of them is deliberate, whereas a drop in `filter`
 * may just be the default policy.
 */
const excludedTables = ['ip', 'ip6'].flatMap((family) =>
  ['mangle', 'security'].map((table) => `${family} ${table}`),
)

/** The rules to add to another program's table so that it accepts container traffic. */
interface TableOpening {
  /** The chains that must jump to our chain. */
  readonly closed: readonly string[]
  readonly rules: readonly string[]
  /** False if a rule before one of our jumps drops the packets. */
  readonly isEffective: boolean
}

type FailureHandler = (thrown: unknown) => undefined

export class NftAcceptRuleInstaller {
  readonly #name: string
  readonly #acceptChain: string
  readonly #ownTables: readonly NftTableDefinition[]
  readonly #write: FirewallCommandRunner
  /** The opening of each nftables table, as it was when the table was last checked. */
  readonly #openingsByTable = new Map<string, TableOpening>()
  #watchedTables: ReadonlySet<string> = new Set()

  constructor(
    name: string,
    ownTables: readonly NftTableDefinition[],
    write: FirewallCommandRunner = runProgram,
  ) {
    this.#ownTables = ownTables
    this.#name = name
    this.#acceptChain = nameOfAcceptChain(name)
    this.#write = write
  }

  /**
   * Reads the tables that filter forwarded packets or contain our chain, by their family and name. Built-in chains of
   * the tables in `iptablesTables` are left out.
   */
  async readTables(
    families: readonly Family[],
    iptablesTables: IptablesTableNames,
    onFailure: FailureHandler,
  ): Promise<ReadonlyMap<string, NftTable>> {
    const known = new Set([...iptablesTables, ...excludedTables])
    const listed = await listChains()
    const bases = families.flatMap((family) => parseBaseChains(listed, family, known))
    // Skip kube-proxy's table: its drops are all intended, and listing it can take megabytes.
    const forwarding = bases.filter(
      ({ hook, table }) =>
        hook === 'forward' && table !== 'kube-proxy' && !isStarlingTable(table, this.#ownTables),
    )
    this.#watchedTables = qualifiedTableNames(forwarding)
    const opened = tablesWithChain(listed, this.#acceptChain)
    const tables = new Map<string, NftTable>()
    for (const name of qualifiedTableNames([...forwarding, ...opened]))
      await listTable(name)
        .then((listing) => tables.set(name, parseNftTable(listing, known)))
        .catch((thrown) => onFailure(namingTable(name, thrown)))
    return tables
  }

  /** Adds our accept chain to every table that needs it, and removes the chain from the others. */
  async reconcile(
    desired: RulesToAcceptForwardedTraffic,
    tables: ReadonlyMap<string, NftTable>,
    onFailure: FailureHandler,
  ): Promise<TableWriteOutcome> {
    const outcomes = new Set<TableWriteOutcome | undefined>()
    for (const [name, table] of tables) {
      // firewalld may lock its table. It is then opened by its own commands, which `starling status` prints.
      if (table.isLocked && name === `inet ${firewalldTableName}`) continue
      const opening = planOpening(name, table, this.#acceptChain, desired)
      outcomes.add(
        await this.#reconcileTable(name, table, opening).catch((thrown) =>
          onFailure(namingTable(name, thrown)),
        ),
      )
    }
    return (['restored', 'written'] as const).find((each) => outcomes.has(each)) ?? 'as it was'
  }

  async #reconcileTable(
    tableName: string,
    table: NftTable,
    opening: TableOpening,
  ): Promise<TableWriteOutcome> {
    const ours = this.#acceptChain
    const { closed, rules, isEffective } = opening
    const before = this.#openingsByTable.get(tableName)
    const from = jumpsTo(ours, table).map(({ chain }) => chain)
    // nft does not list rules as they were written, so they are compared with those of our last write.
    const isUpToDate =
      closed.length === 0
        ? !table.chains.has(ours)
        : isEffective &&
          rules.join() === before?.rules.join() &&
          table.chains.get(ours)?.length === rules.length &&
          from.toSorted().join() === closed.toSorted().join()
    if (!isUpToDate) {
      const changes = [
        // Add the chain first, so that the removal below succeeds even if the chain did not exist.
        `add chain ${tableName} ${ours}`,
        ...commandsToRemoveChain(ours, tableName, table),
        ...(closed.length > 0 ? commandsToAddChain(ours, tableName, opening) : []),
      ]
      await this.#write(['nft', '-f', '-'], changes.join('\n'))
    }
    this.#openingsByTable.set(tableName, opening)
    if (isUpToDate) return 'as it was'
    const wasJumpRemoved = closed.some(
      (chain) => before?.closed.includes(chain) && !from.includes(chain),
    )
    return wasJumpRemoved ? 'restored' : 'written'
  }

  /** True if a change affects a table that may drop forwarded packets. */
  isAffectedBy({ table, objectKind }: NftChange): boolean {
    return objectKind === 'base chain' || this.#watchedTables.has(table)
  }

  /** Removes the chains that we added through nft. Rejects with a ProgramError on failure. */
  async remove(): Promise<void> {
    this.#openingsByTable.clear()
    await this.#removeChains([this.#acceptChain], new Set())
  }

  /**
   * Removes the chains that we added through iptables from the tables that iptables can no longer read, as after nft
   * has restored a saved rule set. `readable` lists the other tables. Rejects with a ProgramError on failure.
   */
  removeUnreadableIptablesChains(readable: IptablesTableNames): Promise<void> {
    const ours = iptablesChainOfAgent(this.#name)
    return this.#removeChains([ours.chain, strangersChainOf(ours)], readable)
  }

  async #removeChains(chains: readonly string[], skippedTables: IptablesTableNames): Promise<void> {
    const listed = await listChains()
    for (const ours of chains) {
      for (const place of qualifiedTableNames(tablesWithChain(listed, ours))) {
        if (skippedTables.has(place)) continue
        const table = parseNftTable(await listTable(place), new Set())
        await this.#write(['nft', '-f', '-'], commandsToRemoveChain(ours, place, table).join('\n'))
      }
    }
  }
}

const commandsToRemoveChain = (ours: string, tableName: string, table: NftTable): string[] => [
  ...jumpsTo(ours, table).map(
    ({ chain, handle }) => `delete rule ${tableName} ${chain} handle ${handle}`,
  ),
  `flush chain ${tableName} ${ours}`,
  `delete chain ${tableName} ${ours}`,
]

/** Says in which table an error occurred. A write fails, for example, if only the table's creator may change it. */
const namingTable = (name: string, thrown: unknown): unknown =>
  thrown instanceof ProgramError
    ? new ProgramError(
        `table ${name} stays as it is (docs/reference/firewall.md): ${thrown.message}`,
      )
    : thrown

function planOpening(
  tableName: string,
  table: NftTable,
  ours: string,
  desired: RulesToAcceptForwardedTraffic,
): TableOpening {
  const [nftFamily, name] = tableName.split(' ')
  const families = desired.families.filter((v) =>
    ['inet', nftKeywordByFamily[v]].includes(nftFamily ?? ''),
  )
  const subnets = desired.subnets.filter(({ family }) => families.includes(family))
  if (name === dockerNftTableName)
    return {
      closed: protectingNftChains(table.chains, desired.bridge),
      rules: addressMatches('daddr', subnets, families),
      isEffective: true,
    }
  const strangers = families.flatMap((v) => inEachDirection(sampleFlowOfStranger(v), desired))
  const closed = findDroppingChains(table, ours, strangers)
  const containers = subnets.flatMap(({ family, first }) => {
    const from = address(family, first + 1n)
    return inEachDirection({ family, from, to: from, isReply: false }, desired)
  })
  return {
    closed,
    rules: acceptRuleMatches(desired, families),
    isEffective: table.baseChains.every(
      (chain) => !closed.includes(chain.base.name) || !dropsAnyPacket(chain, containers),
    ),
  }
}

/** The chain drops other forwarded packets, so it is opened only for the cluster, replies and published ports. */
function acceptRuleMatches(
  { bridge, relay, pools, cluster }: RulesToAcceptForwardedTraffic,
  families: readonly Family[],
): string[] {
  const containers = (end: 'saddr' | 'daddr', family: Family) =>
    pools ? addressMatches(end, pools, [family]) : ['']
  const ofFamily = (family: Family) => [
    ...containers('saddr', family).map((from) => `iifname "${bridge}" ${from}`),
    ...containers('daddr', family).flatMap((to) =>
      [
        'ct state established,related',
        'ct status dnat',
        ...addressMatches('saddr', cluster, [family]),
      ].map((match) => `oifname "${bridge}" ${to} ${match}`),
    ),
  ]
  const relayed = relay ? [`iifname "${relay}" oifname "${relay}"`] : []
  return [...new Set(families.flatMap(ofFamily)), ...relayed]
}

/** Returns one match for each of `families` that occurs in `prefixes`. */
const addressMatches = (
  end: 'saddr' | 'daddr',
  prefixes: readonly Prefix[],
  families: readonly Family[],
): string[] =>
  families.flatMap((v) => {
    const texts = prefixes.filter(({ family }) => family === v).map(({ text }) => text)
    return texts.length > 0 ? `${nftKeywordByFamily[v]} ${end} { ${texts.join(', ')} }` : []
  })

const commandsToAddChain = (
  ours: string,
  tableName: string,
  { closed, rules }: TableOpening,
): string[] => [
  `add chain ${tableName} ${ours}`,
  ...rules.map((rule) => `add rule ${tableName} ${ours} ${rule} accept`),
  ...closed.map((chain) => `insert rule ${tableName} ${chain} jump ${ours}`),
]

/** Returns the names of the forward chains that would drop the packets if they did not jump to our accept chain. */
const findDroppingChains = (
  { baseChains }: NftTable,
  ours: string,
  packets: readonly FirewallFlow[],
): string[] =>
  baseChains
    .filter(({ hook }) => hook === 'forward')
    .filter((chain) => {
      const rules = chain.rules.filter(({ action }) => !isJumpTo(ours, action))
      return dropsAnyPacket({ ...chain, rules }, packets)
    })
    .map(({ base }) => base.name)

/**
 * Whether a chain drops any of the packets. If the verdict depends on a rule that we cannot evaluate, assume that the
 * chain's default policy applies.
 */
const dropsAnyPacket = (chain: NftBaseChain, packets: readonly FirewallFlow[]): boolean =>
  packets.some((packet) => {
    const { verdict } = evaluateNftChain(chain, packet)
    return verdict === 'drop' || (verdict === 'unknown' && chain.policy === 'drop')
  })

const jumpsTo = (ours: string, { chains }: NftTable) =>
  [...chains].flatMap(([chain, rules]) =>
    rules.filter(({ action }) => isJumpTo(ours, action)).map(({ handle }) => ({ chain, handle })),
  )

const isJumpTo = (ours: string, action: { readonly type: string; readonly chain?: string }) =>
  action.chain === ours

/** Returns each nftables table's family and name, such as `inet filter`, without duplicates. */
const qualifiedTableNames = (
  tables: readonly { readonly family: string; readonly table: string }[],
) => new Set(tables.map(({ family, table }) => `${family} ${table}`))

/**
 * Lists all chains as JSON, or returns an empty listing if nft fails. There is no need to report the failure, because
 * our iptables calls will hit and report the same error.
 */
async function listChains(): Promise<string> {
  const { exitCode, stdout } = await runProgramAllowingNonzeroExit([
    'nft',
    '--json',
    'list',
    'chains',
  ])
  return exitCode === 0 ? stdout : '{}'
}

const listTable = (tableName: string): Promise<string> =>
  runProgram(['nft', '--json', 'list', 'table', ...tableName.split(' ')])

/** Returns the flow as it leaves a container, as it goes to a container and, if `relay` is set, as it is relayed. */
const inEachDirection = (
  flow: FirewallFlow,
  { bridge, relay }: RulesToAcceptForwardedTraffic,
): FirewallFlow[] => [
  { ...flow, iif: bridge, oif: '' },
  { ...flow, iif: '', oif: bridge },
  ...(relay ? [{ ...flow, iif: relay, oif: relay }] : []),
]
