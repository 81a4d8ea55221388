/** A fact about the host, or why it is unknown. */

import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { codeOf } from '../../ports/thrown.ts'
import { writtenText } from '../../wire/files/text.ts'
import { env } from '../firewall/program.ts'

export type Fact<T> =
  | { readonly isKnown: true; readonly value: T }
  | {
      readonly isKnown: false
      readonly why: string
      readonly fix: string
    }

export const known = <T>(value: T): Fact<T> => ({ isKnown: true, value })

export const unknown = (why: string, fix: string): Fact<never> => ({ isKnown: false, why, fix })

/** Returns the trimmed text of a file, or undefined if the file does not exist. */
export async function readText(path: string): Promise<Fact<string | undefined>> {
  try {
    return known(writtenText(await readFile(path)).trim())
  } catch (thrown) {
    const code = codeOf(thrown)
    if (code === 'ENOENT' || code === 'ENOTDIR') return known(undefined)
    return unknown(`${path} cannot be read (${code})`, asRoot)
  }
}

/** Like `readText`, but returns undefined for an unreadable file as well as for a missing file. */
export const textOf = (path: string): Promise<string | undefined> =>
  readText(path).then((text) => (text.isKnown ? text.value : undefined))

/**
 * Whether this process can see all of the host's processes. Kernel threads such as kthreadd are visible only in that
 * case.
 */
export const seesHost = async (): Promise<boolean> => (await textOf('/proc/2/comm')) === 'kthreadd'

export const asRoot = 'run it as root: sudo starling doctor'

/** The packages that contain the programs, in Debian and most other distributions. */
const packages = { ip: 'iproute2', nft: 'nftables', iptables: 'iptables', ip6tables: 'iptables' }

export function ask(program: string, ...args: readonly string[]): Promise<Fact<string>> {
  return new Promise((resolve) => {
    execFile(
      program,
      args,
      { env, timeout: 10_000, maxBuffer: bytesMax },
      (error, out, complaint) => resolve(error ? failure(program, error, complaint) : known(out)),
    )
  })
}

function failure(program: string, error: Error, complaint: string): Fact<never> {
  if (codeOf(error) === 'ENOENT') {
    const [name = program] = program.split('-')
    const brings = packages[name as keyof typeof packages] ?? name
    return unknown(`the program ${program} is not there`, `apt-get install ${brings}`)
  }
  const [first = ''] = complaint.trim().split('\n')
  return unknown(`${program} fails: ${first || error.message}`, asRoot)
}

/** The output limit. It is large because the rules of a host with thousands of services take megabytes. */
const bytesMax = 64 * 1_048_576
