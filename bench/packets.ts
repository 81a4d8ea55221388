/** Runs packets.c, which measures the CPU time of a small packet's whole way between two network namespaces. */

import { compileCProgram } from '../simulations/lab/compiler.ts'
import { ip } from '../simulations/lab/iproute.ts'
import { run } from '../simulations/lab/programs.ts'

/** `burst` sends UDP in one direction. The others exchange requests and answers, and `connect` opens a connection for each. */
export type Load = 'burst' | 'udp' | 'tcp' | 'connect'

export interface Endpoint {
  readonly address: string
  /** Where this machine sees the container's network namespace. */
  readonly namespaceFile: string
}

export interface Way {
  readonly from: Endpoint
  readonly to: Endpoint
}

export interface Repetitions {
  /** Each round opens new connections, and yields one sample for each way. */
  readonly rounds: number
  /** How often the ways alternate within a round. */
  readonly turns: number
}

/** Something that each of the three hosts has. `near` is on the LAN of `first`, and `far` is behind a router. */
export type ByHost<T> = Readonly<Record<'first' | 'near' | 'far', T>>

export const packetBytes = 200

/** As in packets.c. */
export const packetsPerTurn = 64

export const paths = [
  { to: 'near', text: 'on one LAN' },
  { to: 'far', text: 'across a router' },
] as const

export async function endpointOf(
  { namespace }: { readonly namespace: string },
  family: 4 | 6 = 4,
): Promise<Endpoint> {
  const listing = await ip(`-n ${namespace} -${family} address show dev eth0 scope global`)
  const [, address = ''] = /inet6? ([^/]+)/.exec(listing) ?? []
  return { address, namespaceFile: `/run/netns/${namespace}` }
}

export const compilePackets = (): string => compileCProgram(new URL('./packets.c', import.meta.url))

/** Returns the samples of each way. */
export async function packetTimesUs(
  load: Load,
  ways: readonly Way[],
  { rounds, turns }: Repetitions,
): Promise<number[][]> {
  const ends = ways.flatMap(({ from, to }) => [from.namespaceFile, to.namespaceFile, to.address])
  const command = [compilePackets(), load, `${packetBytes}`, `${turns}`, ...ends]
  const outputs: string[][] = []
  for (let round = 0; round < rounds; round += 1) outputs.push((await run(command)).split('\n'))
  return ways.map((_, at) => outputs.map((lines) => Number(lines[at])))
}
