/** The part of `fib-writer` inside the namespace. Prints the measured times as JSON. */

import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { parsePrefixOrThrow } from '../simulations/parse-or-throw.ts'
import { NetlinkKernel } from '../src/adapters/netlink/kernel.ts'
import { parseAddress } from '../src/core/ip/address.ts'
import type { RouteChange } from '../src/core/kernel/route.ts'
import type { Kernel } from '../src/ports/kernel.ts'
import type { Taken } from './fib-writer.ts'
import { reconcile } from './fib-writer-reconcile.ts'

const gateway = '10.9.0.2'
/** Time for the monitor process to finish its start, which would compete for the CPU. */
const settledMs = 300
const [routes = 0, rounds = 0] = process.argv.slice(2, 4).map(Number)
const program = process.argv[4] ?? ''

process.stdout.write(JSON.stringify(await measure()))

async function measure(): Promise<Taken> {
  const ifindex = makeNetwork()
  const directory = mkdtempSync(join(tmpdir(), 'starling-bench-'))
  try {
    const batches = batchFiles(directory)
    const changes = changesOf(ifindex)
    const sides = {
      ours: { add: [], remove: [], write: () => byAdapter(changes) },
      ipBatch: { add: [], remove: [], write: () => byIpBatch(batches) },
      ...(program === '' ? {} : { c: { add: [], remove: [], write: () => byC(ifindex) } }),
    } satisfies Record<string, Side>
    for (let round = -1; round < rounds; round += 1) {
      for (const side of Object.values<Side>(sides)) {
        const [add, remove] = await side.write()
        // The first round runs cold code and does not count.
        if (round < 0) continue
        side.add.push(add)
        side.remove.push(remove)
      }
    }
    return { c: undefined, ...sides, reconcile: await reconcile({ routes, rounds, gateway }) }
  } finally {
    rmSync(directory, { recursive: true })
  }
}

interface Side {
  readonly add: number[]
  readonly remove: number[]
  /** Adds and removes all routes, and returns both times. */
  readonly write: () => Promise<readonly [number, number]> | readonly [number, number]
}

/** Its monitor runs only here, because the kernel would also notify it of the other programs' writes. */
async function byAdapter(changes: {
  readonly add: readonly RouteChange[]
  readonly remove: readonly RouteChange[]
}): Promise<readonly [number, number]> {
  const kernel = new NetlinkKernel({
    node: 'bench',
    scope: { table: 254, protocol: 83, interest: [parsePrefixOrThrow('172.16.0.0/12')] },
    uplink: { nextHops: [], bridge: '', resolveSeedAddresses: () => Promise.resolve([]) },
  })
  await kernel.start(() => undefined)
  try {
    // Excludes the cost of the first write.
    for (const type of ['add', 'remove'] as const) await apply(kernel, changes[type].slice(0, 1))
    await setTimeout(settledMs)
    return [await apply(kernel, changes.add), await apply(kernel, changes.remove)]
  } finally {
    await kernel.stop()
  }
}

async function apply(kernel: Kernel, changes: readonly RouteChange[]): Promise<number> {
  const startedAt = monotonicNow()
  const results = await kernel.apply(changes)
  const took = monotonicNow() - startedAt
  const failed = results.find(({ outcome }) => outcome !== 'done')
  if (failed) throw new Error(`${failed.change.key.prefix.text}: ${failed.error}`)
  return took
}

function byIpBatch(batches: { add: string; remove: string }): readonly [number, number] {
  const took = [batches.add, batches.remove].map((file) => {
    const startedAt = monotonicNow()
    execFileSync('ip', ['-batch', file])
    return monotonicNow() - startedAt
  })
  return [took[0] ?? Number.NaN, took[1] ?? Number.NaN]
}

function byC(ifindex: number): readonly [number, number] {
  const words = [routes, 1, gateway, ifindex].map(String)
  const text = execFileSync(program, words, { encoding: 'utf8' })
  const [add = Number.NaN, remove = Number.NaN] = text.split(' ').map(Number)
  return [add, remove]
}

function changesOf(ifindex: number): { add: RouteChange[]; remove: RouteChange[] } {
  const nextHop = parseAddress(gateway)
  if (!nextHop) throw new Error(`${gateway} is no address`)
  const keys = Array.from({ length: routes }, (_, index) => ({
    prefix: parsePrefixOrThrow(destination(index)),
    metric: 0,
  }))
  return {
    add: keys.map((key) => ({ type: 'add', key, target: { type: 'via', nextHop, ifindex } })),
    remove: keys.map((key) => ({ type: 'remove', key })),
  }
}

function batchFiles(directory: string): { add: string; remove: string } {
  const files = { add: join(directory, 'add'), remove: join(directory, 'remove') }
  const lines = (verb: string) =>
    Array.from(
      { length: routes },
      (_, index) => `route ${verb} ${destination(index)} via ${gateway} proto 83\n`,
    ).join('')
  writeFileSync(files.add, lines('add'))
  writeFileSync(files.remove, lines('del'))
  return files
}

function destination(index: number): string {
  return `172.16.${index >> 8}.${index & 255}/32`
}

/** Creates a link with the gateway behind it, and returns its index. */
function makeNetwork(): number {
  const ip = (words: string) => execFileSync('ip', words.split(' '), { encoding: 'utf8' })
  ip('link set lo up')
  ip('link add b0 type bridge')
  ip('link set b0 up')
  ip('addr add 10.9.0.1/24 dev b0')
  return Number(ip('-o link show b0').split(':')[0])
}
