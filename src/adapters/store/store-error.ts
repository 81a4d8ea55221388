/** Errors about the state directory. Each message names the affected file and suggests a fix. */

import { CodedError, errorCodeOf, errorMessageOf } from '../../ports/errors.ts'

export type StoreErrorCode =
  /** The file is truncated or altered, or was not written by a starling agent. */
  | 'damaged'
  /** A newer version wrote the file. */
  | 'newer-version'
  /** An agent with another identity wrote the file. */
  | 'foreign-key'
  /** State files exist, but the identity file is missing. */
  | 'missing-identity'
  | 'unreadable'
  | 'unwritable'

export class StoreError extends CodedError<StoreErrorCode> {
  readonly file: string

  constructor(code: StoreErrorCode, { file, what, fix }: Record<'file' | 'what' | 'fix', string>) {
    super(code, `${file} ${what}: ${fix}`)
    this.file = file
  }
}

type ContentErrorCode = 'damaged' | 'newer-version' | 'foreign-key'

/**
 * Builds the error for a file with unusable contents. Depending on `code`, `detail` is the kind of damage, the format
 * version or the node that owns the file.
 */
export const invalidContentError = (
  code: ContentErrorCode,
  file: string,
  detail: string,
): StoreError =>
  new StoreError(code, {
    file,
    what: contentErrorMessages[code](detail),
    fix: `${contentErrorFixes[code]}, or ${fileRemovalAdvice(file)}`,
  })

const contentErrorMessages: Readonly<Record<ContentErrorCode, (fact: string) => string>> = {
  damaged: (why) => `is damaged (${why})`,
  'newer-version': (version) => `was written by a newer starling (${version})`,
  'foreign-key': (owner) => `belongs to another identity (${owner})`,
}

const contentErrorFixes: Readonly<Record<ContentErrorCode, string>> = {
  damaged: 'restore it from a backup',
  'newer-version': 'run that version',
  'foreign-key': 'restore the identity file that it was written with',
}

export const unreadableFileError = (file: string, thrown: unknown): StoreError =>
  systemError('unreadable', file, thrown)

export const unwritableFileError = (file: string, thrown: unknown): StoreError =>
  systemError('unwritable', file, thrown)

/**
 * Builds the error for an unusable lease file. Until the problem is fixed, the agent grants no addresses, because it
 * cannot tell which are already in use.
 */
export function leaseFileError(
  code: LeaseFileErrorCode,
  file: string,
  detail: string,
): LeaseFileError {
  return new LeaseFileError(`${file} ${leaseProblems[code](detail)}: ${leaseFixes[code]}`)
}

export type LeaseFileErrorCode =
  | 'damaged'
  | 'newer-version'
  | 'foreign-key'
  | 'missing'
  | 'unreadable'

export class LeaseFileError extends Error {}

const leaseProblems: Readonly<Record<LeaseFileErrorCode, (fact: string) => string>> = {
  ...contentErrorMessages,
  missing: () => 'is gone, though addresses were granted',
  unreadable: (why) => `cannot be read (${why})`,
}

const rebuildLeasesAdvice =
  'restore it from a backup, or rebuild it from the running containers: starling ip adopt'

const leaseFixes: Readonly<Record<LeaseFileErrorCode, string>> = {
  damaged: rebuildLeasesAdvice,
  'newer-version': 'run that version',
  'foreign-key': `it came with a copied state directory: ${rebuildLeasesAdvice}`,
  missing: rebuildLeasesAdvice,
  unreadable: 'check the permissions and the disk',
}

function systemError(code: 'unreadable' | 'unwritable', file: string, thrown: unknown): StoreError {
  const name = errnoNameOrMessage(thrown)
  const what = `cannot be ${code === 'unreadable' ? 'read' : 'written'} (${name})`
  return new StoreError(code, { file, what, fix: fixesByErrno.get(name) ?? 'check the disk' })
}

/** Returns the system's name of an error, such as ENOSPC, or else its message. */
export const errnoNameOrMessage = (thrown: unknown): string =>
  /^E[A-Z]+$/.test(errorCodeOf(thrown)) ? errorCodeOf(thrown) : errorMessageOf(thrown)

const permissionAdvice = 'give the user that the agent runs as permission, or run it as root'
const diskSpaceAdvice = 'free space on its filesystem'

const fixesByErrno = new Map([
  ['EACCES', permissionAdvice],
  ['EPERM', permissionAdvice],
  ['EROFS', 'mount its filesystem writable, or choose another state directory'],
  ['ENOSPC', diskSpaceAdvice],
  ['EDQUOT', diskSpaceAdvice],
  ['EISDIR', 'remove the directory that has its name'],
  ['ENOTDIR', 'move the file that is where a directory must be, or choose another state directory'],
  ['ENOENT', 'do not remove the state directory while the agent runs'],
])

function fileRemovalAdvice(file: string): string {
  return file.endsWith('/identity')
    ? 'remove the whole state directory to start as a new node'
    : `remove ${file}: the node keeps its identity and learns the rest from its peers`
}
