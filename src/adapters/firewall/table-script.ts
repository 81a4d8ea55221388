/** Writes the commands that give an nftables table its contents. `table` is always its family and name. */

import type { TableObjects } from '../../core/kernel/tables/table.ts'

type TableSet = TableObjects['sets'][number]

/** Works whatever the table contains, and whether or not it exists. */
export const replacingTable = (table: string, contents: TableObjects): string =>
  `table ${table}\ndelete table ${table}\n${declaration(table, contents)}`

/**
 * Takes over the table of an earlier run. Its sets must remain the same objects: a packet that is amid the old rules
 * when a transaction commits finds a deleted set empty, and would be dropped or let through wrongly.
 */
export function refillingTable(table: string, listing: string, contents: TableObjects): string {
  const found = [...listing.matchAll(/^\t(chain|set|map) (\S+) \{$/gm)]
  const sets = found.filter(([, kind]) => kind !== 'chain')
  const chains = found.filter(([, kind]) => kind === 'chain')
  const commands = (verb: string, objects: typeof found, except: readonly { name: string }[]) => {
    const spared = new Set(except.map((each) => each.name))
    return objects.flatMap(([, kind, object = '']) =>
      spared.has(object) ? [] : `${verb} ${kind} ${table} ${object}\n`,
    )
  }
  return [
    `flush table ${table}\n`,
    ...commands('flush', sets, []),
    ...commands('delete', sets, contents.sets),
    ...commands('delete', chains, contents.chains),
    declaration(table, contents),
  ].join('')
}

/** Returns one transaction. A chain must exist for as long as an element leads to it, and a set while a rule reads it. */
export function changesOf(table: string, before: TableObjects, after: TableObjects): string {
  const setsLeft = new Map(before.sets.map((set) => [set.name, set]))
  const chainsLeft = new Map(before.chains.map((chain) => [chain.name, chain.rules.join()]))
  const declared: string[] = []
  const elements: string[] = []
  for (const set of after.sets) {
    const old = setsLeft.get(set.name)
    setsLeft.delete(set.name)
    if (!old) declared.push(`add ${kindOf(set)} ${table} ${set.name} { ${set.type}; }`)
    elements.push(...changedElements(`${table} ${set.name}`, old?.elements ?? [], set.elements))
  }
  const written = after.chains.flatMap(({ name: chain, base, rules }) => {
    const old = chainsLeft.get(chain)
    chainsLeft.delete(chain)
    if (old === rules.join()) return []
    return [
      old === undefined
        ? `add chain ${table} ${chain}${base ? ` { ${base}; policy accept; }` : ''}`
        : `flush chain ${table} ${chain}`,
      ...rules.map((rule) => `add rule ${table} ${chain} ${rule}`),
    ]
  })
  return [
    ...[...declared, ...written, ...elements],
    // One of them may lead to another.
    ...['flush', 'delete'].flatMap((verb) =>
      [...chainsLeft.keys()].map((chain) => `${verb} chain ${table} ${chain}`),
    ),
    ...setsLeft.values().map((set) => `delete ${kindOf(set)} ${table} ${set.name}`),
    '',
  ].join('\n')
}

const kindOf = ({ type }: TableSet): string => (type.includes(' : ') ? 'map' : 'set')

function declaration(table: string, { sets, chains }: TableObjects): string {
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

/** Often one element in 100,000 changes, so what both lists begin and end with is not looked at again. */
function changedElements(
  set: string,
  before: readonly string[],
  after: readonly string[],
): string[] {
  if (before === after) return []
  const shared = Math.min(before.length, after.length)
  let head = 0
  while (head < shared && before[head] === after[head]) head += 1
  let tail = 0
  while (tail < shared - head && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1
  const old = new Set(before.slice(head, before.length - tail))
  const added = after.slice(head, after.length - tail).filter((element) => !old.delete(element))
  const gone = [...old].map((each) => each.split(' : ')[0])
  // Removals come first, because a new element may overlap an old one.
  return [
    ...(gone.length > 0 ? [`delete element ${set} { ${gone.join(', ')} }`] : []),
    ...(added.length > 0 ? [`add element ${set} { ${added.join(', ')} }`] : []),
  ]
}
