/** One host of the lab: its agent, its kernel's routes and its containers. */

import { type ChildProcess, spawn } from 'node:child_process'
import { EventEmitter } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { AgentHost, type HostLocation, labEnvironment, starlingExecutable } from './agent-host.ts'
import { Container } from './container.ts'
import { earlierVersionsDirectory } from './earlier-versions-directory.ts'
import { addNamespace, ip } from './iproute.ts'
import { isRunning, stopProcess, waitForExit } from './programs.ts'
import { interruptSignal } from './run-with-cleanup.ts'
import { recordSeenLogCode } from './seen-codes.ts'
import { wireguardBindMountCommand } from './wireguard.ts'

export interface LogLine {
  readonly level: string
  readonly msg: string
  readonly code?: string
  readonly [field: string]: unknown
}

interface LabHostOptions extends HostLocation {
  /** The name of the host's port on the switch. */
  readonly port: string
  readonly switch: string
}

export { starlingExecutable as executable }

/** How many lines of an agent's log are kept. */
const logLinesMax = 20_000

/** An agent without a key runs an open cluster. Earlier versions do so by default, and do not know the flag. */
const needsWordForOpenCluster = (options: readonly string[], program: string): boolean =>
  !program.startsWith(earlierVersionsDirectory) &&
  !options.some((each) => /^--(cluster-key|operator-key|config|kubernetes|admit-anyone)/.test(each))

export class LabHost extends AgentHost {
  readonly port: string
  readonly switch: string
  readonly containers: Container[] = []
  readonly logLines: LogLine[] = []
  readonly #logEmitter = new EventEmitter().setMaxListeners(0)
  #agent: ChildProcess | undefined

  constructor(options: LabHostOptions) {
    super(options)
    this.port = options.port
    this.switch = options.switch
  }

  get agentPid(): number | undefined {
    return this.#agent && isRunning(this.#agent) ? this.#agent.pid : undefined
  }

  /** If this file exists, it is mounted over /etc/hosts for the agent. */
  get hostsFile(): string {
    return join(this.directory, 'hosts')
  }

  /**
   * Starts the agent with the additional arguments in `options`. `program` can select another version of starling, and
   * `prefix` is a command that execs it.
   */
  async startAgent(
    options: readonly string[] = [],
    program = starlingExecutable,
    prefix: readonly string[] = [],
  ): Promise<void> {
    interruptSignal.throwIfAborted()
    await mkdir(this.directory, { recursive: true })
    const flags = [
      ...['--name', this.name, '--state-dir', join(this.directory, 'state')],
      ...['--socket', this.socket, '--log-format', 'json', ...options],
      ...(needsWordForOpenCluster(options, program) ? ['--admit-anyone'] : []),
    ]
    // The commands in `wrapper` run before the agent. Each execs the next, so the spawned process ends up being the
    // agent itself and has its pid.
    const wrapper = options.includes('--encrypt') ? wireguardBindMountCommand(this) : []
    if (existsSync(this.hostsFile))
      wrapper.push('sh', '-c', 'mount --bind "$0" /etc/hosts && exec "$@"', this.hostsFile)
    const words = [
      'netns',
      'exec',
      this.namespace,
      ...wrapper,
      ...prefix,
      program,
      'agent',
      ...flags,
    ]
    // A different build of starling must not use the shared compile cache, because it would overwrite the code cached
    // for the other agents.
    const isOtherBuild = program !== starlingExecutable && program.endsWith('/dist/starling.js')
    const variables = isOtherBuild
      ? { ...labEnvironment, NODE_COMPILE_CACHE: undefined }
      : labEnvironment
    const agent = spawn('ip', words, { env: variables, stdio: ['ignore', 'inherit', 'pipe'] })
    this.#agent = agent
    createInterface({ input: agent.stderr }).on('line', (line) =>
      this.#addLogLine(parseLogLine(line)),
    )
    agent.once('exit', (code, signal) =>
      this.#addLogLine({ level: 'exit', msg: `agent ended: ${code ?? signal}` }),
    )
  }

  signalAgent(signal: NodeJS.Signals): void {
    if (!this.#agent?.kill(signal)) throw new Error(`the agent of ${this.name} is not running`)
  }

  /** Stops the agent. Resolves with its exit code, or with the name of the signal that killed it. */
  async stopAgent(signal: NodeJS.Signals = 'SIGTERM'): Promise<number | string> {
    await stopProcess(this.#agent, signal)
    return this.#agent?.exitCode ?? this.#agent?.signalCode ?? 0
  }

  /** Waits for the agent to exit by itself, and resolves with its exit code. */
  async waitForAgentExit(): Promise<number> {
    return (this.#agent && (await waitForExit(this.#agent))) ?? -1
  }

  /** Detaches the host from the switch while keeping its carrier up, like a failing switch. */
  async disconnect(): Promise<void> {
    await ip(`-n ${this.switch} link set ${this.port} nomaster`)
  }

  async reconnect(bridge = 'br0'): Promise<void> {
    await ip(`-n ${this.switch} link set ${this.port} master ${bridge}`)
  }

  /**
   * Waits for a line of the agent's log that satisfies `matches`, ignoring the first `after` lines. Rejects after
   * `timeoutMs`.
   */
  async waitForLogLine(
    what: string,
    matches: (line: LogLine) => boolean,
    { after = 0, timeoutMs = 30_000 }: { after?: number; timeoutMs?: number } = {},
  ): Promise<LogLine> {
    const earlier = this.logLines.slice(after).find(matches)
    if (earlier) return earlier
    const timeout = AbortSignal.timeout(timeoutMs)
    return new Promise((resolve, reject) => {
      const check = (line: LogLine) => {
        if (!matches(line)) return
        this.#logEmitter.off('line', check)
        resolve(line)
      }
      this.#logEmitter.on('line', check)
      timeout.addEventListener('abort', () => {
        this.#logEmitter.off('line', check)
        reject(
          new Error(`${this.name}: not seen within ${timeoutMs} ms: ${what}\n${this.logTail()}`),
        )
      })
    })
  }

  waitForNote(
    code: string,
    options: { after?: number; timeoutMs?: number } = {},
  ): Promise<LogLine> {
    return this.waitForLogLine(`note ${code}`, (line) => line.code === code, options)
  }

  onLogLine(listener: (line: LogLine) => void): void {
    this.#logEmitter.on('line', listener)
  }

  logTail(count = 15): string {
    return this.logLines
      .slice(-count)
      .map((line) => `  ${this.name} ${line.level} ${line.msg}`)
      .join('\n')
  }

  /** Creates a network namespace behind the agent's bridge, with an address of the host's subnet. */
  async addContainer(address: string, gateway: string): Promise<Container> {
    const name = `c${this.containers.length + 1}`
    const namespace = `${this.namespace}-${name}`
    await addNamespace(namespace)
    await ip(`-n ${this.namespace} link add v-${name} type veth peer name eth0 netns ${namespace}`)
    await ip(`-n ${this.namespace} link set v-${name} master starling0 up`)
    await ip(`-n ${namespace} link set eth0 up`)
    await ip(`-n ${namespace} addr add ${address} dev eth0`)
    await ip(`-n ${namespace} route add default via ${gateway}`)
    return this.startEchoServer(name, address)
  }

  /**
   * Starts an echo server in a container's namespace. If the namespace has no name yet, `pid` must be a process inside
   * it.
   */
  async startEchoServer(name: string, address: string, pid?: number): Promise<Container> {
    const namespace = `${this.namespace}-${name}`
    if (pid !== undefined) await ip(`netns attach ${namespace} ${pid}`)
    const container = new Container(`${this.name}/${name}`, namespace, address.replace(/\/.*/, ''))
    await container.start()
    this.containers.push(container)
    return container
  }

  /** Stops all of the host's processes. */
  async stopAll(): Promise<void> {
    await Promise.all(this.containers.map((container) => container.stop()))
    await this.stopAgent('SIGKILL')
  }

  #addLogLine(line: LogLine): void {
    recordSeenLogCode(line.code)
    this.logLines.push(line)
    if (this.logLines.length > logLinesMax) this.logLines.shift()
    this.#logEmitter.emit('line', line)
  }
}

export function parseLogLine(line: string): LogLine {
  try {
    return JSON.parse(line) as LogLine
  } catch {
    // Node's own output, such as a crash or a warning, is not JSON.
    return { level: 'raw', msg: line }
  }
}
