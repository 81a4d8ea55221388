/** A program in a network namespace that keeps connections busy, and counts what arrives. */

import assert from 'node:assert/strict'
import { LineBasedProcess } from '../../../simulations/lab/line-program.ts'
import { coalesceRuns } from '../../../src/ports/coalesce-runs.ts'
import { until } from '../../e2e/lab.ts'
import { plaintextCanary } from '../../e2e/plaintext-detector.ts'

export interface ConnectionRequest {
  /** `one-way` is UDP that gets no answers after the first few. */
  readonly kind: 'tcp' | 'udp' | 'one-way'
  readonly to: string
  readonly from?: string
  /** The source port, which identifies the connection everywhere. */
  readonly port: number
}

export type TalkerCommand =
  | ({ readonly type: 'open' } & ConnectionRequest)
  | { readonly type: 'idle'; readonly port: number; readonly isIdle: boolean }
  | { readonly type: 'close'; readonly port: number }
  /** Without `bytes`, sends UDP datagrams of many sizes. */
  | { readonly type: 'transfer'; readonly to: string; readonly bytes?: number }
  | { readonly type: 'report' }

/** Each count is keyed by the client's port. `received` counts the datagrams that the talker got as a server. */
export interface TalkerReport {
  readonly echoed: Record<number, number>
  readonly received: Record<number, number>
  readonly errors: Record<number, string>
}

const script = new URL('./talker-inside.ts', import.meta.url).pathname
let lastPort = 20_000

export class Talker {
  readonly #resolvers: ((answer: unknown) => void)[] = []
  #program: LineBasedProcess | undefined

  static async start(namespace: string): Promise<Talker> {
    const talker = new Talker()
    talker.#program = await LineBasedProcess.startInNamespace(
      namespace,
      [process.execPath, script, plaintextCanary],
      ([id, ...answer]) => talker.#resolvers[Number(id)]?.(JSON.parse(answer.join(' '))),
    )
    return talker
  }

  /** Opens a connection, which then sends five times a second. `server` is the talker that has the address `to`. */
  async open(
    server: Talker,
    request: Omit<ConnectionRequest, 'port'> & { readonly port?: number },
  ): Promise<Connection> {
    lastPort += 1
    const whole = { port: lastPort, ...request }
    await this.ask({ type: 'open', ...whole })
    return new Connection(whole, { client: this, server })
  }

  /** Callers share a report, because every message is slow in the emulator. */
  readonly report = coalesceRuns(() => this.ask({ type: 'report' }) as Promise<TalkerReport>)

  ask(command: TalkerCommand): Promise<unknown> {
    this.#program?.send(JSON.stringify([this.#resolvers.length, command]))
    return new Promise((resolve) => this.#resolvers.push(resolve))
  }

  async stop(): Promise<void> {
    await this.#program?.stop()
  }
}

export class Connection {
  readonly request: ConnectionRequest
  readonly #ends: Record<'client' | 'server', Talker>

  constructor(request: ConnectionRequest, ends: Record<'client' | 'server', Talker>) {
    this.request = request
    this.#ends = ends
  }

  toString(): string {
    const { kind, port, to } = this.request
    return `${kind} from port ${port} to ${to}`
  }

  /** How many messages have come back, or have arrived if none comes back. Fails if the connection is broken. */
  async progress(): Promise<number> {
    const { kind, port } = this.request
    if (kind === 'one-way') return (await this.#ends.server.report()).received[port] ?? 0
    const { echoed, errors } = await this.#ends.client.report()
    assert.equal(errors[port], undefined, `${this} is broken`)
    return echoed[port] ?? 0
  }

  setIdle(isIdle: boolean): Promise<unknown> {
    return this.#ends.client.ask({ type: 'idle', port: this.request.port, isIdle })
  }

  close(): Promise<unknown> {
    return this.#ends.client.ask({ type: 'close', port: this.request.port })
  }
}

export const progressOf = (connections: readonly Connection[]): Promise<number[]> =>
  Promise.all(connections.map((each) => each.progress()))

/** Waits until each connection has carried some more messages. */
export async function waitForProgress(connections: readonly Connection[]): Promise<void> {
  const before = await progressOf(connections)
  let stalled = connections
  const hasMoved = async () => {
    const now = await progressOf(connections)
    stalled = connections.filter((_, at) => (now[at] ?? 0) < (before[at] ?? 0) + 2)
    return stalled.length === 0
  }
  await until(() => `data flows on ${stalled.join(', ')}`, hasMoved, 30_000, { pauseMs: 450 })
}
