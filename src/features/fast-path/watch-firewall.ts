/** Notices when another program changes the host's firewall, so that running connections can meet the new rules. */

import { readLegacyIptablesTableNames } from '../../adapters/firewall/iptables-variants.ts'
import { isStarlingTable } from '../../adapters/firewall/own-tables.ts'
import { ignoreMissingProgram, runProgram } from '../../adapters/firewall/program.ts'
import { NftablesListener } from '../../adapters/netlink/nftables-listener.ts'
import type { Family } from '../../core/ip/address.ts'
import { families, type NftTableDefinition } from '../../core/kernel/tables/table.ts'
import { type Clock, runRepeatedly } from '../../ports/clock.ts'
import type { NftChange } from '../../ports/nftables.ts'

/** Legacy iptables sends no notifications. */
const pollIntervalMs = 1_000

/** Unlike the agent's own watch, this one counts every table and the elements of sets, where a ban is often kept. */
export function watchFirewall(
  clock: Clock,
  ownTables: readonly NftTableDefinition[],
  onChange: () => void,
): { stop(): Promise<unknown> } {
  const isForeign = ({ table }: NftChange) =>
    !isStarlingTable(table.replace(/^\S+ /, ''), ownTables)
  const listener = new NftablesListener({
    onCommit(changes) {
      if (changes.some(isForeign)) onChange()
    },
    onMissed: onChange,
  })
  let lastRules: string | undefined = ''
  const poll = runRepeatedly(clock, async () => {
    const startedAt = clock.now()
    const rules = await Promise.all(families.map(readLegacyRules)).then(
      (listings) => listings.join(''),
      () => undefined,
    )
    // Rules that cannot be read may have changed.
    if (rules === undefined || rules !== lastRules) onChange()
    lastRules = rules
    // A huge ruleset gets at most a fifth of a core.
    return Math.max(pollIntervalMs, 4 * (clock.now() - startedAt))
  })
  return { stop: () => Promise.all([listener.stop(), poll.stop()]) }
}

/** Leaves out timestamps and counters. */
async function readLegacyRules(family: Family): Promise<string> {
  if ((await readLegacyIptablesTableNames(family)).length === 0) return ''
  const program = family === 4 ? 'iptables' : 'ip6tables'
  const listing =
    (await runProgram([`${program}-legacy-save`]).catch(ignoreMissingProgram)) ??
    (await runProgram([`${program}-save`]))
  return listing.replaceAll(/^#.*|\[\d+:\d+\]/gm, '')
}
