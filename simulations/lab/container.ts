/** A container of the lab: a network namespace that sends and answers echoes. */

import { median } from '../statistics.ts'
import { compileCProgram } from './compiler.ts'
import { LineBasedProcess } from './line-program.ts'

export interface PingResult {
  readonly sent: number
  readonly received: number
  /** Median round trip in ms. Undefined if there was no answer. */
  readonly medianMs: number | undefined
}

/** Compiles the echo program and returns its path. See echo.c for its usage. */
export const compileEchoProgram = (): string =>
  compileCProgram(...['echo.c', 'stream.c', 'echo.h'].map((name) => new URL(name, import.meta.url)))

export class Container {
  readonly name: string
  readonly namespace: string
  readonly address: string
  #server: LineBasedProcess | undefined

  constructor(name: string, namespace: string, address: string) {
    this.name = name
    this.namespace = namespace
    this.address = address
  }

  async start(): Promise<void> {
    this.#server = await LineBasedProcess.startInNamespace(this.namespace, [
      compileEchoProgram(),
      'serve',
      '0',
      '0',
      '0',
    ])
  }

  /** Sends `count` echoes at an interval of `intervalMs` and waits up to 1 s for the last answer. */
  async ping(to: Container | string, count = 3, intervalMs = 20): Promise<PingResult> {
    return (await this.#sendEchoes(to, count, intervalMs)).result()
  }

  /** Sends echo requests until the returned function is called. That function resolves with the result. */
  async startPinging(to: Container | string, intervalMs = 20): Promise<() => Promise<PingResult>> {
    const { program, result } = await this.#sendEchoes(to, 1_000_000, intervalMs)
    return () => {
      program.send('drop 0')
      return result()
    }
  }

  async stop(): Promise<void> {
    await this.#server?.stop()
  }

  /** Sends a series of echoes from a new process. The process has a new source port, so firewalls see a new flow. */
  async #sendEchoes(to: Container | string, count: number, intervalMs: number) {
    const address = typeof to === 'string' ? to : to.address
    const command = [compileEchoProgram(), 'ping', address, `${intervalMs}`, `${count}`]
    const roundTripsMs = new Map<string | undefined, number>()
    let sent = 0
    const program = await LineBasedProcess.startInNamespace(
      this.namespace,
      command,
      ([what, number, value]) => {
        if (what === 'answer') roundTripsMs.set(number, Number(value))
        if (what === 'total') sent = Number(value)
      },
    )
    const result = async (): Promise<PingResult> => {
      await program.closed
      if (sent === 0) throw new Error(`the echoes from ${this.name} to ${address} were cut short`)
      const medianMs = roundTripsMs.size > 0 ? median([...roundTripsMs.values()]) : undefined
      return { sent, received: roundTripsMs.size, medianMs }
    }
    return { program, result }
  }
}
