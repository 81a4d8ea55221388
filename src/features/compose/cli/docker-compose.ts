/** Runs `docker compose`, so that its output, exit code and signals pass through. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once, setMaxListeners } from 'node:events'
import { getCompileCacheDir } from 'node:module'
import { constants } from 'node:os'
import type { Readable, Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { CommandError } from '../../../cli/session.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { splitLines } from '../../../wire/lines.ts'
import { readOwnContainerId } from '../../docker/dockerd.ts'
import { isUnderNohup, SignalRelay } from './signal-relay.ts'

/** Ends the command with an exit code. `message` is Compose's own, and is empty if Compose has printed it. */
export class ComposeExit extends Error {
  readonly exitCode: number

  constructor(exitCode: number, message = '') {
    super(message)
    this.exitCode = exitCode
  }
}

export interface ComposeCall {
  readonly words: readonly string[]
  /** Variables to add to the operator's. */
  readonly variables?: Readonly<Record<string, string>>
  /** Takes the place of dockerd's socket. */
  readonly socket?: string
  /** Takes the place of a file that came on standard input. */
  readonly input?: string
  /** Begins each line of the output, and tells it from that of other hosts. Compose then gets no input. */
  readonly prefix?: string
}

export class DockerCompose {
  readonly #input: Buffer | undefined
  readonly #children: Set<ChildProcess>
  readonly #interruption: AbortController
  readonly #defaults: Pick<ComposeCall, 'socket' | 'prefix'>

  /** `input` is a file that came on standard input. Each run reads it again. */
  constructor(input: Buffer | undefined, parent?: DockerCompose, defaults = {}) {
    this.#input = input
    this.#children = parent ? parent.#children : new Set()
    this.#interruption = parent ? parent.#interruption : new AbortController()
    this.#defaults = parent ? { ...parent.#defaults, ...defaults } : defaults
    if (parent) return
    setMaxListeners(0, this.interruption)
    new SignalRelay({
      onSignal: (signal) => {
        // Compose ends with the same code after both of the signals that it handles.
        const code = exitCodeAfter(signal === 'SIGTERM' ? 'SIGINT' : signal)
        if (!signal.startsWith('SIGUSR')) this.#interruption.abort(new ComposeExit(code))
      },
      relay: (signal) => {
        for (const child of this.#children) child.kill(signal)
      },
    })
  }

  with(defaults: Pick<ComposeCall, 'socket' | 'prefix'>): DockerCompose {
    return new DockerCompose(this.#input, this, defaults)
  }

  /** Its reason ends the command. */
  get interruption(): AbortSignal {
    return this.#interruption.signal
  }

  async run(call: ComposeCall): Promise<void> {
    const { prefix = this.#defaults.prefix } = call
    const child = this.#spawn(call, Array(3).fill(prefix ? 'pipe' : 'inherit'))
    const [code] = await Promise.all([
      this.#exitCodeOf(child),
      prefix && copyLines(child.stdout, process.stdout, prefix),
      prefix && copyLines(child.stderr, process.stderr, prefix),
    ])
    if (code !== 0) throw new ComposeExit(code)
  }

  /** Returns the output. Warnings are usually dropped, because the next run repeats them. */
  async capture(
    call: ComposeCall,
    warnings: 'dropped' | 'shown' | 'included' = 'dropped',
  ): Promise<string> {
    const child = this.#spawn(call, ['pipe', 'pipe', warnings === 'shown' ? 'inherit' : 'pipe'])
    const [code, output, errors] = await Promise.all([
      this.#exitCodeOf(child),
      child.stdout ? text(child.stdout) : '',
      child.stderr ? text(child.stderr) : '',
    ])
    if (code !== 0) throw this.interruption.reason ?? new ComposeExit(code, errors)
    return warnings === 'included' ? output + errors : output
  }

  #spawn(call: ComposeCall, [stdin, ...outputs]: ('inherit' | 'pipe')[]): ChildProcess {
    const { words, variables, socket = this.#defaults.socket, input = this.#input } = call
    const host = socket ? [`--host=unix://${socket}`] : []
    const ignoreHangup = isUnderNohup ? ['-c', 'trap "" HUP; exec docker "$@"', 'docker'] : []
    const all = [...ignoreHangup, ...host, 'compose', ...words]
    const child = spawn(isUnderNohup ? '/bin/sh' : 'docker', all, {
      stdio: [input ? 'pipe' : stdin, ...outputs],
      env: { ...operatorsEnvironment(), ...variables },
    })
    // Compose may end without reading the file.
    child.stdin?.on('error', () => undefined).end(input)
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

/** Latin-1 leaves each byte as it is. */
async function copyLines(from: Readable | null, to: Writable, prefix: string): Promise<void> {
  const start = Buffer.from(prefix).toString('latin1')
  for await (const line of from ? splitLines(from.setEncoding('latin1')) : [])
    await new Promise((resolve) => to.write(`${start}${line}\n`, 'latin1', resolve))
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
