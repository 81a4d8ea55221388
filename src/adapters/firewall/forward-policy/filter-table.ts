/** Reads and writes the `filter` table through the variant of iptables that Docker uses. */

import type { Family } from '../../../core/ip/address.ts'
import { hasDockerChains } from '../docker/bridges.ts'
import {
  dumpIptablesVariants,
  type IptablesTable,
  isUnreadableForIptables,
  parseIptablesTable,
} from '../iptables-variants.ts'
import {
  type FirewallCommandRunner,
  ignoreMissingProgram,
  ProgramError,
  runProgram,
} from '../program.ts'

export interface FilterTable extends IptablesTable {
  readonly family: Family
  /** The variant of iptables that has this table. */
  readonly program: string
  readonly saveOutput: string
}

export async function applyFilterTableChanges(
  { program }: FilterTable,
  lines: readonly string[],
  write: FirewallCommandRunner,
): Promise<void> {
  if (lines.length === 0) return
  const input = ['*filter', ...lines, 'COMMIT', ''].join('\n')
  await write([`${program}-restore`, '--noflush', '-w', '5'], input)
}

/**
 * Reads the `filter` table for IPv4, and for IPv6 if wanted. Returns none if iptables is not installed. On any other
 * error, rejects with a ProgramError.
 */
export async function readFilterTables(families: readonly Family[]): Promise<FilterTable[]> {
  // starling's image has both variants, but no plain `iptables`.
  const usual =
    (await readFilter(4, 'iptables').catch(ignoreMissingProgram)) ??
    (await readFilter(4, 'iptables-nft').catch(ignoreMissingProgram))
  if (!usual) return []
  const ipv4 = hasDockerChains(usual) ? usual : ((await findDockersFilter()) ?? usual)
  if (!families.includes(6)) return [ipv4]
  return [ipv4, await readFilter(6, ipv4.program.replace('iptables', 'ip6tables'))]
}

/**
 * Searches all iptables variants for Docker's chains. In a container, or with Docker from a snap, plain `iptables` may
 * not be the variant that Docker uses.
 */
async function findDockersFilter(): Promise<FilterTable | undefined> {
  // Ignore errors, because the agent's service may lack permission to read legacy iptables.
  const variants = await dumpIptablesVariants(4, { table: 'filter' }).catch(() => undefined)
  return variants?.found
    .map(({ family, program, saveOutput }) => ({
      family,
      program,
      saveOutput,
      ...parseIptablesTable(saveOutput, 'filter'),
    }))
    .find(hasDockerChains)
}

async function readFilter(family: Family, program: string): Promise<FilterTable> {
  const saved = await runProgram([`${program}-save`, '-t', 'filter'])
  // Fail if iptables cannot read the table. If we treated it as empty, every run would add another copy of our rules.
  if (isUnreadableForIptables(saved))
    throw new ProgramError(`${program} cannot read the table filter, which has rules made by nft`)
  return { family, program, saveOutput: saved, ...parseIptablesTable(saved, 'filter') }
}
