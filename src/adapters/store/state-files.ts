/**
 * Recognizes the files that any version of the agent writes to the state directory, to tell them apart from the
 * operator's files.
 */

const stateFileNamesPattern =
  /identity|wireguard-secret|own|known|lists|leases|lock|reserve|docker-network|docker-labels|compose-projects|compose-[\w.-]+\.(?:resolv|hosts|file)|firewall|kubernetes\.yaml/
    .source
const sqliteSuffixPattern = '(?:-wal|-shm|-journal)?'

/** Matches a node id. Each file in the `lists` directory is named after one. */
const nodeIdPattern = '12D3Koo\\w{45}'

const temporaryFilePattern = new RegExp(
  `^(?:${stateFileNamesPattern}|${nodeIdPattern})(?:\\.[0-9a-f]+)?\\.(\\d+)\\.tmp${sqliteSuffixPattern}$`,
)
const permanentFilePattern = new RegExp(
  `^(?:${stateFileNamesPattern}|leases(?:\\.unreadable-\\d+)?${sqliteSuffixPattern}|\\.doctor-\\d+-\\d+)$`,
)

export const isStateFile = (name: string): boolean =>
  permanentFilePattern.test(name) || temporaryFilePattern.test(name)

const listFilePattern = new RegExp(`^${nodeIdPattern}(?:\\.[0-9a-f.]+\\.tmp)?$`)

export const isContainerListFile = (name: string): boolean => listFilePattern.test(name)

/** Returns the pid of the process that created a temporary file, or NaN for any other file. */
export const pidFromTemporaryFileName = (name: string): number =>
  Number(temporaryFilePattern.exec(name)?.[1])
