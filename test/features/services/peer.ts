/**
 * A test client and server in a network namespace. Each response names the server and the source address that it saw.
 */

import { LineBasedProcess } from '../../../simulations/lab/line-program.ts'

export interface RequestSentByTestPeer {
  readonly to: string
  /** The destination port, 80 by default. Peers serve TCP on 80 to 82 and 8080, and UDP on 80. */
  readonly port?: number
  readonly sourcePort?: number
  readonly isUdp?: boolean
  readonly count?: number
  /** If set, the client's socket stays open under this name. Later requests that give the same name reuse it. */
  readonly kept?: string
  /** The size to which the server pads its response. */
  readonly bytes?: number
  readonly withinMs?: number
}

export interface CommandForTestPeer {
  readonly id: number
  readonly call?: RequestSentByTestPeer
  readonly isListening?: boolean
}

const peerScript = new URL('./peer-inside.ts', import.meta.url).pathname

export class PeerForServiceTests {
  readonly #resolversById = new Map<number, (answers: string) => void>()
  #program: LineBasedProcess | undefined

  /**
   * Starts the test client and server in `namespace`. The server answers health checks on port 8080 of the address
   * `healthCheckAddress`.
   */
  static async start(
    namespace: string,
    name: string,
    healthCheckAddress = '::',
  ): Promise<PeerForServiceTests> {
    const peer = new PeerForServiceTests()
    peer.#program = await LineBasedProcess.startInNamespace(
      namespace,
      [process.execPath, peerScript, name, healthCheckAddress],
      ([id, ...answers]) => peer.#resolversById.get(Number(id))?.(answers.join(' ')),
    )
    return peer
  }

  /**
   * Sends requests and returns the distinct results, sorted. Each is `NAME<CALLER` (the server's name and the source
   * address that it saw), `silent`, or an error such as ECONNREFUSED.
   */
  call(to: string, options: Omit<RequestSentByTestPeer, 'to'> = {}): Promise<string> {
    return this.#sendCommand({ call: { to, ...options } })
  }

  /** Like `call`, but omits the source addresses from the result. */
  async respondingServers(
    to: string,
    options: Omit<RequestSentByTestPeer, 'to'> = {},
  ): Promise<string> {
    return (await this.call(to, options)).replace(/<\S*/g, '')
  }

  /** Starts or stops listening on the health check port, 8080. */
  setHealthPortOpen(isListening: boolean): Promise<unknown> {
    return this.#sendCommand({ isListening })
  }

  async stop(): Promise<void> {
    await this.#program?.stop()
  }

  #sendCommand(order: Omit<CommandForTestPeer, 'id'>): Promise<string> {
    const id = this.#resolversById.size
    this.#program?.send(JSON.stringify({ id, ...order }))
    return new Promise((resolve) => this.#resolversById.set(id, resolve))
  }
}
