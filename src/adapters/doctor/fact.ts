/**
 * Defines `HostFact`, the result of inspecting something on the host: either a value, or the reason why it is unknown.
 */

import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { errorCodeOf } from '../../ports/errors.ts'
import { decodeText } from '../../wire/files/text.ts'
import { environmentForChildPrograms } from '../firewall/program.ts'

export type HostFact<T> =
  | { readonly isKnown: true; readonly value: T }
  | {
      readonly isKnown: false
      readonly why: string
      readonly fix: string
    }

export const knownFact = <T>(value: T): HostFact<T> => ({ isKnown: true, value })

export const unknownFact = (why: string, fix: string): HostFact<never> => ({
  isKnown: false,
  why,
  fix,
})

/** Returns the trimmed text of a file, or undefined if the file does not exist. */
export async function readFileAsHostFact(path: string): Promise<HostFact<string | undefined>> {
  try {
    return knownFact(decodeText(await readFile(path)).trim())
  } catch (thrown) {
    const code = errorCodeOf(thrown)
    if (code === 'ENOENT' || code === 'ENOTDIR') return knownFact(undefined)
    return unknownFact(`${path} cannot be read (${code})`, runAsRootAdvice)
  }
}

/** Like `readFileAsHostFact`, but returns undefined for an unreadable file as well as for a missing file. */
export const tryReadText = (path: string): Promise<string | undefined> =>
  readFileAsHostFact(path).then((text) => (text.isKnown ? text.value : undefined))

/**
 * True if this process can see all of the host's processes. The test looks for the kernel thread kthreadd, which is
 * visible only in the host's pid namespace.
 */
export const canSeeHostProcesses = async (): Promise<boolean> =>
  (await tryReadText('/proc/2/comm')) === 'kthreadd'

export const runAsRootAdvice = 'run it as root: sudo starling doctor'

/** The package to install for each program, as named in Debian and most other distributions. */
const packageByProgram = {
  ip: 'iproute2',
  nft: 'nftables',
  iptables: 'iptables',
  ip6tables: 'iptables',
}

export function readProgramOutput(
  program: string,
  ...args: readonly string[]
): Promise<HostFact<string>> {
  return new Promise((resolve) => {
    execFile(
      program,
      args,
      { env: environmentForChildPrograms, timeout: 10_000, maxBuffer: outputBytesMax },
      (error, out, stderr) =>
        resolve(error ? explainProgramFailure(program, error, stderr) : knownFact(out)),
    )
  })
}

function explainProgramFailure(program: string, error: Error, stderr: string): HostFact<never> {
  if (errorCodeOf(error) === 'ENOENT') {
    const [name = program] = program.split('-')
    const packageName = packageByProgram[name as keyof typeof packageByProgram] ?? name
    return unknownFact(`the program ${program} is not there`, `apt-get install ${packageName}`)
  }
  const [first = ''] = stderr.trim().split('\n')
  return unknownFact(`${program} fails: ${first || error.message}`, runAsRootAdvice)
}

/**
 * The limit on a program's output. It is large because a firewall listing takes megabytes on a host with thousands of
 * services.
 */
const outputBytesMax = 64 * 1_048_576
