/** Reads and writes the `filter` table through the variant of iptables that Docker uses. */

import type { Family } from '../../../core/ip/address.ts'
import { flavoursOf, type SavedTable, savedTable } from '../flavours.ts'
import { ProgramError, run, unlessMissing, type Write } from '../program.ts'
import { hasDockerChains } from './pass-chain.ts'

export interface Filter extends SavedTable {
  readonly family: Family
  /** The variant of iptables that has this table. */
  readonly program: string
}

export async function restore(
  { program }: Filter,
  lines: readonly string[],
  write: Write,
): Promise<void> {
  if (lines.length === 0) return
  const input = ['*filter', ...lines, 'COMMIT', ''].join('\n')
  await write([`${program}-restore`, '--noflush', '-w', '5'], input)
}

/** Empty without iptables. Rejects with a ProgramError. */
export async function readFilters(wanted: readonly Family[]): Promise<Filter[]> {
  const usual = await readFilter(4, 'iptables').catch(unlessMissing)
  if (!usual) return []
  const ipv4 = hasDockerChains(usual) ? usual : ((await findDockersFilter()) ?? usual)
  if (!wanted.includes(6)) return [ipv4]
  return [ipv4, await readFilter(6, ipv4.program.replace('iptables', 'ip6tables'))]
}

/** In a container, or with Docker from a snap, plain `iptables` may be another variant than Docker's. */
async function findDockersFilter(): Promise<Filter | undefined> {
  // The service may not read the legacy variant.
  const flavours = await flavoursOf(4, { table: 'filter' }).catch(() => undefined)
  return flavours?.found
    .map(({ family, program, saved }) => ({ family, program, ...savedTable(saved, 'filter') }))
    .find(hasDockerChains)
}

async function readFilter(family: Family, program: string): Promise<Filter> {
  const saved = await run([`${program}-save`, '-t', 'filter'])
  // Taken for an empty table, it would get our rules again and again.
  if (/^# Table .* is incompatible/m.test(saved))
    throw new ProgramError(`${program} cannot read the table filter, which has rules made by nft`)
  return { family, program, ...savedTable(saved, 'filter') }
}
