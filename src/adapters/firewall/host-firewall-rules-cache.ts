/** Caches other programs' firewall rules, so that an idle agent neither lists nor parses them. */

import type { Family } from '../../core/ip/address.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { Clock } from '../../ports/clock.ts'
import type { NftChange } from '../../ports/nftables.ts'
import type { BaseChain } from './evaluate-chains.ts'
import {
  maxRulesetDumpLength,
  type RulesetReader,
  readForeignBaseChains,
} from './forwarded-packet.ts'
import { listLegacyIptablesTables } from './iptables-variants.ts'
import { runListing } from './nft-listing.ts'
import { isStarlingTable } from './own-tables.ts'
import { ProgramError } from './program.ts'

/** The minimum interval for polling rules that send no change notifications, such as those of legacy iptables. */
const pollIntervalMs = 15_000
/** Large rule sets are expensive to list, so the pause between two listings grows with their size. */
const relistPauseMs = (characters: number): number => (characters - 50_000) / 10

export class HostFirewallRulesCache {
  readonly #clock: Clock
  readonly #ownTables: readonly NftTableDefinition[]
  readonly #onChange: () => void
  /** The cached output or error of each rule-listing command, keyed by its command line. */
  readonly #listings = new Map<string, string | ProgramError>()
  readonly #chains = new Map<Family, readonly BaseChain[] | undefined>()
  #legacyTableNames = ''
  #isDirty = true
  #polledAt = 0

  /** `onChange` is called when polling finds a rule change for which there was no notification. */
  constructor(clock: Clock, ownTables: readonly NftTableDefinition[], onChange: () => void) {
    this.#ownTables = ownTables
    this.#clock = clock
    this.#onChange = onChange
  }

  /** True if the cache is up to date, and a change of the rules will be noticed without polling. */
  get isCurrent(): boolean {
    return !this.#isDirty && !this.#legacyTableNames.includes('filter')
  }

  markDirty(): void {
    this.#isDirty = true
  }

  /** True if an nftables change may affect how the cached rules treat a packet. */
  isAffectedBy({ table, objectKind }: NftChange): boolean {
    const [, name] = /^(?:ip6?|inet) (.*)/.exec(table) ?? []
    if (name === undefined || isStarlingTable(name, this.#ownTables)) return false
    const isRead = this.#listings.has(`nft --json list table ${table}`)
    return name !== 'nat' || isRead || objectKind === 'base chain'
  }

  /** Discards the cache if the rules have changed. `isWatched` is true while nftables' notifications arrive. */
  async refresh({ isWatched }: { readonly isWatched: boolean }): Promise<void> {
    const now = this.#clock.now()
    const legacyTableNames = await listLegacyIptablesTables()
    let hasChanged = !this.#isDirty && legacyTableNames !== this.#legacyTableNames
    this.#legacyTableNames = legacyTableNames
    const characters = this.#listings.values().reduce((sum, each) => sum + sizeOf(each), 0)
    const isPauseOver = now >= this.#polledAt + relistPauseMs(characters)
    if (isPauseOver && !this.#isDirty && now >= this.#polledAt + pollIntervalMs) {
      hasChanged ||= await this.#poll(isWatched, now)
    }
    this.#isDirty ||= hasChanged
    if (hasChanged) this.#onChange()
    if (!this.#isDirty || !isPauseOver) return
    this.#isDirty = false
    this.#polledAt = now
    this.#listings.clear()
    this.#chains.clear()
  }

  /** Returns undefined if the rules cannot be read. */
  async chains(family: Family): Promise<readonly BaseChain[] | undefined> {
    if (!this.#chains.has(family)) {
      const chains = await readForeignBaseChains(family, this.#ownTables, this.#readCached).catch(
        catchProgramError,
      )
      this.#chains.set(family, chains instanceof ProgramError ? undefined : chains)
    }
    return this.#chains.get(family)
  }

  /** True if a listing has changed. While `isWatched`, skips those whose changes the kernel reports. */
  async #poll(isWatched: boolean, now: number): Promise<boolean> {
    for (const [command, before] of this.#listings) {
      const isSettled =
        typeof before === 'string'
          ? command.includes('nft') && !hasTableFlags(before)
          : before.isProgramMissing || isTooLong(before)
      if (isWatched && isSettled) continue
      this.#polledAt = now
      if (normalizeListing(await runListCommand(command)) !== normalizeListing(before)) return true
    }
    return false
  }

  readonly #readCached: RulesetReader = async (words) => {
    const command = words.join(' ')
    const listing = this.#listings.get(command) ?? (await runListCommand(command))
    this.#listings.set(command, listing)
    if (typeof listing === 'string') return listing
    // Treat a missing nft as an empty rule set. Many Docker hosts have only iptables.
    if (listing.isProgramMissing && words[0] === 'nft') return '{}'
    throw listing
  }
}

function runListCommand(command: string): Promise<string | ProgramError> {
  const [program = '', ...args] = command.split(' ')
  // Leave the elements of sets out, because the cache does not follow their changes.
  const terse = args.includes('table') ? ['--terse'] : []
  return runListing([program, ...args, ...terse], maxRulesetDumpLength).catch(catchProgramError)
}

/** A table with the flag `owner` vanishes without a notification when its program exits. */
const hasTableFlags = (listing: string): boolean => /"table": \{[^}]*"flags"/.test(listing)

function catchProgramError(thrown: unknown): ProgramError {
  if (thrown instanceof ProgramError) return thrown
  throw thrown
}

const isTooLong = ({ message }: ProgramError): boolean => message.endsWith('more than is read')

function sizeOf(listing: string | ProgramError): number {
  if (typeof listing === 'string') return listing.length
  return isTooLong(listing) ? 5 * maxRulesetDumpLength : 0
}

/** Strips timestamps and counters from a listing, so that listings can be compared. */
const normalizeListing = (listing: string | ProgramError): string =>
  String(listing).replaceAll(/^#.*|\[\d+:\d+\]|"(?:packets|bytes)": \d+/gm, '')
