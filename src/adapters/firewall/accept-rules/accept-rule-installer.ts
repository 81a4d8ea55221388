/**
 * Implements the `openForward` setting, which lets forwarded container traffic through other programs' firewall
 * chains. Accept rules are added through nft, and through every iptables variant in use.
 */

import type { Family } from '../../../core/ip/address.ts'
import type { RulesToAcceptForwardedTraffic } from '../../../core/kernel/resources.ts'
import type { DockerNetworkSeparation } from '../../../core/kernel/tables/docker-networks.ts'
import type { NftTableDefinition } from '../../../core/kernel/tables/table.ts'
import type { NftChange } from '../../../ports/nftables.ts'
import {
  dockerBridgesInIptables,
  dockerBridgesInNftables,
  dockerNftTableName,
  hasDockerChains,
  isNamedByDocker,
} from '../docker/bridges.ts'
import { isProtectedInIptables } from '../docker/protection.ts'
import { hasStarlingPassChain } from '../forward-policy/pass-chain.ts'
import { firewalldTableName } from '../frontends/firewalld.ts'
import {
  dumpIptablesVariants,
  type IptablesTable,
  type IptablesVariantDump,
  isUnreadableForIptables,
  parseIptablesTable,
  tablesManagedByIptables,
} from '../iptables-variants.ts'
import type { TableWriteOutcome } from '../managed-nft-table.ts'
import type { NftTable } from '../nft-chains.ts'
import {
  type FirewallCommandRunner,
  ignoreMissingProgram,
  ProgramError,
  runProgram,
} from '../program.ts'
import {
  type AgentIptablesChain,
  hasJumpToAgentChain,
  iptablesChainOfAgent,
  mayDropForwardedPackets,
  type StrangerTreatment,
  scriptToAddAcceptRules,
  scriptToPassDockersRawRules,
  scriptToRemoveAcceptRules,
} from './iptables-scripts.ts'
import { NftAcceptRuleInstaller } from './nft-accept-rule-installer.ts'
import { doesIptablesDenyRouting, findSourcesThatFirewalldAdmits } from './operators-firewall.ts'

export interface AcceptRuleInstallerOptions {
  readonly name: string
  readonly ownTables: readonly NftTableDefinition[]
  readonly write?: FirewallCommandRunner
}

/** Writes the table that keeps Docker's other networks apart, or removes it if the host has no Docker. */
export type DockerNetworkSeparator = (
  separation: DockerNetworkSeparation | undefined,
) => Promise<unknown>

type NftTables = ReadonlyMap<string, NftTable>

export class AcceptRuleInstaller {
  readonly #agentChain: AgentIptablesChain
  readonly #write: FirewallCommandRunner
  readonly #nftInstaller: NftAcceptRuleInstaller
  /**
   * The iptables variants (legacy or nft) that are known to contain starling's rule for accepting forwarded traffic.
   */
  readonly #variantsWithRule = new Set<string>()

  constructor({ name, ownTables, write = runProgram }: AcceptRuleInstallerOptions) {
    this.#agentChain = iptablesChainOfAgent(name)
    this.#write = write
    this.#nftInstaller = new NftAcceptRuleInstaller(name, ownTables, write)
  }

  /**
   * Installs rules that accept starling's forwarded traffic, wherever the host's firewall might otherwise drop it. If
   * one step fails, the others still run before the call rejects with a ProgramError.
   */
  async reconcile(
    desired: RulesToAcceptForwardedTraffic,
    separate: DockerNetworkSeparator,
  ): Promise<TableWriteOutcome> {
    const variants = await this.#readFilterVariants(desired.families)
    const failures: ProgramError[] = []
    const noteFailure = (thrown: unknown): undefined => {
      if (!(thrown instanceof ProgramError)) throw thrown
      failures.push(thrown)
    }
    const tables = await this.#nftInstaller
      .readTables(desired.families, tablesManagedByIptables(variants), noteFailure)
      .catch(ignoreMissingProgram)
    if (variants.length === 0 && !tables)
      throw new ProgramError('the program iptables is not there', true)
    // Close before opening. If a table could not be read, Docker may still be there, so nothing is removed.
    const separation = findDockerNetworks(desired, variants, tables ?? new Map())
    if (separation || failures.length === 0) await separate(separation).catch(noteFailure)
    const outcomes: (TableWriteOutcome | undefined)[] = []
    for (const variant of variants)
      outcomes.push(await this.#reconcileVariant(variant, desired, tables ?? new Map()))
    if (tables) outcomes.push(await this.#nftInstaller.reconcile(desired, tables, noteFailure))
    if (failures[0]) throw failures[0]
    return (['restored', 'written'] as const).find((each) => outcomes.includes(each)) ?? 'as it was'
  }

  /**
   * Removes the accept rules. Does nothing if neither iptables nor nft is installed. On any other error, rejects with
   * a ProgramError.
   */
  async remove(): Promise<void> {
    this.#variantsWithRule.clear()
    const readable: IptablesVariantDump[] = []
    for (const name of ['raw', 'filter'] as const) {
      for (const variant of await readVariants([4, 6], name)) {
        const table = parseIptablesTable(variant.saveOutput, name)
        await this.#restore(variant, scriptToRemoveAcceptRules(table, this.#agentChain, name))
        readable.push(variant)
      }
    }
    await this.#nftInstaller
      .removeUnreadableIptablesChains(tablesManagedByIptables(readable))
      .then(() => this.#nftInstaller.remove())
      .catch(ignoreMissingProgram)
  }

  /** True if a change may affect whether forwarded packets are dropped. */
  isAffectedBy(change: NftChange): boolean {
    return /^ip6? (filter|raw)$/.test(change.table) || this.#nftInstaller.isAffectedBy(change)
  }

  /** Reads the `filter` tables. If iptables cannot read one, our own rules may be the cause, so they are removed. */
  async #readFilterVariants(families: readonly Family[]): Promise<IptablesVariantDump[]> {
    const variants = await readVariants(families, 'filter')
    if (!variants.some(({ saveOutput }) => isUnreadableForIptables(saveOutput))) return variants
    const others = new Set([...tablesManagedByIptables(variants), 'ip raw', 'ip6 raw'])
    await this.#nftInstaller.removeUnreadableIptablesChains(others).catch(ignoreMissingProgram)
    return readVariants(families, 'filter')
  }

  async #reconcileVariant(
    variant: IptablesVariantDump,
    desired: RulesToAcceptForwardedTraffic,
    tables: NftTables,
  ): Promise<TableWriteOutcome> {
    const { family, program, saveOutput } = variant
    const ours = this.#agentChain
    const filter = parseIptablesTable(saveOutput, 'filter')
    const strangers = chooseStrangerTreatment(variant, filter, desired, tables)
    const isNeeded = strangers.type === 'drop' || mayDropForwardedPackets(filter, ours)
    const input = isNeeded
      ? scriptToAddAcceptRules(filter, ours, { ...desired, family, strangers })
      : scriptToRemoveAcceptRules(filter, ours, 'filter')
    await this.#restore(variant, input)
    const wasJumpRemoved =
      isNeeded && this.#variantsWithRule.has(program) && !hasJumpToAgentChain(filter, ours)
    if (isNeeded) this.#variantsWithRule.add(program)
    else this.#variantsWithRule.delete(program)
    if (hasDockerChains(filter)) await this.#reconcileRawTable(variant, filter, desired)
    if (wasJumpRemoved) return 'restored'
    return input === '' ? 'as it was' : 'written'
  }

  async #reconcileRawTable(
    variant: IptablesVariantDump,
    filter: IptablesTable,
    { bridge, subnets }: RulesToAcceptForwardedTraffic,
  ): Promise<void> {
    const { family, program } = variant
    const saved = (await readVariants([family], 'raw')).find((each) => each.program === program)
    const raw = parseIptablesTable(saved?.saveOutput ?? '', 'raw')
    const input = isProtectedInIptables(filter, bridge)
      ? scriptToPassDockersRawRules(raw, this.#agentChain, {
          bridge,
          subnets: subnets.filter((subnet) => subnet.family === family),
        })
      : scriptToRemoveAcceptRules(raw, this.#agentChain, 'raw')
    await this.#restore(variant, input)
  }

  async #restore({ program }: IptablesVariantDump, input: string): Promise<void> {
    if (input !== '') await this.#write([`${program}-restore`, '--noflush', '-w', '5'], input)
  }
}

/** Returns what must be kept apart from the bridge, or undefined if Docker has no rules on this host. */
function findDockerNetworks(
  { bridge, pools, subnets, links }: RulesToAcceptForwardedTraffic,
  variants: readonly IptablesVariantDump[],
  tables: NftTables,
): DockerNetworkSeparation | undefined {
  const bridgesByTable = [
    ...variants
      .map(({ saveOutput }) => parseIptablesTable(saveOutput, 'filter'))
      .filter(hasDockerChains)
      .map(dockerBridgesInIptables),
    ...[...tables]
      .filter(([name]) => name.endsWith(` ${dockerNftTableName}`))
      .map(([, { chains }]) => dockerBridgesInNftables(chains)),
  ]
  if (bridgesByTable.length === 0) return undefined
  const bridges = bridgesByTable.flat()
  return {
    bridge,
    subnets: pools && subnets,
    otherLinks: links.filter(
      (link) => !isNamedByDocker(link) && !bridges.some(({ name }) => name === link),
    ),
    externalBridges: bridges.flatMap(({ name, isInternal }) => (isInternal ? [] : name)).sort(),
  }
}

function chooseStrangerTreatment(
  { family, saveOutput }: IptablesVariantDump,
  filter: IptablesTable,
  { bridge, links, subnets }: RulesToAcceptForwardedTraffic,
  tables: NftTables,
): StrangerTreatment {
  const subnet = subnets.find((each) => each.family === family)
  const firewalld = tables
    .get(`inet ${firewalldTableName}`)
    ?.baseChains.find(({ hook }) => hook === 'forward')
  const exceptions =
    firewalld && subnet && findSourcesThatFirewalldAdmits(firewalld, { bridge, links, subnet })
  if (exceptions) return { type: 'drop', exceptions }
  const mayBeAcceptedLater = hasDockerChains(filter) || hasStarlingPassChain(filter)
  if (!mayBeAcceptedLater) return { type: 'pass-on' }
  return doesIptablesDenyRouting(saveOutput, family)
    ? { type: 'drop', exceptions: [] }
    : { type: 'accept' }
}

/** Returns one table of each iptables variant (legacy or nft) in use. */
async function readVariants(
  families: readonly Family[],
  table: 'filter' | 'raw',
): Promise<IptablesVariantDump[]> {
  const dumps = await Promise.all(families.map((family) => dumpIptablesVariants(family, { table })))
  return dumps.flatMap(({ found }) => found)
}
