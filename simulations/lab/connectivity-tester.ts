/**
 * Tests TCP and UDP connectivity from a network namespace, many connections at a time, and echoes incoming connections.
 */

import { LineBasedProcess } from './line-program.ts'

export interface TestConnection {
  readonly to: string
  readonly protocol: 'tcp' | 'udp'
  readonly port: number
  readonly from?: string
  readonly fromPort?: number
  /** If set, the TCP connection stays open under this name. Later tests that give the same name reuse it. */
  readonly kept?: string
  /** The size of the UDP payload. The default is 1 byte. */
  readonly bytes?: number
}

export interface BatchOfTestConnections {
  readonly id: number
  readonly calls: readonly (TestConnection & { readonly isExpected: boolean })[]
}

const childScript = new URL('./connectivity-tester-inside.ts', import.meta.url).pathname

export class ConnectivityTester {
  readonly namespace: string
  /**
   * The source address of each incoming TCP connection or UDP datagram. It is recorded even if this tester's reply
   * never reaches the sender.
   */
  readonly incomingSources: string[] = []
  readonly #pendingBatches = new Map<number, (answers: boolean[]) => void>()
  #program: LineBasedProcess | undefined
  #lastRequestId = 0

  private constructor(namespace: string) {
    this.namespace = namespace
  }

  static async start(namespace: string, ports: readonly number[]): Promise<ConnectivityTester> {
    const tester = new ConnectivityTester(namespace)
    const command = [process.execPath, childScript, ...ports.map(String)]
    tester.#program = await LineBasedProcess.startInNamespace(
      namespace,
      command,
      ([what, value = '', rest = '']) => {
        if (what === 'heard') tester.incomingSources.push(value)
        else tester.#pendingBatches.get(Number(value))?.([...rest].map((each) => each === '1'))
      },
    )
    return tester
  }

  /**
   * Attempts each connection, and returns whether it was answered. Waits up to several seconds for the connections
   * that should succeed. Connections that should be blocked get another 100 ms, which is ample on a virtual network.
   */
  testConnections(calls: BatchOfTestConnections['calls']): Promise<boolean[]> {
    this.#lastRequestId += 1
    const id = this.#lastRequestId
    this.#program?.send(JSON.stringify({ id, calls }))
    return new Promise<boolean[]>((resolve) => this.#pendingBatches.set(id, resolve)).finally(() =>
      this.#pendingBatches.delete(id),
    )
  }

  async stop(): Promise<void> {
    await this.#program?.stop()
  }
}
