/** Keeps one nftables table in its wanted state. */

import type { Table, TableContents } from '../../core/kernel/tables/table.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { attempt, complaint, ProgramError, run, unlessMissing, type Write } from './program.ts'
import { changesOf, refillingTable, replacingTable } from './table-script.ts'

export type TableOutcome = 'as it was' | 'written' | 'restored'

/** The table was seen to be missing or without its main rule, and could not be written. */
export class AbsentTable extends Error {}

export class KeptTable {
  readonly #name: string
  readonly #write: Write
  /** The last written contents, and how nft lists them. */
  #written: { readonly contents: TableContents; readonly listing: string } | undefined

  constructor(name: string, write: Write = run) {
    this.#name = `inet ${name}`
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

  /** Without what packets change. Undefined if the table does not exist. */
  async #list(): Promise<string | undefined> {
    return (await listTable(this.#name, '-s'))?.replaceAll(expiringElements, '$1')
  }
}

/** Later versions of nft also print their number. */
const expiringElements = /(\n\t\ttimeout \w+)\n\t\telements = \{[^}]*\}|\s+# count \d+/g

/** `table`: its family and name. Returns undefined if it does not exist. Rejects with a ProgramError. */
export async function listTable(table: string, flags: string): Promise<string | undefined> {
  const outcome = await attempt(['nft', flags, 'list', 'table', ...table.split(' ')])
  if (outcome.exitCode === 0) return outcome.stdout
  if (outcome.stderr.includes('No such file or directory')) return undefined
  throw new ProgramError(`nft list table ${table}: ${complaint(outcome)}`, false)
}

/** Returns the family and name of each table in the kernel. */
export const kernelNames = (name: string, { suffix, filtersBridge }: Table): string[] =>
  ['inet', ...(filtersBridge ? ['bridge'] : [])].map((family) => `${family} ${name}${suffix}`)

/** Rejects with a ProgramError. Without nft there is nothing to remove. */
export async function removeTable(name: string, table: Table, write: Write = run): Promise<void> {
  for (const each of kernelNames(name, table)) {
    if ((await listTable(each, '-t').catch(unlessMissing)) !== undefined)
      await write(['nft', 'delete', 'table', ...each.split(' ')])
  }
}
