/** Compares starling, without and with its fast path, with Swarm's data path and static routes, on a kernel that has flowtables. */

import { release } from 'node:os'
import { fileURLToPath } from 'node:url'
import { compileCacheDirectory } from '../simulations/lab/agent-host.ts'
import { requirePackages, run, runAllowingFailure } from '../simulations/lab/programs.ts'
import { runInStockKernelVm } from '../simulations/lab/virtual-machine.ts'
import type { Benchmark, BenchmarkOptions, Report } from './benchmark.ts'
import { type Clock, measureTraffic } from './fast-path-traffic.ts'
import { compilePackets, packetBytes } from './packets.ts'

/** Tells the benchmark that it runs in the emulated machine. */
const emulatedVariable = 'BENCH_IS_EMULATED'

const realTime: Clock = {
  quantityOf: (thing) => `CPU time of 1,000 ${thing}s`,
  unit: 'ms',
  unitsPerUs: 1,
  repetitions: { rounds: 15, turns: 100 },
}

/** The emulated clock advances by a nanosecond for each instruction. It has little noise, so few samples suffice. */
const instructions: Clock = {
  quantityOf: (thing) => `instructions of a ${thing}`,
  unit: 'count',
  unitsPerUs: 1_000,
  repetitions: { rounds: 5, turns: 7 },
}

export const fastPath: Benchmark = async (options) => {
  requirePackages(['nftables', 'iptables'])
  if (process.env[emulatedVariable])
    return measure(instructions, 'counted in instructions in the emulated machine', options)
  if (await hasFlowtables()) return measure(realTime, 'measured in real time', options)
  options.print('this kernel has no flowtables, so an emulated machine runs the benchmark')
  return runEmulated(options)
}

async function measure(clock: Clock, method: string, options: BenchmarkOptions): Promise<Report> {
  const repetitions = options.quick ? { rounds: 1, turns: 5 } : clock.repetitions
  return {
    figures: await measureTraffic({ ...clock, repetitions }, options),
    notes: [
      `${method}, on Linux ${release()}`,
      `requests and answers of ${packetBytes} bytes; Swarm's path is built by hand on hosts without starling`,
    ],
  }
}

async function hasFlowtables(): Promise<boolean> {
  const table = `table inet probe {
    flowtable probe { hook ingress priority 0; devices = { lo }; }
    chain probe { type filter hook forward priority 0; meta l4proto tcp flow add @probe; }
  }`
  return (await runAllowingFailure(['unshare', '--net', 'nft', table])).exitCode === 0
}

async function runEmulated({ quick }: BenchmarkOptions): Promise<Report> {
  // Compiling and stripping types would take minutes in the guest, which finds the results in its file system.
  compilePackets()
  const node = ['env', `NODE_COMPILE_CACHE=${compileCacheDirectory}`, process.execPath]
  await run([...node, fileURLToPath(import.meta.url)])
  const script = fileURLToPath(new URL('./run.ts', import.meta.url))
  const words = [script, '--json', ...(quick ? ['--quick'] : []), 'fast-path']
  const { exitCode, stdout } = await runInStockKernelVm(
    ['env', `${emulatedVariable}=1`, ...node, ...words],
    30 * 60_000,
  )
  // The guest has one output for both its progress and its result.
  const [json] = /^\{$.*^\}$/ms.exec(stdout) ?? []
  if (exitCode !== 0 || !json) throw new Error(`the emulated machine failed:\n${stdout}`)
  return (JSON.parse(json) as { benchmarks: { 'fast-path': Report } }).benchmarks['fast-path']
}
