/**
 * Stores the containers' address leases in a SQLite file. `commit` returns once a whole batch of changes is durable.
 */

import { chmodSync, closeSync, fsyncSync, openSync, renameSync, rmSync, statSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import { DatabaseSync, type StatementSync } from 'node:sqlite'
import type {
  Lease,
  LeaseChange,
  LeaseSource,
  ReleasedAddress,
  StoredLeases,
} from '../../core/addresses/lease.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import { unreachable } from '../../core/step/invariant.ts'
import { temporaryPathOf } from './durable-file.ts'
import {
  leaseMetadataKinds,
  type SerializedLeaseDetails,
  serializeLeaseDetails,
  withStoredLeaseDetails,
} from './lease-details.ts'
import { errnoNameOrMessage, LeaseFileError, leaseFileError } from './store-error.ts'

/** The SQLite application id: "STLG" in ASCII. */
const sqliteApplicationId = 0x53_54_4c_47
const formatVersion = 1
/** SQLite's busy timeout. With 0, opening fails at once if another process is using the file. */
const busyTimeoutMs = 0

const schema = `
  CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
  CREATE TABLE leases (
    address TEXT PRIMARY KEY,
    subnet TEXT NOT NULL,
    door TEXT NOT NULL,
    network TEXT NOT NULL,
    id TEXT NOT NULL,
    ifname TEXT NOT NULL,
    name TEXT NOT NULL,
    since_ms INTEGER NOT NULL,
    boot_id TEXT NOT NULL,
    netns_path TEXT NOT NULL,
    netns_inode TEXT NOT NULL,
    seen_by TEXT NOT NULL,
    mac TEXT NOT NULL,
    -- NULL while it is held; the row of a released address is its last lease.
    released_ms INTEGER
  ) STRICT, WITHOUT ROWID;
`

export class LeaseDatabase {
  readonly #database: DatabaseSync
  readonly #upsertLease: StatementSync
  readonly #markReleased: StatementSync
  readonly #deleteLease: StatementSync
  readonly #updateSeenBy: StatementSync
  readonly #setMeta: StatementSync
  readonly #deleteMeta: StatementSync
  readonly #updateBatchNumber: StatementSync
  #lastBatchNumber: number

  /**
   * Opens the lease database. A missing file is created, unless `options.mustExist` is set. Throws a StoreError if the
   * file is required but missing, is damaged, or belongs to another node.
   */
  static open(options: LeaseDatabaseOptions): LeaseDatabase {
    const { file, mustExist } = options
    const fileExists = statSync(file, { throwIfNoEntry: false }) !== undefined
    if (!fileExists && mustExist) throw leaseFileError('missing', file, '')
    let database: DatabaseSync | undefined
    try {
      if (!fileExists) createDatabaseFile(options)
      database = connect(file)
      // An empty file holds no lease, so the database is created again.
      if (!mustExist && isEmpty(database)) {
        database.close()
        database = undefined
        rmSync(file)
        createDatabaseFile(options)
        database = connect(file)
      }
      validateDatabase(database, options)
      return new LeaseDatabase(database)
    } catch (error) {
      database?.close()
      throw error instanceof LeaseFileError ? error : sqliteError(file, error)
    }
  }

  private constructor(database: DatabaseSync) {
    this.#database = database
    this.#upsertLease = database.prepare(
      'INSERT OR REPLACE INTO leases VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, NULL)',
    )
    this.#markReleased = database.prepare('UPDATE leases SET released_ms = ? WHERE address = ?')
    this.#deleteLease = database.prepare('DELETE FROM leases WHERE address = ?')
    this.#updateSeenBy = database.prepare('UPDATE leases SET seen_by = ? WHERE address = ?')
    this.#setMeta = database.prepare('INSERT OR REPLACE INTO meta VALUES (?, ?)')
    this.#deleteMeta = database.prepare('DELETE FROM meta WHERE key = ?')
    this.#updateBatchNumber = database.prepare("UPDATE meta SET value = ? WHERE key = 'batch'")
    this.#lastBatchNumber = Number(readMetaTable(database).get('batch'))
  }

  get lastBatchNumber(): number {
    return this.#lastBatchNumber
  }

  /**
   * Writes the changes and `batchNumber` in one transaction. The write may have succeeded even if this throws. To find
   * out, reopen the file and check its batch number.
   */
  commit(changes: readonly LeaseChange[], batchNumber: number): void {
    this.#database.exec('BEGIN IMMEDIATE')
    for (const change of changes) this.#apply(change)
    this.#updateBatchNumber.run(String(batchNumber))
    this.#database.exec('COMMIT')
    this.#lastBatchNumber = batchNumber
  }

  read(): StoredLeases {
    const rows = this.#database.prepare('SELECT * FROM leases ORDER BY released_ms, address').all()
    const leases: Lease[] = []
    const resting: ReleasedAddress[] = []
    const meta = readMetaTable(this.#database)
    for (const row of rows) {
      const plain = leaseFromRow(row)
      const lease =
        plain &&
        withStoredLeaseDetails(plain, {
          names: meta.get(metaKeyOf('names', plain)),
          details: meta.get(metaKeyOf('details', plain)),
        })
      if (!lease)
        throw leaseFileError(
          'damaged',
          this.#database.location() ?? '',
          `row ${String(row.address)}`,
        )
      if (row.released_ms === null) leases.push(lease)
      else resting.push({ lease, releasedAtMs: Number(row.released_ms) })
    }
    return { leases, resting }
  }

  close(): void {
    try {
      this.#database.close()
    } catch {
      // Ignore the error: the file is closed when the process exits.
    }
  }

  #apply(change: LeaseChange): void {
    switch (change.type) {
      case 'grant': {
        const { address, subnet, attachment, name, sinceMs, witness, seenBy, mac } = change.lease
        const { door, network, id, ifname } = attachment
        this.#upsertLease.run(
          ...[address.text, subnet.text, door, network, id, ifname, name, sinceMs],
          ...[witness.bootId, witness.path, witness.inode, seenBy, mac],
        )
        return this.#storeDetails(change.lease)
      }
      case 'details':
        return this.#storeDetails(change.lease)
      case 'release':
        this.#markReleased.run(change.releasedAtMs, change.address.text)
        return
      case 'seen':
        this.#updateSeenBy.run(change.by, change.address.text)
        return
      case 'forget':
        this.#deleteLease.run(change.address.text)
        for (const kind of leaseMetadataKinds) this.#deleteMeta.run(metaKeyOf(kind, change))
        return
      default:
        return unreachable(change)
    }
  }

  #storeDetails(lease: Lease): void {
    const texts = serializeLeaseDetails(lease)
    for (const kind of leaseMetadataKinds) {
      const text = texts[kind]
      if (text) this.#setMeta.run(metaKeyOf(kind, lease), text)
      else this.#deleteMeta.run(metaKeyOf(kind, lease))
    }
  }
}

const metaKeyOf = (
  kind: keyof SerializedLeaseDetails,
  { address }: Pick<Lease, 'address'>,
): string => `${kind} ${address.text}`

function connect(file: string): DatabaseSync {
  const database = new DatabaseSync(file, { timeout: busyTimeoutMs })
  try {
    // Set EXCLUSIVE locking before WAL mode. In that order SQLite needs no shared memory, and a second agent that opens
    // the file fails at once.
    const pragmas =
      'PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;'
    database.exec(pragmas)
    return database
  } catch (error) {
    database.close()
    throw error
  }
}

/** Creates the database atomically: a crash leaves either the complete file or none. */
function createDatabaseFile({ file, owner }: LeaseDatabaseOptions): void {
  const directory = dirname(file)
  const temporary = temporaryPathOf({ directory, name: basename(file) })
  try {
    const database = new DatabaseSync(temporary)
    try {
      chmodSync(temporary, 0o600)
      database.exec(
        `PRAGMA synchronous = FULL; BEGIN; PRAGMA application_id = ${sqliteApplicationId}; PRAGMA user_version = ${formatVersion};${schema}`,
      )
      const insert = database.prepare('INSERT INTO meta VALUES (?, ?)')
      insert.run('owner', owner)
      insert.run('batch', '0')
      database.exec('COMMIT')
    } finally {
      database.close()
    }
    renameSync(temporary, file)
    const handle = openSync(directory, 'r')
    fsyncSync(handle)
    closeSync(handle)
  } catch (error) {
    for (const suffix of ['', '-journal']) rmSync(`${temporary}${suffix}`, { force: true })
    throw error
  }
}

const isEmpty = (database: DatabaseSync): boolean =>
  database.prepare('SELECT 1 FROM sqlite_schema').get() === undefined

function validateDatabase(database: DatabaseSync, { file, owner }: LeaseDatabaseOptions): void {
  const pragma = (name: string) => Object.values(database.prepare(`PRAGMA ${name}`).get() ?? {})[0]
  if (pragma('application_id') !== sqliteApplicationId) {
    throw leaseFileError('damaged', file, 'it is not a starling file')
  }
  const version = Number(pragma('user_version'))
  if (version > formatVersion) throw leaseFileError('newer-version', file, `format ${version}`)
  const found = pragma('quick_check')
  if (found !== 'ok') throw leaseFileError('damaged', file, String(found).split('\n')[0] ?? '')
  const meta = readMetaTable(database)
  if (meta.get('owner') !== owner)
    throw leaseFileError('foreign-key', file, meta.get('owner') ?? '')
}

const readMetaTable = (database: DatabaseSync): ReadonlyMap<string, string> =>
  new Map(
    database
      .prepare('SELECT key, value FROM meta')
      .all()
      .map(({ key, value }) => [String(key), String(value)]),
  )

const leaseSources: readonly string[] = ['cni', 'docker', 'grpc', 'manual'] satisfies LeaseSource[]

const textColumns = [
  ...['address', 'subnet', 'door', 'network', 'id', 'ifname', 'name'],
  ...['boot_id', 'netns_path', 'netns_inode', 'seen_by', 'mac'],
] as const

/** Converts a database row to a lease. Returns undefined if the row is invalid. */
export function leaseFromRow(row: Readonly<Record<string, unknown>>): Lease | undefined {
  if (textColumns.some((column) => typeof row[column] !== 'string')) return undefined
  const text = (column: (typeof textColumns)[number]) => row[column] as string
  const address = parseAddress(text('address'))
  const subnet = parsePrefix(text('subnet'))
  if (!(address && subnet && leaseSources.includes(text('door')))) return undefined
  if (!Number.isSafeInteger(row.since_ms)) return undefined
  return {
    attachment: {
      door: text('door') as LeaseSource,
      network: text('network'),
      id: text('id'),
      ifname: text('ifname'),
    },
    address,
    subnet,
    name: text('name'),
    sinceMs: Number(row.since_ms),
    witness: { bootId: text('boot_id'), path: text('netns_path'), inode: text('netns_inode') },
    seenBy: text('seen_by'),
    mac: text('mac'),
  }
}

/** The SQLite codes that mean bad contents rather than a faulty disk: CORRUPT and NOTADB. */
const corruptionErrorCodes = [11, 26]

function sqliteError(file: string, error: unknown): LeaseFileError {
  const code = error instanceof Error && 'errcode' in error ? Number(error.errcode) & 0xff : 0
  const kind = corruptionErrorCodes.includes(code) ? 'damaged' : 'unreadable'
  return leaseFileError(kind, file, errnoNameOrMessage(error))
}

export interface LeaseDatabaseOptions {
  readonly file: string
  readonly owner: string
  /** True if leases were granted before, in which case a missing file means data loss. */
  readonly mustExist: boolean
}

export type LeaseWorkerRequest = {
  /**
   * `commit` writes `changes` to the current database. `replace` moves an unreadable database aside, and writes
   * `changes` to a new one.
   */
  readonly type: 'commit' | 'replace'
  readonly changes: readonly LeaseChange[]
}

export type LeaseWorkerMessage =
  | { readonly type: 'opened'; readonly stored: StoredLeases }
  /** The file could not be read, and was left untouched. */
  | { readonly type: 'unreadable'; readonly reason: string }
  /** The result of a commit. If `error` is absent, the changes are safely on disk. */
  | { readonly type: 'committed'; readonly error?: string | undefined }
  /**
   * The last commit may or may not have been stored. The worker cannot tell until the database file is readable again.
   */
  | { readonly type: 'stuck'; readonly reason: string }
