/**
 * Keeps a table that is large and changes often. nft needs a second to list 100,000 elements, even without printing
 * them, so `nft monitor` has to tell whether the table is intact.
 */

import type { TableContents, TableObjects } from '../../core/kernel/tables/table.ts'
import { reasonOf } from '../../ports/thrown.ts'
import type { Write } from './program.ts'
import { AbsentTable, listTable, type TableOutcome } from './table.ts'
import { changesOf, refillingTable, replacingTable } from './table-script.ts'

/** Each change begins with an element that comes and goes, by which the monitor's lines are known to be our own. */
const signature = { name: 'signature', type: 'type mark', elements: [] }

export class BusyTable {
  /** The families and names of the table and of its `frames`. */
  readonly #names: readonly string[]
  readonly #write: Write
  #written: readonly TableObjects[] | undefined
  /** The transaction that the monitor is printing. */
  #transaction = { isTouching: false, isSigned: false }
  #isAltered = false
  #isStale = false

  constructor(names: readonly string[], write: Write) {
    this.#names = names
    this.#write = write
  }

  isNamedIn(line: string): boolean {
    return this.#names.some((name) => line.includes(` ${name} `) || line.endsWith(` ${name}`))
  }

  /** Expects each line of the monitor. Returns true if another program may have changed the table. */
  heard(line: string): boolean {
    const transaction = this.#transaction
    if (line.startsWith('# new generation')) {
      const isAltered = transaction.isTouching && !transaction.isSigned
      this.#transaction = { isTouching: false, isSigned: false }
      this.#isAltered ||= isAltered
      return isAltered
    }
    if (!this.isNamedIn(line)) return false
    transaction.isTouching = true
    if (line.startsWith(`add element ${this.#signatureSet} `)) transaction.isSigned = true
    if (!line.startsWith('delete table')) return false
    // The end of a long transaction may be lost, so that its signature covers the next one.
    this.#isStale = true
    return true
  }

  /** `isUntouched`: the monitor has missed nothing. Rejects with a ProgramError or an AbsentTable. */
  async keep(contents: TableContents, { isUntouched = false } = {}): Promise<TableOutcome> {
    const wanted = [
      { sets: [signature, ...contents.sets], chains: contents.chains },
      ...(contents.frames ? [contents.frames] : []),
    ]
    const before = this.#written
    const [wasAltered, isTrusted] = [this.#isAltered, isUntouched && !this.#isStale]
    this.#isAltered = false
    this.#isStale = false
    const isIntact = before && !wasAltered && (isTrusted || (await this.#hasRules(before)))
    if (isIntact) {
      const changes = this.#script(wanted, (name, after, at) =>
        changesOf(name, before[at] ?? after, after),
      )
      if (changes === '') return 'as it was'
      if (await this.#tries(changes, wanted)) return 'written'
    }
    await this.#writeWhole(wanted, contents.sign)
    return before && !isIntact ? 'restored' : 'written'
  }

  async #writeWhole(wanted: readonly TableObjects[], sign: RegExp): Promise<void> {
    this.#written = undefined
    const listings = await this.#list()
    const refill = this.#script(
      wanted,
      (name, objects, at) =>
        `add table ${name}\n${refillingTable(name, listings[at] ?? '', objects)}`,
    )
    if (await this.#tries(refill, wanted)) return
    await this.#commit(this.#script(wanted, replacingTable), wanted).catch((thrown) => {
      throw sign.test(listings[0] ?? '') ? thrown : new AbsentTable(reasonOf(thrown))
    })
  }

  /** A failure needs no report, because the caller goes on with a command that assumes less. */
  #tries(script: string, wanted: readonly TableObjects[]): Promise<boolean> {
    return this.#commit(script, wanted).then(
      () => true,
      () => false,
    )
  }

  async #commit(script: string, wanted: readonly TableObjects[]): Promise<void> {
    const set = this.#signatureSet
    const lines = [
      `add table ${this.#names[0]}`,
      `add set ${set} { ${signature.type}; }`,
      `add element ${set} { 1 }`,
      `delete element ${set} { 1 }`,
      script,
    ]
    await this.#write(['nft', '-f', '-'], lines.join('\n'))
    this.#written = wanted
  }

  async #hasRules(written: readonly TableObjects[]): Promise<boolean> {
    const listings = await this.#list()
    return written.every(({ chains }, at) => {
      const lines = chains.reduce((sum, { base, rules }) => sum + rules.length + (base ? 1 : 0), 0)
      const listed = listings[at]?.match(/^\tchain .*?^\t\}/gms)?.join('\n')
      return listed?.match(/^\t\t/gm)?.length === lines
    })
  }

  #list(): Promise<(string | undefined)[]> {
    return Promise.all(this.#names.map((name) => listTable(name, '-t')))
  }

  #script(
    wanted: readonly TableObjects[],
    commands: (name: string, objects: TableObjects, at: number) => string,
  ): string {
    return wanted.map((objects, at) => commands(this.#names[at] ?? '', objects, at)).join('')
  }

  get #signatureSet(): string {
    return `${this.#names[0]} ${signature.name}`
  }
}
