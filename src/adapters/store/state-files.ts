/**
 * Recognizes the files that any version of the agent writes to the state directory, to tell them apart from the
 * operator's files.
 */

const names =
  /identity|wireguard-secret|own|known|lists|leases|lock|reserve|docker-network|docker-labels|firewall|kubernetes\.yaml/
    .source
const ofSqlite = '(?:-wal|-shm|-journal)?'

/** Matches a node id. Each file in the `lists` directory is named after one. */
const nodeId = '12D3Koo\\w{45}'

const temporary = new RegExp(`^(?:${names}|${nodeId})(?:\\.[0-9a-f]+)?\\.(\\d+)\\.tmp${ofSqlite}$`)
const lasting = new RegExp(
  `^(?:${names}|leases(?:\\.unreadable-\\d+)?${ofSqlite}|\\.doctor-\\d+-\\d+)$`,
)

export const isStateFile = (name: string): boolean => lasting.test(name) || temporary.test(name)

const ofList = new RegExp(`^${nodeId}(?:\\.[0-9a-f.]+\\.tmp)?$`)

export const isContainerListFile = (name: string): boolean => ofList.test(name)

/** Returns the pid of the process that created a temporary file, or NaN for any other file. */
export const pidFromTemporaryFileName = (name: string): number => Number(temporary.exec(name)?.[1])
