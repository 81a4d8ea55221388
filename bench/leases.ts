/** Controls a process that allocates and releases addresses over gRPC. */

import { type ChildProcess, spawn } from 'node:child_process'
import { text } from 'node:stream/consumers'
import { compileCProgram, hasCCompiler } from '../simulations/lab/compiler.ts'

export interface Taken {
  /** The number of pairs, or of kept addresses. */
  readonly count: number
  readonly ms: number
  /** CPU time of this client. */
  readonly cpuMs: number
  /** Duration of each call in ms. */
  readonly allocates: readonly number[]
  readonly releases: readonly number[]
}

export const perSecond = ({ count, ms }: Pick<Taken, 'count' | 'ms'>): number => (count / ms) * 1e3

/** Calls AllocateIP and ReleaseIP in pairs, with `window` calls in progress. */
export const pairs = (socket: string, window: number, ms: number): Promise<Taken> =>
  ended(start(socket, ['pairs', window, ms]))

/** Allocates addresses and keeps them. */
export const fill = (socket: string, count: number): Promise<Taken> =>
  ended(start(socket, ['fill', 64, count]))

/** Makes `rate` pairs per second until the returned function is called. */
export function pace(socket: string, rate: number): () => Promise<Taken> {
  const child = start(socket, ['paced', 32, rate])
  const taken = ended(child)
  // The caller awaits the result later, but it may fail earlier.
  taken.catch(() => {})
  return () => {
    child.stdin?.end()
    return taken
  }
}

function start(socket: string, words: readonly (string | number)[]): ChildProcess {
  const program = hasCCompiler()
    ? compileCProgram(new URL('./leases.c', import.meta.url))
    : undefined
  if (program === undefined) throw new Error('there is a compiler where there is an observer')
  return spawn(program, [socket, ...words.map(String)], { stdio: ['pipe', 'pipe', 'inherit'] })
}

async function ended(child: ChildProcess): Promise<Taken> {
  if (!child.stdout) throw new Error('it has a pipe for its output')
  // The client may have failed already.
  child.stdin?.on('error', () => {})
  const lines = (await text(child.stdout)).trim().split('\n')
  const [word, count, ns, cpuNs] = lines[0]?.split(' ') ?? []
  if (word !== 'done') throw new Error('the client of the leases has failed')
  const took = (name: string) =>
    lines.filter((line) => line.startsWith(name)).map((line) => Number(line.slice(2)) / 1e6)
  return {
    count: Number(count),
    ms: Number(ns) / 1e6,
    cpuMs: Number(cpuNs) / 1e6,
    allocates: took('a '),
    releases: took('r '),
  }
}
