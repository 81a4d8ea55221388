/** Calls and answers in a network namespace, and shows who has answered whom. */

import { LineProgram } from '../../../simulations/lab/line-program.ts'

export interface Call {
  readonly to: string
  /** It serves TCP on 80, 81 and 8080, and UDP on 80. */
  readonly port?: number
  readonly isUdp?: boolean
  readonly count?: number
  /** Uses the socket of the last call with this name. */
  readonly kept?: string
  /** The size of the answer. */
  readonly bytes?: number
  readonly withinMs?: number
}

export interface Order {
  readonly id: number
  readonly call?: Call
  readonly isListening?: boolean
}

const inside = new URL('./peer-inside.ts', import.meta.url).pathname

export class Peer {
  readonly #waiting = new Map<number, (answers: string) => void>()
  #program: LineProgram | undefined

  /** `checkedAt`: where it listens on port 8080. */
  static async start(namespace: string, name: string, checkedAt = '::'): Promise<Peer> {
    const peer = new Peer()
    peer.#program = await LineProgram.startIn(
      namespace,
      [process.execPath, inside, name, checkedAt],
      ([id, ...answers]) => peer.#waiting.get(Number(id))?.(answers.join(' ')),
    )
    return peer
  }

  /** Returns the different answers, sorted: `NAME<CALLER`, `silent`, or an error such as ECONNREFUSED. */
  call(to: string, more: Omit<Call, 'to'> = {}): Promise<string> {
    return this.#order({ call: { to, ...more } })
  }

  /** The same without the callers. */
  async reaches(to: string, more: Omit<Call, 'to'> = {}): Promise<string> {
    return (await this.call(to, more)).replace(/<\S*/g, '')
  }

  /** Opens or closes port 8080. */
  listen(isListening: boolean): Promise<unknown> {
    return this.#order({ isListening })
  }

  async stop(): Promise<void> {
    await this.#program?.stop()
  }

  #order(order: Omit<Order, 'id'>): Promise<string> {
    const id = this.#waiting.size
    this.#program?.send(JSON.stringify({ id, ...order }))
    return new Promise((resolve) => this.#waiting.set(id, resolve))
  }
}
