/**
 * Implements the `openForward` setting for native nftables. If another program's table drops forwarded container
 * traffic, this adds a chain to that table to accept the traffic.
 */

import { type Family, parseAddress } from '../../core/ip/address.ts'
import type { RulesToAcceptForwardedTraffic } from '../../core/kernel/resources.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { Packet } from '../../core/paths/explain/lookup.ts'
import type { NftChange } from '../../ports/nftables.ts'
import { iptablesChainOfAgent } from './filter.ts'
import {
  evaluateNftChain,
  type IptablesTableNames,
  type NftBaseChain,
  type NftTable,
  parseBaseChains,
  parseNftTable,
  tablesWithChain,
} from './nft-chains.ts'
import { isStarlingTable } from './own-tables.ts'
import {
  type FirewallCommandRunner,
  ProgramError,
  runProgram,
  runProgramAllowingNonzeroExit,
} from './program.ts'
import type { TableWriteOutcome } from './table.ts'

export const nameOfAcceptChain = (name: string): string => `${name}-opening`

/**
 * We never add accept rules to these iptables tables. A drop in one of them is deliberate, whereas a drop in `filter`
 * may just be the default policy.
 */
const excludedTables = ['ip', 'ip6'].flatMap((family) =>
  ['mangle', 'security'].map((table) => `${family} ${table}`),
)

interface DesiredAcceptRules {
  readonly rules: readonly string[]
  /**
   * The nftables tables that iptables manages, such as `ip filter`. This installer leaves their built-in chains alone.
   */
  readonly known: IptablesTableNames
  readonly packets: readonly Packet[]
}

export class NftAcceptRuleInstaller {
  readonly #name: string
  readonly #acceptChain: string
  readonly #ownTables: readonly NftTableDefinition[]
  readonly #write: FirewallCommandRunner
  /**
   * For each nftables table, the chains that had a jump to starling's chain of accept rules when the table was last
   * checked.
   */
  readonly #jumpingChainsByTable = new Map<string, readonly string[]>()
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
   * Adds our accept chain to every table that needs it. If some table fails, the rest are still processed before the
   * call rejects with a ProgramError. `iptablesTables` lists the tables that iptables manages.
   */
  async reconcile(
    desired: RulesToAcceptForwardedTraffic,
    iptablesTables: IptablesTableNames,
  ): Promise<TableWriteOutcome> {
    const { families } = desired
    const known = new Set([...iptablesTables, ...excludedTables])
    const listed = await listChains()
    const bases = families.flatMap((family) => parseBaseChains(listed, family, known))
    // Skip kube-proxy's table: its drops are all intended, and listing it can take megabytes.
    const forwarding = bases.filter(
      ({ hook, table }) =>
        hook === 'forward' && table !== 'kube-proxy' && !isStarlingTable(table, this.#ownTables),
    )
    this.#watchedTables = qualifiedTableNames(forwarding)
    const wanted = {
      rules: acceptRuleMatches(desired),
      known,
      packets: families.flatMap((each) => makeSamplePackets(desired, each)),
    }
    const outcomes = new Set<TableWriteOutcome>()
    let failure: ProgramError | undefined
    for (const place of qualifiedTableNames([
      ...forwarding,
      ...tablesWithChain(listed, this.#acceptChain),
    ])) {
      try {
        outcomes.add(await this.#reconcileTable(place, wanted))
      } catch (thrown) {
        if (!(thrown instanceof ProgramError)) throw thrown
        // Remember the error and continue with the other tables. A write can fail if, for example, the table has the
        // `owner` flag, which lets only its creator change it.
        const text = `table ${place} stays as it is (docs/guides/firewall.md): ${thrown.message}`
        failure ??= new ProgramError(text)
      }
    }
    if (failure) throw failure
    return (['restored', 'written'] as const).find((each) => outcomes.has(each)) ?? 'as it was'
  }

  async #reconcileTable(
    tableName: string,
    { rules, known, packets }: DesiredAcceptRules,
  ): Promise<TableWriteOutcome> {
    const ours = this.#acceptChain
    const table = parseNftTable(await listTable(tableName), known)
    const closed = findDroppingChains(table, ours, packets)
    const before = this.#jumpingChainsByTable.get(tableName) ?? []
    if (isUpToDate(table, ours, { closed, packets, rules })) {
      this.#jumpingChainsByTable.set(tableName, closed)
      return 'as it was'
    }
    const from = jumpsTo(ours, table).map(({ chain }) => chain)
    const changes = [
      // Add the chain first, so that the removal below succeeds even if the chain did not exist.
      `add chain ${tableName} ${ours}`,
      ...commandsToRemoveChain(ours, tableName, table),
      ...(closed.length > 0 ? commandsToAddChain(ours, tableName, { closed, rules }) : []),
    ]
    await this.#write(['nft', '-f', '-'], changes.join('\n'))
    this.#jumpingChainsByTable.set(tableName, closed)
    const wasJumpRemoved = closed.some((chain) => before.includes(chain) && !from.includes(chain))
    return wasJumpRemoved ? 'restored' : 'written'
  }

  /** True if a change affects a table that may drop forwarded packets. */
  isAffectedBy({ table, objectKind }: NftChange): boolean {
    return objectKind === 'base chain' || this.#watchedTables.has(table)
  }

  /**
   * Removes the chains that we added through nft. Rejects with a ProgramError on failure.
   *
   * Also removes a chain that we added through iptables, if iptables can no longer read its table. `iptablesTables`
   * lists the tables that iptables can read.
   */
  async remove(iptablesTables: IptablesTableNames): Promise<void> {
    this.#jumpingChainsByTable.clear()
    const listed = await listChains()
    const byIptables = iptablesChainOfAgent(this.#name).chain
    const leftovers = [
      ...[...qualifiedTableNames(tablesWithChain(listed, this.#acceptChain))].map(
        (place) => [place, this.#acceptChain] as const,
      ),
      ...[...qualifiedTableNames(tablesWithChain(listed, byIptables))]
        .filter((place) => !iptablesTables.has(place))
        .map((place) => [place, byIptables] as const),
    ]
    for (const [place, ours] of leftovers) {
      const table = parseNftTable(await listTable(place), new Set())
      await this.#write(['nft', '-f', '-'], commandsToRemoveChain(ours, place, table).join('\n'))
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

const acceptRuleMatches = ({ bridge, relay }: RulesToAcceptForwardedTraffic): string[] => [
  `iifname "${bridge}"`,
  `oifname "${bridge}"`,
  ...(relay ? [`iifname "${relay}" oifname "${relay}"`] : []),
]

const commandsToAddChain = (
  ours: string,
  tableName: string,
  { closed, rules }: Record<'closed' | 'rules', readonly string[]>,
): string[] => [
  `add chain ${tableName} ${ours}`,
  ...rules.map((rule) => `add rule ${tableName} ${ours} ${rule} accept`),
  ...closed.map((chain) => `insert rule ${tableName} ${chain} jump ${ours}`),
]

/** Returns the names of the forward chains that would drop the packets if they did not jump to our accept chain. */
const findDroppingChains = (
  { baseChains }: NftTable,
  ours: string,
  packets: readonly Packet[],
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
const dropsAnyPacket = (chain: NftBaseChain, packets: readonly Packet[]): boolean =>
  packets.some((packet) => {
    const { verdict } = evaluateNftChain(chain, packet)
    return verdict === 'drop' || (verdict === 'unknown' && chain.policy === 'drop')
  })

function isUpToDate(
  table: NftTable,
  ours: string,
  {
    closed,
    packets,
    rules,
  }: Omit<DesiredAcceptRules, 'known'> & { readonly closed: readonly string[] },
): boolean {
  const from = jumpsTo(ours, table).map(({ chain }) => chain)
  if (closed.length === 0) return from.length === 0 && !table.chains.has(ours)
  return (
    table.chains.get(ours)?.length === rules.length &&
    from.length === closed.length &&
    closed.every((name) => from.includes(name)) &&
    table.baseChains.every(
      (chain) => !closed.includes(chain.base.name) || !dropsAnyPacket(chain, packets),
    )
  )
}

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

/**
 * Returns sample packets for evaluating firewall rules: one from a container, one to a container and, if `relay` is
 * set, one that this host relays for other hosts.
 */
function makeSamplePackets(
  { bridge, relay }: RulesToAcceptForwardedTraffic,
  family: Family,
): Packet[] {
  const [from, to] = sampleAddresses[family].map((text) => parseAddress(text))
  if (!from || !to) return []
  return [
    { family, from, to, iif: bridge, oif: '', isReply: false },
    { family, from: to, to: from, iif: '', oif: bridge, isReply: false },
    ...(relay ? [{ family, from, to, iif: relay, oif: relay, isReply: false }] : []),
  ]
}

/**
 * The source and destination of the sample packets. These addresses are reserved for documentation, so rules for real
 * addresses do not match them.
 */
const sampleAddresses = {
  4: ['192.0.2.1', '198.51.100.1'],
  6: ['2001:db8::1', '2001:db8:1::1'],
} as const
