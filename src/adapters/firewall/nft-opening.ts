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
import { type FirewallCommandRunner, ProgramError, runProgram, tryRunProgram } from './program.ts'
import type { TableWriteOutcome } from './table.ts'

export const nameOfAcceptChain = (name: string): string => `${name}-opening`

/**
 * We never add accept rules to these iptables tables. A drop in one of them is deliberate, whereas a drop in `filter`
 * may just be the default policy.
 */
const untouched = ['ip', 'ip6'].flatMap((family) =>
  ['mangle', 'security'].map((table) => `${family} ${table}`),
)

interface Wanted {
  readonly rules: readonly string[]
  /**
   * The nftables tables that iptables manages, such as `ip filter`. This installer leaves their built-in chains alone.
   */
  readonly known: IptablesTableNames
  readonly packets: readonly Packet[]
}

export class NftAcceptRuleInstaller {
  readonly #name: string
  readonly #ours: string
  readonly #ownTables: readonly NftTableDefinition[]
  readonly #write: FirewallCommandRunner
  /**
   * For each nftables table, the chains that had a jump to starling's chain of accept rules when the table was last
   * checked.
   */
  readonly #opened = new Map<string, readonly string[]>()
  #watched: ReadonlySet<string> = new Set()

  constructor(
    name: string,
    ownTables: readonly NftTableDefinition[],
    write: FirewallCommandRunner = runProgram,
  ) {
    this.#ownTables = ownTables
    this.#name = name
    this.#ours = nameOfAcceptChain(name)
    this.#write = write
  }

  /**
   * Adds our accept chain to every table that needs it. If some table fails, the rest are still processed before the
   * call rejects with a ProgramError. `shown` lists the tables that iptables manages.
   */
  async keep(
    opening: RulesToAcceptForwardedTraffic,
    shown: IptablesTableNames,
  ): Promise<TableWriteOutcome> {
    const { families } = opening
    const known = new Set([...shown, ...untouched])
    const listed = await chainsListed()
    const bases = families.flatMap((family) => parseBaseChains(listed, family, known))
    // Skip kube-proxy's table: its drops are all intended, and listing it can take megabytes.
    const forwarding = bases.filter(
      ({ hook, table }) =>
        hook === 'forward' && table !== 'kube-proxy' && !isStarlingTable(table, this.#ownTables),
    )
    this.#watched = placesOf(forwarding)
    const wanted = {
      rules: rulesOf(opening),
      known,
      packets: families.flatMap((each) => packetsOf(opening, each)),
    }
    const kept = new Set<TableWriteOutcome>()
    let failure: ProgramError | undefined
    for (const place of placesOf([...forwarding, ...tablesWithChain(listed, this.#ours)])) {
      try {
        kept.add(await this.#keepTable(place, wanted))
      } catch (thrown) {
        if (!(thrown instanceof ProgramError)) throw thrown
        // Remember the error and continue with the other tables. A write can fail if, for example, the table has the
        // `owner` flag, which lets only its creator change it.
        const text = `table ${place} stays as it is (docs/guides/firewall.md): ${thrown.message}`
        failure ??= new ProgramError(text)
      }
    }
    if (failure) throw failure
    return (['restored', 'written'] as const).find((each) => kept.has(each)) ?? 'as it was'
  }

  async #keepTable(place: string, { rules, known, packets }: Wanted): Promise<TableWriteOutcome> {
    const ours = this.#ours
    const table = parseNftTable(await tableListed(place), known)
    const closed = closedIn(table, ours, packets)
    const before = this.#opened.get(place) ?? []
    if (isRight(table, ours, { closed, packets, rules })) {
      this.#opened.set(place, closed)
      return 'as it was'
    }
    const from = jumpsTo(ours, table).map(({ chain }) => chain)
    const changes = [
      // Add the chain first, so that the removal below succeeds even if the chain did not exist.
      `add chain ${place} ${ours}`,
      ...removalOf(ours, place, table),
      ...(closed.length > 0 ? openingOf(ours, place, { closed, rules }) : []),
    ]
    await this.#write(['nft', '-f', '-'], changes.join('\n'))
    this.#opened.set(place, closed)
    const wasTaken = closed.some((chain) => before.includes(chain) && !from.includes(chain))
    return wasTaken ? 'restored' : 'written'
  }

  /** True if a change affects a table that may drop forwarded packets. */
  concerns({ table, of }: NftChange): boolean {
    return of === 'base chain' || this.#watched.has(table)
  }

  /**
   * Removes the chains that we added through nft. Rejects with a ProgramError on failure.
   *
   * Also removes a chain that we added through iptables, if iptables can no longer read its table. `shown` lists the
   * tables that iptables can read.
   */
  async remove(shown: IptablesTableNames): Promise<void> {
    this.#opened.clear()
    const listed = await chainsListed()
    const byIptables = iptablesChainOfAgent(this.#name).chain
    const remains = [
      ...[...placesOf(tablesWithChain(listed, this.#ours))].map(
        (place) => [place, this.#ours] as const,
      ),
      ...[...placesOf(tablesWithChain(listed, byIptables))]
        .filter((place) => !shown.has(place))
        .map((place) => [place, byIptables] as const),
    ]
    for (const [place, ours] of remains) {
      const table = parseNftTable(await tableListed(place), new Set())
      await this.#write(['nft', '-f', '-'], removalOf(ours, place, table).join('\n'))
    }
  }
}

const removalOf = (ours: string, place: string, table: NftTable): string[] => [
  ...jumpsTo(ours, table).map(
    ({ chain, handle }) => `delete rule ${place} ${chain} handle ${handle}`,
  ),
  `flush chain ${place} ${ours}`,
  `delete chain ${place} ${ours}`,
]

const rulesOf = ({ bridge, relay }: RulesToAcceptForwardedTraffic): string[] => [
  `iifname "${bridge}"`,
  `oifname "${bridge}"`,
  ...(relay ? [`iifname "${relay}" oifname "${relay}"`] : []),
]

const openingOf = (
  ours: string,
  place: string,
  { closed, rules }: Record<'closed' | 'rules', readonly string[]>,
): string[] => [
  `add chain ${place} ${ours}`,
  ...rules.map((rule) => `add rule ${place} ${ours} ${rule} accept`),
  ...closed.map((chain) => `insert rule ${place} ${chain} jump ${ours}`),
]

/** Returns the names of the forward chains that would drop the packets if they did not jump to our accept chain. */
const closedIn = ({ bases }: NftTable, ours: string, packets: readonly Packet[]): string[] =>
  bases
    .filter(({ hook }) => hook === 'forward')
    .filter((chain) => {
      const rules = chain.rules.filter(({ action }) => !leadsTo(ours, action))
      return isClosed({ ...chain, rules }, packets)
    })
    .map(({ base }) => base.name)

/**
 * Whether a chain drops any of the packets. If the verdict depends on a rule that we cannot evaluate, assume that the
 * chain's default policy applies.
 */
const isClosed = (chain: NftBaseChain, packets: readonly Packet[]): boolean =>
  packets.some((packet) => {
    const { verdict } = evaluateNftChain(chain, packet)
    return verdict === 'drop' || (verdict === 'unknown' && chain.policy === 'drop')
  })

function isRight(
  table: NftTable,
  ours: string,
  { closed, packets, rules }: Omit<Wanted, 'known'> & { readonly closed: readonly string[] },
): boolean {
  const from = jumpsTo(ours, table).map(({ chain }) => chain)
  if (closed.length === 0) return from.length === 0 && !table.chains.has(ours)
  return (
    table.chains.get(ours)?.length === rules.length &&
    from.length === closed.length &&
    closed.every((name) => from.includes(name)) &&
    table.bases.every((chain) => !closed.includes(chain.base.name) || !isClosed(chain, packets))
  )
}

const jumpsTo = (ours: string, { chains }: NftTable) =>
  [...chains].flatMap(([chain, rules]) =>
    rules.filter(({ action }) => leadsTo(ours, action)).map(({ handle }) => ({ chain, handle })),
  )

const leadsTo = (ours: string, action: { readonly type: string; readonly chain?: string }) =>
  action.chain === ours

/** Returns each nftables table's family and name, such as `inet filter`, without duplicates. */
const placesOf = (tables: readonly { readonly family: string; readonly table: string }[]) =>
  new Set(tables.map(({ family, table }) => `${family} ${table}`))

/**
 * Lists all chains as JSON, or returns an empty listing if nft fails. The failure is not reported here, because our
 * iptables calls would hit the same error, and it is reported there.
 */
async function chainsListed(): Promise<string> {
  const { exitCode, stdout } = await tryRunProgram(['nft', '--json', 'list', 'chains'])
  return exitCode === 0 ? stdout : '{}'
}

const tableListed = (place: string): Promise<string> =>
  runProgram(['nft', '--json', 'list', 'table', ...place.split(' ')])

/**
 * Returns sample packets for evaluating firewall rules: one from a container, one to a container and, if `relay` is
 * set, one that this host relays for other hosts.
 */
function packetsOf({ bridge, relay }: RulesToAcceptForwardedTraffic, family: Family): Packet[] {
  const [from, to] = examples[family].map((text) => parseAddress(text))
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
const examples = { 4: ['192.0.2.1', '198.51.100.1'], 6: ['2001:db8::1', '2001:db8:1::1'] } as const
