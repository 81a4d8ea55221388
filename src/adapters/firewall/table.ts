/** Keeps one nftables table in its wanted state. */

import { reasonOf } from '../../ports/thrown.ts'
import { attempt, complaint, ProgramError, run, type Write } from './program.ts'

export type TableOutcome = 'as it was' | 'written' | 'restored'

export interface TableContents {
  readonly sets: readonly {
    readonly name: string
    /** A type such as `ipv4_addr`. */
    readonly type: string
    readonly elements: readonly string[]
  }[]
  readonly chain: string
  /** The definition of the base chain, followed by its rules. */
  readonly rules: readonly string[]
}

/** The table was seen to be missing or without its last rule, and could not be written. */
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

  /** Rejects with a ProgramError or an AbsentTable. */
  async keep(contents: TableContents): Promise<TableOutcome> {
    const before = this.#written
    const listing = await this.#list()
    const isIntact = before !== undefined && listing === before.listing
    const hasItsRules = isIntact && before.contents.rules.join() === contents.rules.join()
    const changes = hasItsRules && changedElements(this.#name, before.contents, contents)
    if (changes === '') return 'as it was'
    // If this fails, the next call writes the whole table.
    this.#written = undefined
    await this.#write(['nft', '-f', '-'], changes || replacingTable(this.#name, contents)).catch(
      (thrown) => {
        // nft prints rules in its own words, but keeps their verdict.
        const verdict = contents.rules.at(-1)?.split(' ').at(-1)
        throw listing?.includes(` ${verdict}\n`) ? thrown : new AbsentTable(reasonOf(thrown))
      },
    )
    const stands = await this.#list()
    // If another program removes the table right now, the next call writes it again.
    this.#written = stands === undefined ? undefined : { contents, listing: stands }
    return before === undefined || isIntact ? 'written' : 'restored'
  }

  /** Rejects with a ProgramError. Without nft there is nothing to remove. */
  async remove(): Promise<void> {
    this.#written = undefined
    try {
      if ((await this.#list()) !== undefined) {
        await this.#write(['nft', 'delete', 'table', 'inet', this.#name])
      }
    } catch (thrown) {
      if (!(thrown instanceof ProgramError && thrown.isAbsent)) throw thrown
    }
  }

  /** Without counters. Undefined if the table does not exist. */
  async #list(): Promise<string | undefined> {
    const outcome = await attempt(['nft', '-s', 'list', 'table', 'inet', this.#name])
    if (outcome.exitCode === 0) return outcome.stdout
    if (outcome.stderr.includes('No such file or directory')) return undefined
    throw new ProgramError(`nft list table inet ${this.#name}: ${complaint(outcome)}`, false)
  }
}

/** Replaces the whole table atomically. */
function replacingTable(name: string, { sets, chain, rules }: TableContents): string {
  const table = `table inet ${name}`
  return [
    // Works whether or not the table exists.
    table,
    `delete ${table}`,
    `${table} {`,
    ...sets.map(
      ({ name: set, type, elements }) =>
        `  set ${set} { ${type}; flags interval; ${elements.length === 0 ? '' : `elements = { ${elements.join(', ')} };`} }`,
    ),
    `  chain ${chain} {`,
    ...rules.map((rule) => `    ${rule}`),
    '  }',
    '}',
    '',
  ].join('\n')
}

/** Returns only the changed elements of sets, often one in a thousand. */
function changedElements(name: string, before: TableContents, after: TableContents): string {
  const had = new Map(before.sets.map(({ name: set, elements }) => [set, new Set(elements)]))
  const removals: string[] = []
  const additions: string[] = []
  for (const { name: set, elements } of after.sets) {
    const old = had.get(set) ?? new Set()
    const stay = new Set(elements)
    const gone = [...old].filter((element) => !stay.has(element))
    const added = elements.filter((element) => !old.has(element))
    if (gone.length > 0) removals.push(`delete element inet ${name} ${set} { ${gone.join(', ')} }`)
    if (added.length > 0) additions.push(`add element inet ${name} ${set} { ${added.join(', ')} }`)
  }
  // Removals come first, because a new element may overlap an old one.
  return [...removals, ...additions, ''].join('\n')
}
