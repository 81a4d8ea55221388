/** Runs `docker compose`, so that its output, exit code and signals pass through. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { getCompileCacheDir } from 'node:module'
import { constants } from 'node:os'
import { text } from 'node:stream/consumers'
import { isatty } from 'node:tty'
import { CommandError } from '../../../cli/session.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { readOwnContainerId } from '../../docker/dockerd.ts'

/** Ends the command with an exit code. `message` is Compose's own, and is empty if Compose has printed it. */
export class ComposeExit extends Error {
  readonly exitCode: number

  constructor(exitCode: number, message = '') {
    super(message)
    this.exitCode = exitCode
  }
}

export class DockerCompose {
  readonly #input: Buffer | undefined
  readonly #children = new Set<ChildProcess>()
  #signal: NodeJS.Signals | undefined

  /** `input` is a file that came on standard input. Each run reads it again. */
  constructor(input: Buffer | undefined) {
    this.#input = input
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
      process.on(signal, () => {
        this.#signal = signal
        // A terminal sends Ctrl-C to Compose too, and a second one would kill the containers.
        if (signal === 'SIGINT' && [0, 1, 2].some(isatty)) return
        for (const child of this.#children) child.kill(signal)
      })
  }

  get isInterrupted(): boolean {
    return this.#signal !== undefined
  }

  throwIfInterrupted(): void {
    if (this.#signal) throw new ComposeExit(exitCodeAfter(this.#signal))
  }

  /** `socket` takes the place of dockerd's. */
  async run(words: readonly string[], socket?: string): Promise<void> {
    const host = socket ? [`--host=unix://${socket}`] : []
    const code = await this.#exitCodeOf(this.#spawn([...host, 'compose', ...words], 'inherit'))
    if (code !== 0) throw new ComposeExit(code)
  }

  /** Returns the output. Warnings are dropped, because the next run repeats them. */
  async capture(words: readonly string[]): Promise<string> {
    const child = this.#spawn(['compose', ...words], 'pipe')
    const [code, output, errors] = await Promise.all([
      this.#exitCodeOf(child),
      child.stdout ? text(child.stdout) : '',
      child.stderr ? text(child.stderr) : '',
    ])
    if (code !== 0) throw new ComposeExit(code, errors)
    return output
  }

  #spawn(words: readonly string[], output: 'inherit' | 'pipe'): ChildProcess {
    const input = this.#input || output === 'pipe' ? 'pipe' : 'inherit'
    const child = spawn('docker', words, {
      stdio: [input, output, output],
      env: operatorsEnvironment(),
    })
    // Compose may end without reading the file.
    child.stdin?.on('error', () => undefined).end(this.#input)
    return child
  }

  async #exitCodeOf(child: ChildProcess): Promise<number> {
    this.#children.add(child)
    try {
      const [code, signal] = await once(child, 'exit')
      return code ?? exitCodeAfter(signal)
    } catch (thrown) {
      const fix = (await readOwnContainerId())
        ? 'on the host, run docker cp starling:/deploy/docker/starling /usr/local/bin/, and then starling compose'
        : 'install Docker and its Compose plugin'
      throw new CommandError(
        'compose-refused',
        `cannot run docker here (${errorCodeOf(thrown)}): ${fix}`,
      )
    } finally {
      this.#children.delete(child)
    }
  }
}

const exitCodeAfter = (signal: NodeJS.Signals): number => 128 + constants.signals[signal]

/** Leaves out the variables that starling sets for itself, because a Compose file may refer to them. */
function operatorsEnvironment(): NodeJS.ProcessEnv {
  const ours = [
    'MALLOC_ARENA_MAX=1',
    'MALLOC_TOP_PAD_=65536',
    `NODE_COMPILE_CACHE=${getCompileCacheDir()}`,
  ]
  return Object.fromEntries(
    Object.entries(process.env).filter((entry) => !ours.includes(entry.join('='))),
  )
}
