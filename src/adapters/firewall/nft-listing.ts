/** Lists another program's nftables table, at a cost that does not depend on the size of its sets. */

import { parseListing } from './nft-chains.ts'
import { runProgram, runProgramAllowingNonzeroExit } from './program.ts'

/** netlink's addon is loaded lazily, because most commands never list a table. */
const loadSetReader = () => import('../netlink/set-elements.ts')

/**
 * Runs a command that lists rules. `nft --json list table` leaves out the elements of large sets, and with `--terse` as
 * its last word those of all sets.
 */
export async function runListing(
  [program, ...args]: readonly [string, ...string[]],
  lengthMax?: number,
): Promise<string> {
  const [, family, table, terse] =
    /^--json list table (\S+) (\S+)( --terse)?$/.exec(args.join(' ')) ?? []
  if (!family || !table) return runProgram([program, ...args], '', lengthMax)
  const list = (...words: string[]) => runProgram([program, '--json', ...words], '', lengthMax)
  const listTable = (...options: string[]) => list(...options, 'list', 'table', family, table)
  const { measureSets } = await loadSetReader()
  const sets = await measureSets((set) => set.family === family && set.table === table)
  if (!sets.some(({ isLarge }) => isLarge)) return terse ? listTable('--terse') : listTable()
  // nft 1.0.6 fetches the elements even for a terse table, but not for a terse ruleset. A locked table can garble that.
  const objects = await runProgram([program, '--json', '--terse', 'list', 'ruleset', family])
    .then(parseListing)
    .catch(() => listTable('--terse').then(parseListing))
  const nftables = objects.filter(({ table: declared, ...others }) =>
    declared ? declared.name === table : Object.values(others)[0]?.table === table,
  )
  for (const { set, isMap } of terse ? [] : sets.filter(({ isLarge }) => !isLarge))
    nftables.push(...parseListing(await list('list', isMap ? 'map' : 'set', family, table, set)))
  return JSON.stringify({ nftables })
}

export async function hasLargeForeignIntervalSet(): Promise<boolean> {
  const { measureSets } = await loadSetReader()
  const sets = await measureSets((set) => set.hasIntervals && !set.table.startsWith('starling'))
  return sets.some(({ isLarge }) => isLarge)
}

/** Returns the rules of these tables in nft's language, by family, table and chain. */
export async function listNftRuleTexts(tables: readonly string[]): Promise<Map<string, string[]>> {
  const listed = tables.length > 0 ? await runProgram(['nft', '-st', 'list', 'ruleset']) : ''
  const texts = new Map<string, string[]>()
  for (const [, table = '', body = ''] of listed.matchAll(/^table (\S+ \S+) \{(.*?)^\}/gms))
    if (tables.includes(table))
      for (const [, chain, rules = ''] of body.matchAll(/^\tchain (\S+) \{(.*?)\n\t\}/gms))
        texts.set(
          `${table} ${chain}`,
          rules.split(/\n\t\t(?![\t}])/).filter((rule) => !/^(type |comment |$)/.test(rule)),
        )
  return texts
}

/** This omits the rules, so it is fast even for a large firewall. Empty on a kernel without nftables. */
export const listNftChainsAsText = async (): Promise<string> =>
  (await runProgramAllowingNonzeroExit(['nft', 'list', 'chains'])).stdout
