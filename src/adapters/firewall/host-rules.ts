/** Caches other programs' firewall rules, so that an idle agent neither lists nor parses them. */

import type { Family } from '../../core/ip/address.ts'
import type { Clock } from '../../ports/clock.ts'
import { legacyTables } from './flavours.ts'
import { chainsOf, charactersMax, type Read } from './forwarded.ts'
import { trustMs } from './monitor.ts'
import { isOwnTable } from './own-tables.ts'
import { ProgramError, run } from './program.ts'
import type { BaseChain } from './verdict.ts'

/** Minimum time between two listings of rules that change without a notification. */
const pollMs = 15_000
/** A large rule set is listed less often: a megabyte every 95 s. */
const restMsOf = (characters: number): number => (characters - 50_000) / 10

export class HostRules {
  readonly #clock: Clock
  readonly #changed: () => void
  /** The output of each command. */
  readonly #listings = new Map<string, string | ProgramError>()
  readonly #chains = new Map<Family, readonly BaseChain[] | undefined>()
  #legacy = ''
  #isDirty = true
  #polledAt = 0
  /** When all commands last ran. */
  #listedAt = 0

  /** `changed` is called for changes that only polling finds. */
  constructor(clock: Clock, changed: () => void) {
    this.#clock = clock
    this.#changed = changed
  }

  /** True if the cache is up to date, and `nft monitor` would tell of a change. */
  get isCurrent(): boolean {
    return !this.#isDirty && !this.#legacy.includes('filter')
  }

  markDirty(): void {
    this.#isDirty = true
  }

  /** True if a line of `nft monitor` may change a verdict. Elements cannot, because named sets are not read. */
  concerns(line: string): boolean {
    const [, family, table] = /^\w+ (?:table|chain|rule) (ip6?|inet) (\S+)/.exec(line) ?? []
    if (table === undefined || isOwnTable(table)) return false
    const isRead = this.#listings.has(`nft --json list table ${family} ${table}`)
    return table !== 'nat' || isRead || line.includes('type filter')
  }

  /** Drops the cache if the rules have changed. `watchedSince`: from when `nft monitor` has seen every change. */
  async refresh(watchedSince: number): Promise<void> {
    const now = this.#clock.now()
    const legacy = (await Promise.all([legacyTables(4), legacyTables(6)])).join(';')
    let hasChanged = !this.#isDirty && legacy !== this.#legacy
    this.#legacy = legacy
    const characters = this.#listings.values().reduce((sum, each) => sum + sizeOf(each), 0)
    const isRested = now >= this.#polledAt + restMsOf(characters)
    if (isRested && !this.#isDirty && now >= this.#polledAt + pollMs) {
      hasChanged ||= await this.#poll(watchedSince, now)
    }
    this.#isDirty ||= hasChanged
    if (hasChanged) this.#changed()
    if (!this.#isDirty || !isRested) return
    this.#isDirty = false
    this.#polledAt = now
    this.#listedAt = now
    this.#listings.clear()
    this.#chains.clear()
  }

  /** Undefined if the rules cannot be read. */
  async chains(family: Family): Promise<readonly BaseChain[] | undefined> {
    if (!this.#chains.has(family)) {
      const chains = await chainsOf(family, this.#read).catch(asValue)
      this.#chains.set(family, chains instanceof ProgramError ? undefined : chains)
    }
    return this.#chains.get(family)
  }

  /** Repeats the commands that failed or whose output may have changed unnoticed. Returns true if one differs. */
  async #poll(watchedSince: number, now: number): Promise<boolean> {
    const isWatched = watchedSince <= this.#listedAt && now < this.#listedAt + trustMs
    if (!isWatched) this.#listedAt = now
    for (const [command, before] of this.#listings) {
      const isSettled =
        typeof before === 'string' ? command.includes('nft') : before.isAbsent || isTooLong(before)
      if (isWatched && isSettled) continue
      this.#polledAt = now
      if (essenceOf(await list(command)) !== essenceOf(before)) return true
    }
    return false
  }

  readonly #read: Read = async (words) => {
    const command = words.join(' ')
    const listing = this.#listings.get(command) ?? (await list(command))
    this.#listings.set(command, listing)
    if (typeof listing === 'string') return listing
    // Many Docker hosts have iptables without nft.
    if (listing.isAbsent && words[0] === 'nft') return '{}'
    throw listing
  }
}

function list(command: string): Promise<string | ProgramError> {
  const [program = '', ...args] = command.split(' ')
  return run([program, ...args], '', charactersMax).catch(asValue)
}

function asValue(thrown: unknown): ProgramError {
  if (thrown instanceof ProgramError) return thrown
  throw thrown
}

const isTooLong = ({ message }: ProgramError): boolean => message.endsWith('more than is read')

function sizeOf(listing: string | ProgramError): number {
  if (typeof listing === 'string') return listing.length
  return isTooLong(listing) ? 5 * charactersMax : 0
}

/** Omits dates and counters. */
const essenceOf = (listing: string | ProgramError): string =>
  String(listing).replaceAll(/^#.*|\[\d+:\d+\]|"(?:packets|bytes)": \d+/gm, '')
