/** Generates the nft scripts that create or update a table, which is named like `inet starling`. */

import type { NftTableObjects } from '../../core/kernel/tables/table.ts'
import { diffByIdentity } from '../../core/step/diff-by-identity.ts'
import { isDeepEqual } from '../../core/step/equal.ts'

type TableSet = NftTableObjects['sets'][number]

/** Returns a script that deletes and recreates a table. It works whether or not the table exists. */
export const scriptToReplaceTable = (table: string, contents: NftTableObjects): string =>
  `table ${table}\ndelete table ${table}\n${formatTableDeclaration(table, contents)}`

/**
 * Returns an nft script that rewrites an existing table in place. The script refills each set atomically, because a
 * deleted and recreated set would briefly be empty.
 *
 * A set is skipped if it is in `intact` (unmodified since our last write) and already matches `contents`. A chain is not
 * declared again, because some programs answer each declaration by inserting their rule.
 */
export function scriptToRewriteTableInPlace(
  table: string,
  listing: string,
  contents: NftTableObjects,
  intact: readonly TableSet[],
): string {
  const known = new Map(intact.map((set) => [set.name, set]))
  const same = new Set(
    contents.sets.filter((set) => kindOf(set) === 'set' && isDeepEqual(set, known.get(set.name))),
  )
  const unwritten = contents.sets.map((set) => (same.has(set) ? { ...set, elements: [] } : set))
  const found = [...listing.matchAll(/^\t(chain|set|map) (\S+) \{$/gm)]
  const sets = found.filter(([, kind]) => kind !== 'chain')
  const chains = found.filter(([, kind]) => kind === 'chain')
  // A packet in flight still runs the old rules, so a set that is deleted must keep its elements.
  const wanted = new Set(contents.sets.map(({ name }) => name))
  const flushed = sets.filter(([, kind, name = '']) => kind === 'map' || wanted.has(name))
  const commands = (verb: string, objects: typeof found, except: readonly { name: string }[]) => {
    const spared = new Set(except.map((each) => each.name))
    return objects.flatMap(([, kind, object = '']) =>
      spared.has(object) ? [] : `${verb} ${kind} ${table} ${object}\n`,
    )
  }
  // nft 0.9.8 corrupts its memory if the block of an existing table declares a new set, so add such sets beforehand.
  const existing = new Set(sets.map(([, , name]) => name))
  const missing = contents.sets.filter(({ name }) => !existing.has(name))
  const bases = listing.matchAll(/^\tchain (\S+) \{\n(?:\t\t(type .*))?/gm)
  const listedBases = new Map(bases.map(([, name, base = '']) => [name, base]))
  const undeclared = contents.chains
    .filter(({ name, base }) => listedBases.get(name) !== (base ? `${base}; policy accept;` : ''))
    .map((chain) => ({ ...chain, rules: [] }))
  return [
    `flush table ${table}\n`,
    ...commands('flush', flushed, [...same]),
    ...commands('delete', sets, contents.sets),
    ...commands('delete', chains, contents.chains),
    ...missing.map((set) => `${commandToAddSet(table, set)}\n`),
    formatTableDeclaration(table, { sets: unwritten, chains: undeclared }),
    ...contents.chains.flatMap(({ name, rules }) =>
      rules.map((rule) => `add rule ${table} ${name} ${rule}\n`),
    ),
  ].join('')
}

/** Copies the current packet counters onto the set elements. `listings` maps each set's name to its nft listing. */
export const withCurrentPacketCounters = (
  { sets, chains }: NftTableObjects,
  listings: ReadonlyMap<string, string>,
): NftTableObjects => ({
  chains,
  sets: sets.map((set) => {
    const listed = listings.get(set.name)?.matchAll(/(\S+) counter packets \d+ bytes \d+/g)
    if (!listed) return set
    const counted = new Map(listed.map(([whole, element]) => [element, whole]))
    return { ...set, elements: set.elements.map((element) => counted.get(element) ?? element) }
  }),
})

/**
 * Returns a script that turns `before` into `after` in one transaction. The commands are ordered so that a chain or set
 * exists for as long as anything refers to it.
 */
export function scriptToApplyTableDiff(
  table: string,
  before: NftTableObjects,
  after: NftTableObjects,
): string {
  const setsLeft = new Map(before.sets.map((set) => [set.name, set]))
  const chainsLeft = new Map(before.chains.map((chain) => [chain.name, chain.rules.join()]))
  const declared: string[] = []
  const elements: string[] = []
  for (const set of after.sets) {
    const old = setsLeft.get(set.name)
    setsLeft.delete(set.name)
    if (!old) declared.push(commandToAddSet(table, set))
    elements.push(...commandsToUpdateElements(table, old?.elements ?? [], set))
  }
  const written = after.chains.flatMap(({ name: chain, base, rules }) => {
    const old = chainsLeft.get(chain)
    chainsLeft.delete(chain)
    if (old === rules.join()) return []
    if (old === undefined)
      declared.push(`add chain ${table} ${chain}${base ? ` { ${base}; policy accept; }` : ''}`)
    return [
      ...(old === undefined ? [] : [`flush chain ${table} ${chain}`]),
      ...rules.map((rule) => `add rule ${table} ${chain} ${rule}`),
    ]
  })
  const goneChains = [...chainsLeft.keys()].map((chain) => `chain ${table} ${chain}`)
  const goneSets = [...setsLeft.values()].map((set) => `${kindOf(set)} ${table} ${set.name}`)
  // Flush maps before deleting them: before Linux 6.4, a deleted map keeps referencing its chains until the transaction
  // ends.
  const referring = [...goneChains, ...goneSets.filter((set) => set.startsWith('map'))]
  return [
    ...[...declared, ...written, ...elements],
    ...referring.map((object) => `flush ${object}`),
    ...[...goneSets, ...goneChains].map((object) => `delete ${object}`),
    '',
  ].join('\n')
}

const kindOf = ({ type }: TableSet): string => (type.includes(' : ') ? 'map' : 'set')

const commandToAddSet = (table: string, set: TableSet): string =>
  `add ${kindOf(set)} ${table} ${set.name} { ${set.type}; }`

function formatTableDeclaration(table: string, { sets, chains }: NftTableObjects): string {
  return [
    `table ${table} {`,
    ...sets.map(
      (set) =>
        `  ${kindOf(set)} ${set.name} { ${set.type}; ${set.elements.length === 0 ? '' : `elements = { ${set.elements.join(', ')} };`} }`,
    ),
    ...chains.flatMap(({ name: chain, base, rules }) => [
      `  chain ${chain} {`,
      ...(base ? [`    ${base}; policy accept;`] : []),
      ...rules.map((rule) => `    ${rule}`),
      '  }',
    ]),
    '}',
    '',
  ].join('\n')
}

function commandsToUpdateElements(
  table: string,
  before: readonly string[],
  set: TableSet,
): string[] {
  const { added, removed } = diffByIdentity(before, set.elements)
  const gone = removed.map((each) => each.split(' : ')[0])
  const name = `${table} ${set.name}`
  // Avoid `add element` where possible: for that command, nft 1.0.6 reads all interval sets of the host, which takes a
  // second for 100,000 prefixes.
  const adding =
    before.length > 0 && set.type.includes('interval')
      ? `add element ${name} { ${added.join(', ')} }`
      : `add ${kindOf(set)} ${name} { ${set.type}; elements = { ${added.join(', ')} }; }`
  // Removals come first, because a new element may overlap an old one.
  return [
    ...(gone.length > 0 ? [`delete element ${name} { ${gone.join(', ')} }`] : []),
    ...(added.length > 0 ? [adding] : []),
  ]
}
