/** Keeps one nftables table in its wanted state. */

import type { TableContents } from '../../core/kernel/tables/table.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { attempt, complaint, ProgramError, run, unlessMissing, type Write } from './program.ts'

export type TableOutcome = 'as it was' | 'written' | 'restored'

/** The table was seen to be missing or without its main rule, and could not be written. */
export class AbsentTable extends Error {}

export class KeptTable {
  readonly #name: string
  readonly #write: Write
  /** The last written contents, and how nft lists them. */
  #written: { readonly contents: TableContents; readonly listing: string } | undefined

  constructor(name: string, write: Write = run) {
    this.#name = name
    this.#write = write
  }

  /** `isUntouched`: nobody has changed the table since the last call. Rejects with a ProgramError or an AbsentTable. */
  async keep(contents: TableContents, { isUntouched = false } = {}): Promise<TableOutcome> {
    const before = this.#written
    const listing = before && isUntouched ? before.listing : await this.#list()
    const isIntact = before !== undefined && listing === before.listing
    const changes = isIntact
      ? changesOf(this.#name, before.contents, contents)
      : !before && listing !== undefined && refillingTable(this.#name, listing, contents)
    if (changes === '') return 'as it was'
    // If this fails, the next call writes the whole table.
    this.#written = undefined
    const write = (input: string) => this.#write(['nft', '-f', '-'], input)
    const replace = () => write(replacingTable(this.#name, contents))
    // Old versions of nft refuse an interval that overlaps one which the same transaction deletes, and an earlier run
    // may have declared a set or chain differently.
    await (changes ? write(changes).catch(replace) : replace()).catch((thrown) => {
      throw contents.sign.test(listing ?? '') ? thrown : new AbsentTable(reasonOf(thrown))
    })
    const stands = await this.#list()
    // If another program removes the table right now, the next call writes it again.
    this.#written = stands === undefined ? undefined : { contents, listing: stands }
    return before === undefined || isIntact ? 'written' : 'restored'
  }

  /** Rejects with a ProgramError. Without nft there is nothing to remove. */
  async remove(): Promise<void> {
    this.#written = undefined
    if ((await this.#list().catch(unlessMissing)) !== undefined)
      await this.#write(['nft', 'delete', 'table', 'inet', this.#name])
  }

  /** Without what packets change. Undefined if the table does not exist. */
  async #list(): Promise<string | undefined> {
    const outcome = await attempt(['nft', '-s', 'list', 'table', 'inet', this.#name])
    if (outcome.exitCode === 0) return outcome.stdout.replaceAll(expiringElements, '$1')
    if (outcome.stderr.includes('No such file or directory')) return undefined
    throw new ProgramError(`nft list table inet ${this.#name}: ${complaint(outcome)}`, false)
  }
}

const expiringElements = /(\n\t\ttimeout \w+)\n\t\telements = \{[^}]*\}/g

/** Works whatever the table contains, and whether or not it exists. */
const replacingTable = (name: string, contents: TableContents): string =>
  `table inet ${name}\ndelete table inet ${name}\n${declaration(name, contents)}`

/**
 * Takes over the table of an earlier run. Its sets must remain the same objects: a packet that is amid the old rules
 * when a transaction commits finds a deleted set empty, and would be dropped or let through wrongly.
 */
function refillingTable(name: string, listing: string, contents: TableContents): string {
  const found = [...listing.matchAll(/^\t(chain|set|map) (\S+) \{$/gm)]
  const sets = found.filter(([, kind]) => kind !== 'chain')
  const chains = found.filter(([, kind]) => kind === 'chain')
  const commands = (verb: string, objects: typeof found, except: readonly { name: string }[]) => {
    const spared = new Set(except.map((each) => each.name))
    return objects.flatMap(([, kind, object = '']) =>
      spared.has(object) ? [] : `${verb} ${kind} inet ${name} ${object}\n`,
    )
  }
  return [
    `flush table inet ${name}\n`,
    ...commands('flush', sets, []),
    ...commands('delete', sets, contents.sets),
    ...commands('delete', chains, contents.chains),
    declaration(name, contents),
  ].join('')
}

function declaration(name: string, { sets, chains }: TableContents): string {
  return [
    `table inet ${name} {`,
    ...sets.map(
      ({ name: set, type, elements }) =>
        `  ${type.includes(' : ') ? 'map' : 'set'} ${set} { ${type}; ${elements.length === 0 ? '' : `elements = { ${elements.join(', ')} };`} }`,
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

/** Returns one transaction. A chain must exist for as long as an element leads to it. */
function changesOf(name: string, before: TableContents, after: TableContents): string {
  const left = new Map(before.chains.map((chain) => [chain.name, chain.rules.join()]))
  const written = after.chains.flatMap(({ name: chain, rules }) => {
    const old = left.get(chain)
    left.delete(chain)
    if (old === rules.join()) return []
    return [
      `${old === undefined ? 'add' : 'flush'} chain inet ${name} ${chain}`,
      ...rules.map((rule) => `add rule inet ${name} ${chain} ${rule}`),
    ]
  })
  const deleted = left.keys().map((chain) => `delete chain inet ${name} ${chain}`)
  return [...written, ...changedElements(name, before, after), ...deleted, ''].join('\n')
}

/** Returns only the changed elements of sets, often one in a thousand. */
function changedElements(name: string, before: TableContents, after: TableContents): string[] {
  const had = new Map(before.sets.map(({ name: set, elements }) => [set, new Set(elements)]))
  const removals: string[] = []
  const additions: string[] = []
  for (const { name: set, elements } of after.sets) {
    const old = had.get(set) ?? new Set()
    const stay = new Set(elements)
    const gone = [...old]
      .filter((element) => !stay.has(element))
      .map((each) => each.split(' : ')[0])
    const added = elements.filter((element) => !old.has(element))
    if (gone.length > 0) removals.push(`delete element inet ${name} ${set} { ${gone.join(', ')} }`)
    if (added.length > 0) additions.push(`add element inet ${name} ${set} { ${added.join(', ')} }`)
  }
  // Removals come first, because a new element may overlap an old one.
  return [...removals, ...additions]
}
