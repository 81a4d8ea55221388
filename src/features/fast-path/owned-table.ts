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

const interactiveFlag = '--interactive'
/** nft does not confirm a command. So this line follows, and nft's complaint about it shows that the command is done. */
const endMarker = 'end_of_starling_script'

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

  /** Removes the table, and makes a new one that `commands` fill. Rejects if that fails, and leaves no table then. */
  async replace(commands: readonly string[]): Promise<void> {
    const execute = (commandLine: CommandLine, input: string): Promise<ProgramResult> =>
      commandLine.includes(interactiveFlag)
        ? this.#startOwner(commandLine, input)
        : runProgramAllowingNonzeroExit(commandLine, input)
    await this.remove()
    // nft commits each line as one transaction.
    const script = [`add table ${this.#name} { flags owner; }`, ...commands].join('; ')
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
      // The last error is the complaint about the marker.
      const errors =
        stderr
          .slice(0, markerAt)
          .match(/\bError: .*/g)
          ?.slice(0, -1) ?? []
      isWritten = errors.length === 0
      resolve({ exitCode: isWritten ? 0 : 1, stdout: '', stderr: errors.join('\n') })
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
