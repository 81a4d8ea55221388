/** Reads all that the plan for the forward rules depends on. */

import { networkInterfaces } from 'node:os'
import type { Family } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { DesiredForwardRules } from '../../../core/kernel/resources.ts'
import { families, type NftTableDefinition } from '../../../core/kernel/tables/table.ts'
import { readFileOrEmpty } from '../config-files.ts'
import { hasDockerChains } from '../docker/bridges.ts'
import { type BaseChain, parseRuleAddress } from '../evaluate-chains.ts'
import {
  type ForwardingChangeByAgent,
  isForwardingOff,
  readSavedForwardingChange,
} from '../forward-policy/forwarding-change.ts'
import { listBridges } from '../forward-policy/guest-bridges.ts'
import { isConfiguredAsRouter } from '../forward-policy/host-settings.ts'
import {
  type PolicyFacts,
  type PolicyScope,
  readPolicyFacts,
} from '../forward-policy/policy-facts.ts'
import { parseIptablesChains } from '../iptables-chains.ts'
import {
  dumpIptablesVariants,
  type IptablesSnapshot,
  type IptablesVariantDump,
  isLegacyIptablesDefault,
  isUnreadableForIptables,
  parseIptablesTable,
  tablesManagedByIptables,
} from '../iptables-variants.ts'
import {
  type ListedChain,
  type NftTable,
  parseChainList,
  parseNftTable,
  seesFamily,
  tableOf,
} from '../nft-chains.ts'
import { listNftRuleTexts, runListing } from '../nft-listing.ts'
import { isStarlingTable } from '../own-tables.ts'
import { ignoreMissingProgram, ProgramError, runProgramAllowingNonzeroExit } from '../program.ts'
import { mayOthersUseConnectionMarks } from './other-mark-users.ts'
import { isManagedThroughNft } from './own-chains.ts'

export interface FirewallSnapshot {
  readonly iptables: readonly IptablesSnapshot[]
  /** The nftables tables that may mark or filter forwarded packets or have chains of ours, by family and name. */
  readonly nftTables: ReadonlyMap<string, NftTable>
  /** The nftables tables that iptables can read, such as `ip filter`. */
  readonly managedByIptables: ReadonlySet<string>
  readonly hasNft: boolean
  /** Also has the chains of tables whose rules could not be read. */
  readonly nftChains: readonly ListedChain[]
  /** The agent's change to IP forwarding since the boot. Forwarding that is still off counts as `switched-on`. */
  readonly forwarding: Readonly<Record<Family, ForwardingChangeByAgent>>
  /** The host's own addresses on its uplinks. */
  readonly addresses: readonly Prefix[]
  readonly defaultRouteLinks: readonly string[]
  /** The families in which the operator has made the host a router. Read only for `allowFrom` and the policy. */
  readonly routerFamilies: readonly Family[]
  readonly macsByBridge: ReadonlyMap<string, string>
  /** The base chains of all tables that were read, except those for input. */
  readonly chains: Readonly<Record<Family, readonly BaseChain[]>>
  /** The rules in nft's language, by family, table and chain. Read only for tables with a forward and an output chain. */
  readonly nftRuleTexts: ReadonlyMap<string, readonly string[]>
  /** Undefined if the policy of FORWARD is not starling's concern. */
  readonly policy: PolicyFacts | undefined
  readonly isIptablesUnreadable: boolean
  /** True if nft has written rules into a table `filter`, which iptables then leaves out. */
  readonly hasIncompatibleFilter: boolean
  /** True if a table that `chains` lacks may use connection marks. */
  readonly hasOtherMarkUser: boolean
  /** Why some rules are missing from the snapshot. */
  readonly failures: readonly ProgramError[]
}

interface SnapshotScope {
  readonly name: string
  readonly ownTables: readonly NftTableDefinition[]
  /** Undefined reads all that may have chains of ours, in order to remove them. */
  readonly desired: DesiredForwardRules | undefined
  readonly policy?: PolicyScope | undefined
}

export async function readFirewallSnapshot(scope: SnapshotScope): Promise<FirewallSnapshot> {
  const { name, ownTables, desired, policy } = scope
  const poolFamilies = desired?.pools.map(({ prefix }) => prefix.family)
  const failures: ProgramError[] = []
  const noteFailure = (thrown: unknown): undefined => {
    if (!(thrown instanceof ProgramError)) throw thrown
    failures.push(thrown)
  }
  // The table `raw` is read only beside Docker. Otherwise our chain in it stays until all rules are removed.
  const managed = new Set(poolFamilies ? ['ip raw', 'ip6 raw'] : [])
  const iptables: IptablesSnapshot[] = []
  const mangle: IptablesVariantDump[] = []
  // Docker is about to use the default variant, whose table may not be loaded yet.
  const isLegacyDefault = policy !== undefined && (await isLegacyIptablesDefault())
  let isIptablesUnreadable = false
  let hasIncompatibleFilter = false
  let hasUnreadLegacyTable = false
  for (const family of families) {
    const isOfPolicy = policy && (family === 4 || policy.markers[6] !== 'none')
    if (poolFamilies && !poolFamilies.includes(family) && !isOfPolicy) continue
    const dump = async (table: 'filter' | 'raw' | 'mangle') => {
      const isLoaded = isOfPolicy && isLegacyDefault && table === 'filter'
      const { found, readError } = await dumpIptablesVariants(family, {
        table,
        ...(isLoaded && { readLoadedTables: async () => [table] }),
        onFailure(thrown) {
          // The table may well be readable later, so it must not get rules in nft's language.
          managed.add(`${family === 4 ? 'ip' : 'ip6'} ${table}`)
          isIptablesUnreadable ||= table === 'filter'
          noteFailure(thrown)
        },
      })
      hasUnreadLegacyTable ||= readError !== undefined
      const variants = found.filter(({ saveOutput }) => !isUnreadableForIptables(saveOutput))
      hasIncompatibleFilter ||= table === 'filter' && variants.length < found.length
      for (const each of tablesManagedByIptables(variants)) managed.add(each)
      return variants
    }
    if (poolFamilies) mangle.push(...(await dump('mangle')))
    for (const variant of await dump('filter')) {
      const filter = parseIptablesTable(variant.saveOutput, 'filter')
      const raws = !poolFamilies || hasDockerChains(filter) ? await dump('raw') : []
      const { saveOutput = '' } = raws.find(({ program }) => program === variant.program) ?? {}
      iptables.push({ ...variant, filter, raw: parseIptablesTable(saveOutput, 'raw') })
    }
  }
  // A drop in iptables' other tables is deliberate. So are kube-proxy's, and its table can take megabytes.
  const known = new Set([...managed, 'ip security', 'ip6 security'])
  const listed = await listChains(known).catch((thrown) => noteFailure(thrown) ?? [])
  const mayFilter = ({ family, table, hook }: ListedChain) =>
    hook &&
    hook !== 'input' &&
    poolFamilies?.some((v) => seesFamily(family, v)) &&
    table !== 'kube-proxy' &&
    !isStarlingTable(table, ownTables)
  const isOurs = (chain: ListedChain) =>
    isManagedThroughNft(name, chain.name, { isManaged: managed.has(tableOf(chain)) })
  const nftTables = new Map<string, NftTable>()
  for (const table of new Set(
    listed?.filter((each) => mayFilter(each) || isOurs(each)).map(tableOf),
  ))
    await runListing(['nft', '--json', 'list', 'table', ...table.split(' ')])
      .then((listing) => nftTables.set(table, parseNftTable(listing, known, isNotInput)))
      .catch((thrown) => noteFailure(namingTable(table, thrown)))
  const chainsIn = (family: Family): BaseChain[] => [
    ...[...iptables, ...mangle]
      .filter((each) => each.family === family)
      .flatMap(({ saveOutput }) => parseIptablesChains(saveOutput, isNotInput)),
    ...[...nftTables.values()]
      .flatMap(({ baseChains }) => baseChains)
      .filter(({ origin }) => seesFamily(origin.family, family)),
  ]
  const copyable = [...nftTables].filter(
    ([, { isLocked, baseChains }]) =>
      desired?.opens &&
      !isLocked &&
      baseChains.some(({ hook }) => hook === 'forward') &&
      baseChains.some((chain) => chain.hook === 'output' && chain.rules.length > 0),
  )
  const nftRuleTexts = await listNftRuleTexts(copyable.map(([table]) => table)).catch(noteFailure)
  const unread = (listed ?? []).filter(
    (each) =>
      !managed.has(tableOf(each)) &&
      !nftTables.get(tableOf(each))?.baseChains.length &&
      !isStarlingTable(each.table, ownTables),
  )
  // Beside kube-proxy, the table `nat` is too large to search.
  const hasKubeProxy = iptables.some(({ filter }) => filter.chains.has('KUBE-SERVICES'))
  return {
    hasOtherMarkUser:
      hasUnreadLegacyTable ||
      hasKubeProxy ||
      (await mayOthersUseConnectionMarks(desired ? unread : [], poolFamilies ?? [])),
    chains: { 4: chainsIn(4), 6: chainsIn(6) },
    nftRuleTexts: nftRuleTexts ?? new Map(),
    policy: policy && (await readPolicyFacts(policy, iptables, { isLegacyDefault })),
    isIptablesUnreadable,
    hasIncompatibleFilter,
    iptables,
    nftTables,
    managedByIptables: managed,
    hasNft: listed !== undefined,
    nftChains: listed ?? [],
    forwarding: { 4: readForwardingChange(4), 6: readForwardingChange(6) },
    addresses: Object.entries(networkInterfaces())
      .flatMap(([link, all = []]) => (desired?.uplinks.includes(link) ? all : []))
      .flatMap(({ address }) => parseRuleAddress(address) ?? []),
    defaultRouteLinks: readFileOrEmpty('/proc/net/route').match(/^\S+(?=\t00000000\t)/gm) ?? [],
    routerFamilies: families.filter(
      (v) => (desired?.allowFrom || policy) && isConfiguredAsRouter(v),
    ),
    macsByBridge: new Map(
      (desired?.allowFrom ? await listBridges() : []).map((link) => [
        link,
        readFileOrEmpty(`/sys/class/net/${link}/address`),
      ]),
    ),
    failures,
  }
}

const isNotInput = ({ hook }: Pick<BaseChain, 'hook'>): boolean => hook !== 'input'

/** Says in which table an error occurred. A write fails, for example, if only the table's creator may change it. */
export const namingTable = (name: string, thrown: unknown): unknown =>
  thrown instanceof ProgramError
    ? new ProgramError(
        `table ${name} stays as it is (docs/reference/firewall.md): ${thrown.message}`,
      )
    : thrown

function readForwardingChange(family: Family): ForwardingChangeByAgent {
  const saved = readSavedForwardingChange(family)
  return saved === 'none' && isForwardingOff(family) ? 'switched-on' : saved
}

/** Returns undefined if nft is missing or fails, as on a kernel without nftables. */
async function listChains(managed: ReadonlySet<string>): Promise<ListedChain[] | undefined> {
  const words = ['nft', '--json', 'list', 'chains'] as const
  const result = await runProgramAllowingNonzeroExit(words).catch(ignoreMissingProgram)
  return result?.exitCode === 0 ? parseChainList(result.stdout, managed) : undefined
}
