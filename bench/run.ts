/** Implements `npm run bench [-- NAME ...]`: runs some or all benchmarks and prints a table or JSON. */

import { parseArgs } from 'node:util'
import { interrupted, runCommand } from '../simulations/lab/command.ts'
import type { Benchmark, Report } from './benchmark.ts'
import { machine } from './machine.ts'
import { tableOf } from './table.ts'

/** Loaded on use, so that one benchmark does not increase another's memory. */
const benchmarks: Readonly<Record<string, () => Promise<Benchmark>>> = {
  'fib-writer': async () => (await import('./fib-writer.ts')).fibWriter,
  announce: async () => (await import('./announce.ts')).announce,
  'cold-start': async () => (await import('./cold-start.ts')).coldStart,
  liveness: async () => (await import('./liveness.ts')).liveness,
  repair: async () => (await import('./repair.ts')).repair,
  core: async () => (await import('./core.ts')).core,
  memory: async () => (await import('./memory.ts')).memory,
  metrics: async () => (await import('./metrics.ts')).metrics,
  container: async () => (await import('./container.ts')).container,
  containers: async () => (await import('./containers.ts')).containers,
  allocate: async () => (await import('./allocate.ts')).allocate,
  cni: async () => (await import('./cni.ts')).cni,
  names: async () => (await import('./names.ts')).names,
  busy: async () => (await import('./busy.ts')).busy,
  page: async () => (await import('./page.ts')).page,
  tunnel: async () => (await import('./tunnel.ts')).tunnel,
  probes: async () => (await import('./probes.ts')).probes,
  'start-up': async () => (await import('./start-up.ts')).startUp,
  peers: async () => (await import('./peers.ts')).peers,
}

await runCommand(main)

async function main(): Promise<number> {
  const names = Object.keys(benchmarks)
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      json: { type: 'boolean', default: false },
      quick: { type: 'boolean', default: false },
      hosts: { type: 'string' },
    },
  })
  const chosen = positionals.length > 0 ? positionals : names
  const unknown = chosen.filter((name) => !names.includes(name))
  if (unknown.length > 0) {
    console.error(`no benchmark ${unknown.join(', ')}: there are ${names.join(', ')}`)
    return 2
  }
  const hosts = values.hosts === undefined ? undefined : Number(values.hosts)
  if (hosts !== undefined && !(Number.isInteger(hosts) && hosts >= 2 && hosts <= 64)) {
    console.error(`--hosts ${values.hosts}: write a number from 2 to 64`)
    return 2
  }
  if (process.getuid?.() !== 0) {
    console.error('the benchmarks make network namespaces: run this as root (sudo)')
    return 1
  }
  const facts = machine()
  const say = (text: string) => console.error(`  ${text}`)
  const reports: Record<string, Report> = {}
  let failures = 0
  for (const name of chosen) {
    console.error(name)
    try {
      const run = await benchmarks[name]?.()
      if (run) reports[name] = await run({ quick: values.quick, say, hosts })
    } catch (error) {
      interrupted.throwIfAborted()
      // Goes on with the other benchmarks.
      failures += 1
      console.error(error)
    }
  }
  if (values.json) console.log(JSON.stringify({ machine: facts, benchmarks: reports }, null, 2))
  else console.log(`${facts.text}\n\n${tableOf(reports)}`)
  return failures > 0 ? 1 : 0
}
