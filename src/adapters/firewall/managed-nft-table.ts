/**
 * Keeps one nftables table in its desired state. Normally it writes only the difference from its last write. After
 * another program has changed the table, it rewrites the whole table.
 */

import { flattenTableParts, prepareTablesForDiff } from '../../core/kernel/tables/parts.ts'
import type {
  NftSetElements,
  NftTableContents,
  NftTableDefinition,
  NftTableObjects,
} from '../../core/kernel/tables/table.ts'
import { memoized } from '../../core/step/memoized.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { hasLargeForeignIntervalSet } from './nft-listing.ts'
import {
  type FirewallCommandRunner,
  firstErrorLine,
  ignoreMissingProgram,
  ProgramExitError,
  ProgramTimeoutError,
  runProgram,
  runProgramAllowingNonzeroExit,
} from './program.ts'
import {
  scriptToApplyTableDiff,
  scriptToReplaceTable,
  scriptToRewriteTableInPlace,
  withCurrentPacketCounters,
} from './table-script.ts'

export type TableWriteOutcome = 'as it was' | 'written' | 'restored'

/** A write has failed, and the kernel has no table with the rule `NftTableContents.marker`. */
export class TableMissingError extends Error {}

export class ManagedNftTable {
  /** The family and name, such as `inet starling`, and those of the layer-2 companion if there is one. */
  readonly #names: readonly string[]
  readonly #write: FirewallCommandRunner
  /** What we last wrote to each table in `#names`. Another program may have changed the tables since. */
  #lastWritten: readonly NftTableObjects[] | undefined
  #isInDoubt = false
  /** The sets that another program has changed. Undefined if no foreign change is pending repair. */
  #alteredSets: Set<string> | undefined

  constructor(names: readonly string[], write: FirewallCommandRunner = runProgram) {
    this.#names = names
    this.#write = write
  }

  /** True if another program or a failed write may have made the table differ from our last write. */
  get needsRepair(): boolean {
    return (this.#isInDoubt || this.#alteredSets !== undefined) && this.#lastWritten !== undefined
  }

  /** Called when another program may have changed anything in the table. */
  markInDoubt(): void {
    this.#isInDoubt = true
  }

  /** Called when another program has changed the table. All but `sets` are known to be intact. */
  markAltered(sets: readonly string[]): void {
    this.#alteredSets = new Set([...(this.#alteredSets ?? []), ...sets])
  }

  /** Returns the rules that the kernel has in the table, or none if they cannot be listed. */
  async listRules(): Promise<string[]> {
    const listings = await Promise.all(this.#names.map((name) => listTable(name).catch(() => '')))
    const chains = listings.join('').matchAll(/^\tchain .*?^\t\}/gms)
    return [...chains].flatMap(([chain]) => chain.match(/(?<=^\t\t).*/gm) ?? [])
  }

  /** Brings the table to `contents`. Rejects with a ProgramError or a TableMissingError. */
  async reconcile(contents: NftTableContents): Promise<TableWriteOutcome> {
    const wanted = contents.frames ? [contents, contents.frames] : [contents]
    const before = this.#lastWritten
    if (before && !this.needsRepair) {
      const changes = this.#buildScript(wanted, (name, after, at) =>
        scriptToApplyTableDiff(name, ...prepareTablesForDiff(before[at] ?? after, after)),
      )
      if (changes === '') return 'as it was'
      if (!(await isFullRewriteFaster(changes, before))) {
        if (await this.#commit(changes, wanted).then(() => true, ignoreRejectedScript))
          return 'written'
        // nft rejected the incremental update, so rewrite the whole table. This can happen with old nft versions,
        // which cannot delete an interval and add an overlapping one in the same transaction.
        this.#isInDoubt = true
      }
    }
    const altered = this.#alteredSets
    // List the nftables sets that no other program has changed, so that the rewrite can skip them. Refilling a set of
    // 100,000 elements takes seconds.
    const intact = (this.#isInDoubt ? undefined : before)?.map((objects) =>
      flattenTableParts(objects).sets.filter(({ name }) => !altered?.has(name)),
    )
    // Reset the "needs repair" state before the write. Another program may change the tables during the write, and a
    // reset afterwards would forget that change.
    this.#isInDoubt = false
    this.#alteredSets = undefined
    await this.#rewriteTables(wanted, intact ?? [], contents.marker).catch((thrown) => {
      this.#isInDoubt = true
      this.#alteredSets ??= altered
      throw thrown
    })
    return before && altered ? 'restored' : 'written'
  }

  /** `intact` has each table's sets that nobody has changed since our last write. */
  async #rewriteTables(
    wanted: readonly NftTableObjects[],
    intact: readonly NftTableObjects['sets'][],
    marker: RegExp,
  ): Promise<void> {
    const listings = await Promise.all(this.#names.map(listObjects))
    const whole = wanted.map(flattenTableParts)
    const counts = await Promise.all(
      whole.map((objects, at) => this.#listSetsWithCounters(objects, at)),
    )
    const unchanged = await Promise.all(
      whole.map(
        ({ sets }, at) => intact[at] ?? findUnchangedLargeSets(this.#names[at] ?? '', sets),
      ),
    )
    const refill = this.#buildScript(whole, (name, objects, at) => {
      const listing = listings[at]
      if (listing === undefined) return scriptToReplaceTable(name, objects)
      return scriptToRewriteTableInPlace(
        name,
        listing,
        withCurrentPacketCounters(objects, counts[at] ?? new Map()),
        unchanged[at] ?? [],
      )
    })
    await this.#commit(refill, wanted)
      .catch((thrown) => {
        ignoreRejectedScript(thrown)
        const replace = this.#buildScript(whole, scriptToReplaceTable)
        if (replace === refill) throw thrown
        // The in-place rewrite failed, so delete and recreate the table. Another program or an earlier run may have
        // declared a set or chain incompatibly.
        return this.#commit(replace, wanted)
      })
      .catch(async (thrown) => {
        const isAbsent = await listTable(this.#names[0] ?? '').then(
          (listing) => !marker.test(listing ?? ''),
          () => false,
        )
        throw isAbsent ? new TableMissingError(errorMessageOf(thrown)) : thrown
      })
  }

  /** Lists the sets whose elements have counters, so that the counts survive a rewrite. A restart resets them. */
  async #listSetsWithCounters({ sets }: NftTableObjects, at: number): Promise<Map<string, string>> {
    if (!this.#lastWritten) return new Map()
    const table = this.#names[at]
    const listings = sets
      .filter(({ type, elements }) => type.endsWith('; counter') && elements.length > 0)
      .map(async ({ name }) => {
        const listed = await runProgramAllowingNonzeroExit(['nft', `list set ${table} ${name}`])
        return [name, listed.stdout] as const
      })
    return new Map(await Promise.all(listings))
  }

  async #commit(script: string, wanted: readonly NftTableObjects[]): Promise<void> {
    await this.#write(['nft', '-f', '-'], script)
    this.#lastWritten = wanted
  }

  #buildScript(
    wanted: readonly NftTableObjects[],
    commands: (name: string, objects: NftTableObjects, at: number) => string,
  ): string {
    return wanted.map((objects, at) => commands(this.#names[at] ?? '', objects, at)).join('')
  }
}

const intervalsMax = 10_000

/**
 * True if rewriting the whole table would be faster than running the incremental update `script`. Updates can be slow,
 * because nft 1.0.6 reads all of the host's interval sets just to change an element (60 ms for 10,000 intervals).
 */
const isFullRewriteFaster = async (
  script: string,
  tables: readonly NftTableObjects[],
): Promise<boolean> =>
  /^\w+ element /m.test(script) &&
  (countAllIntervals(tables) > intervalsMax || (await hasLargeForeignIntervalSet()))

const countAllIntervals = (all: readonly NftTableObjects[]): number =>
  all.reduce((sum, objects) => sum + countIntervals(objects), 0)

const countIntervals = memoized(({ sets, parts = [] }: NftTableObjects): number =>
  sets.reduce(
    (sum, { type, elements }) => sum + (type.includes('interval') ? elements.length : 0),
    countAllIntervals(parts),
  ),
)

/** Below this range a refill is harmless, and above it nft needs too much memory for a listing. */
const comparedElements = { min: 256, max: 50_000 } as const

/**
 * The kernel does not give up its core while it refills a set, which takes 12 ms for 1,000 intervals. Containers'
 * lookups would wait meanwhile, and they do not wait for a listing.
 */
async function findUnchangedLargeSets(
  table: string,
  sets: NftTableObjects['sets'],
): Promise<NftTableObjects['sets']> {
  const large = sets.filter(({ elements }) => elements.length >= comparedElements.min)
  const total = sets.reduce((sum, { elements }) => sum + elements.length, 0)
  if (large.length === 0 || total > comparedElements.max) return []
  // The rewrite also repairs a table that cannot be listed.
  const listed = await listSets(table).catch(ignoreRejectedScript)
  return large.filter(({ name, elements }) => {
    const found = listed ? listed.get(name) : undefined
    // nft lists a prefix of one address without its length.
    const isListed = (each: string) => found?.has(each.replace(/(?<=\.\d+)\/32$|\/128$/, ''))
    return found?.size === elements.length && elements.every(isListed)
  })
}

/** Rethrows unless nft has rejected the script, in which case the caller can try a full rewrite. */
function ignoreRejectedScript(thrown: unknown): false {
  if (thrown instanceof ProgramExitError) return false
  throw thrown
}

/**
 * Lists a table's sets, maps and chains, or returns undefined if it has none. This is faster than `list table`, for
 * which nft 1.0.6 reads all set elements.
 */
async function listObjects(table: string): Promise<string | undefined> {
  const commands = ['sets', 'maps', 'chains'].map((kind) => `list ${kind} ${table.split(' ')[0]}`)
  // If these `list` commands fail, fall back to `list table`. They read every table of the address family, and nft can
  // crash if any table has a set that a newer nft version created.
  const listed = await runProgram(['nft', '-t', '--numeric-priority', commands.join('; ')]).catch(
    (thrown) => {
      if (thrown instanceof ProgramTimeoutError) throw thrown
    },
  )
  if (listed === undefined) return listTable(table)
  const parts = listed.split(/^table /m).filter((part) => part.startsWith(`${table} {`))
  return parts.length > 0 ? parts.join('') : undefined
}

/** Returns undefined if the table does not exist. */
async function listTable(
  table: string,
  { withElements = false } = {},
): Promise<string | undefined> {
  const command = ['nft', withElements ? '-sy' : '-sty', 'list', 'table'] as const
  const outcome = await runProgramAllowingNonzeroExit([...command, ...table.split(' ')])
  if (outcome.exitCode === 0) return outcome.stdout
  if (outcome.stderr.includes('No such file or directory')) return undefined
  throw new ProgramExitError(`nft list table ${table}: ${firstErrorLine(outcome)}`)
}

/** Reads the sets of a table. Returns undefined if it does not exist. On any other error, rejects with a ProgramError. */
export const readTableSets = (
  name: string,
  table: NftTableDefinition,
): Promise<NftSetElements | undefined> => listSets(kernelTableNames(name, table)[0] ?? '')

async function listSets(table: string): Promise<NftSetElements | undefined> {
  const listed = await listTable(table, { withElements: true })
  if (listed === undefined) return undefined
  const sets = listed.matchAll(/^\tset (\S+) \{[^{}]*(?:elements = \{([^}]*)\}\s*)?\}/gm)
  return new Map(
    sets.map(([, set = '', elements]) => [
      set,
      new Set(elements?.split(',').map((element) => element.trim())),
    ]),
  )
}

/** Returns the family and name of each kernel table that makes up a `NftTableDefinition`. */
export const kernelTableNames = (name: string, { suffix, frames }: NftTableDefinition): string[] =>
  ['inet', ...(frames ? [frames] : [])].map((family) => `${family} ${name}${suffix}`)

/** Does nothing if the table does not exist, or nft is not installed. */
export async function removeTable(
  name: string,
  table: NftTableDefinition,
  write: FirewallCommandRunner = runProgram,
): Promise<void> {
  for (const each of kernelTableNames(name, table)) {
    if ((await listTable(each).catch(ignoreMissingProgram)) !== undefined)
      await write(['nft', 'delete', 'table', ...each.split(' ')])
  }
}
