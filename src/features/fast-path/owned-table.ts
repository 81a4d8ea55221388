/**
 * Keeps the fast path's table in the kernel by an nft process that owns it.
 *
 * The kernel removes a table with the flag `owner` when the socket that made it closes. nft ends with its input, and so
 * with the agent, even after a crash. No flow is then left that nobody could end.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import {
  type CommandLine,
  type ProgramResult,
  runNftWithFallback,
  segfaultExitCode,
} from '../../adapters/firewall/nft.ts'
import {
  environmentForChildPrograms,
  firstErrorLine,
  programTimeoutMs,
  runProgramAllowingNonzeroExit,
  toSpawnError,
} from '../../adapters/firewall/program.ts'
import { scriptToApplyTableDiff } from '../../adapters/firewall/table-script.ts'
import type { DesiredFlowtable } from './core/flowtable.ts'
import { flowtableName } from './core/rules.ts'

const interactiveFlag = '--interactive'
/** nft does not confirm a command. So this line follows, and nft's complaint about it shows that the command is done. */
const endMarker = 'end_of_starling_script'
/**
 * The kernel takes 255 devices in one message, but reports a message to those who monitor nftables only if it fits into
 * a page.
 */
const devicesPerMessageMax = 128

export class OwnedTable {
  /** The family and name, such as `inet starling-fast`. */
  readonly #name: string
  readonly #onLost: () => void
  #owner: { readonly child: ChildProcess; readonly closed: Promise<unknown> } | undefined

  /** `onLost` is called if another program ends the owner of a table that was written. */
  constructor(name: string, onLost: () => void) {
    this.#name = name
    this.#onLost = onLost
  }

  /** Removes the table, and writes the new one. Rejects if that fails, and leaves no table then. */
  async replace(flowtable: DesiredFlowtable): Promise<void> {
    const execute = (commandLine: CommandLine, input: string): Promise<ProgramResult> =>
      commandLine.includes(interactiveFlag)
        ? this.#startOwner(commandLine, input)
        : runProgramAllowingNonzeroExit(commandLine, input)
    await this.remove()
    const script = scriptToCreateTable(this.#name, flowtable)
    const outcome = await runNftWithFallback(execute, [interactiveFlag], script)
    if (outcome.exitCode === 0) return
    await this.remove()
    throw new Error(`nft: ${firstErrorLine(outcome)}`)
  }

  /**
   * Ends the owner. `delete table` would not do, because the kernel cannot report the deletion of so many devices, and
   * tells every monitor that it has missed a change.
   */
  async remove(): Promise<void> {
    const owner = this.#owner
    this.#owner = undefined
    owner?.child.kill('SIGKILL')
    await owner?.closed
  }

  #startOwner([program, ...args]: CommandLine, script: string): Promise<ProgramResult> {
    const { promise, resolve, reject } = Promise.withResolvers<ProgramResult>()
    const child = spawn(program, args, {
      // nft would keep a history of its input in the home directory.
      env: { ...environmentForChildPrograms, HOME: '/dev/null' },
      stdio: ['pipe', 'ignore', 'pipe'],
    })
    child.on('error', (error) => reject(toSpawnError(program, error)))
    const timeout = setTimeout(() => child.kill('SIGKILL'), programTimeoutMs).unref()
    let stderr = ''
    let isWritten = false
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      stderr += text
      const markerAt = stderr.indexOf(`\n${endMarker}\n`)
      if (markerAt < 0) return
      clearTimeout(timeout)
      // The line before the marker is the complaint about it.
      const errors = stderr.slice(0, markerAt).split('\n').slice(0, -1).join('\n')
      isWritten = !errors.includes('Error')
      resolve({ exitCode: isWritten ? 0 : 1, stdout: '', stderr: errors })
    })
    const closed = new Promise((end) => child.on('close', end))
    child.on('close', (exitCode, signal) => {
      clearTimeout(timeout)
      resolve({
        exitCode: signal === 'SIGSEGV' ? segfaultExitCode : 1,
        stdout: `ended by ${signal ?? `exit code ${exitCode}`}`,
        stderr,
      })
      if (isWritten && this.#owner?.child === child) this.#onLost()
    })
    // Ignore EPIPE: the program may exit without reading all of its input.
    child.stdin.on('error', () => {})
    child.stdin.write(`${script}\n${endMarker}\n`)
    this.#owner = { child, closed }
    return promise
  }
}

/** Returns a single line, which nft commits as one transaction. */
function scriptToCreateTable(table: string, { devices, rules }: DesiredFlowtable): string {
  const names = devices.map(({ name }) => `"${name}"`)
  const deviceLists = Array.from(
    { length: Math.ceil(names.length / devicesPerMessageMax) },
    (_, at) => names.slice(at * devicesPerMessageMax, (at + 1) * devicesPerMessageMax).join(', '),
  )
  // The operator's own ingress chains come first, and so keep seeing every packet.
  const addFlowtable = (body: string) =>
    `add flowtable ${table} ${flowtableName} { hook ingress priority 2147483647; ${body}}`
  return [
    `add table ${table} { flags owner; }`,
    addFlowtable(''),
    ...deviceLists.map((list) => addFlowtable(`devices = { ${list} }; `)),
    ...scriptToApplyTableDiff(table, { sets: [], chains: [] }, rules).trim().split('\n'),
  ].join('; ')
}
