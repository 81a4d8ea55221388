/** Implements `npm run bench [-- NAME ...]`: runs some or all benchmarks and prints a table or JSON. */

import { parseArgs } from 'node:util'
import { interruptSignal, runMainWithCleanup } from '../simulations/lab/command.ts'
import { earlierVersion, inTurns } from './against.ts'
import type { Benchmark, Report } from './benchmark.ts'
import { program, warmUp } from './cluster.ts'
import { machine } from './machine.ts'
import { tableOf } from './table.ts'

/** Loaded on use, so that one benchmark does not increase another's memory. */
const benchmarks: Readonly<Record<string, () => Promise<Benchmark>>> = {
  'fib-writer': async () => (await import('./fib-writer.ts')).fibWriter,
  announce: async () => (await import('./announce.ts')).announce,
  'cold-start': async () => (await import('./cold-start.ts')).coldStart,
  join: async () => (await import('./join.ts')).join,
  scale: async () => (await import('./scale.ts')).scale,
  crowd: async () => (await import('./crowd.ts')).crowd,
  'full-host': async () => (await import('./full-host.ts')).fullHost,
  history: async () => (await import('./full-host.ts')).history,
  'crowd-names': async () => (await import('./crowd-names.ts')).crowdNames,
  stalls: async () => (await import('./stalls.ts')).stalls,
  survey: async () => (await import('./survey.ts')).survey,
  'broken-path': async () => (await import('./broken-path.ts')).brokenPath,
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
  'name-spread': async () => (await import('./name-spread.ts')).nameSpread,
  pods: async () => (await import('./pods.ts')).pods,
  policy: async () => (await import('./policy.ts')).policy,
  services: async () => (await import('./services.ts')).services,
  busy: async () => (await import('./busy.ts')).busy,
  page: async () => (await import('./page.ts')).page,
  tunnel: async () => (await import('./tunnel.ts')).tunnel,
  swarm: async () => (await import('./swarm.ts')).swarm,
  probes: async () => (await import('./probes.ts')).probes,
  'start-up': async () => (await import('./start-up.ts')).startUp,
  weight: async () => (await import('./weight.ts')).weight,
  peers: async () => (await import('./peers.ts')).peers,
}

/** These need only what released agents can do. */
const comparable = [
  ...['announce', 'cold-start', 'join', 'scale', 'crowd', 'liveness', 'repair', 'memory'],
  ...['allocate', 'cni', 'busy'],
]

await runMainWithCleanup(main)

async function main(): Promise<number> {
  const names = Object.keys(benchmarks)
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      json: { type: 'boolean', default: false },
      quick: { type: 'boolean', default: false },
      hosts: { type: 'string' },
      against: { type: 'string' },
      turns: { type: 'string', default: '2' },
    },
  })
  const all = values.against === undefined ? names : comparable
  const chosen = positionals.length > 0 ? positionals : all
  const unknown = chosen.filter((name) => !names.includes(name))
  if (unknown.length > 0) {
    console.error(`no benchmark ${unknown.join(', ')}: there are ${names.join(', ')}`)
    return 2
  }
  const other = chosen.find((name) => !all.includes(name))
  if (other !== undefined) {
    console.error(`${other} cannot run --against another version: choose from ${all.join(', ')}`)
    return 2
  }
  const turns = Number(values.turns)
  if (!(Number.isInteger(turns) && turns >= 1)) {
    console.error(`--turns ${values.turns}: write a whole number from 1 on`)
    return 2
  }
  const hosts = values.hosts === undefined ? undefined : Number(values.hosts)
  const hostsMax = chosen.every((name) => name === 'name-spread') ? 1_024 : 256
  if (hosts !== undefined && !(Number.isInteger(hosts) && hosts >= 2 && hosts <= hostsMax)) {
    console.error(`--hosts ${values.hosts}: write a number from 2 to ${hostsMax}`)
    return 2
  }
  if (process.getuid?.() !== 0) {
    console.error('the benchmarks make network namespaces: run this as root (sudo)')
    return 1
  }
  const facts = machine()
  await using earlier =
    values.against === undefined ? undefined : await earlierVersion(values.against)
  if (values.against !== undefined && !earlier) {
    console.error(
      `--against ${values.against}: this clone has no such commit; try git fetch --unshallow`,
    )
    return 2
  }
  const print = (text: string) => console.error(`  ${text}`)
  const reports: Record<string, Report> = {}
  let failures = 0
  for (const name of chosen) {
    console.error(name)
    try {
      const run = await benchmarks[name]?.()
      if (!run) continue
      const measure = async (program: string): Promise<Report> => {
        if (!values.quick && comparable.includes(name)) await warmUp(program)
        return run({ quick: values.quick, print, hosts, program })
      }
      reports[name] = await (earlier ? inTurns(measure, earlier, turns) : measure(program))
    } catch (error) {
      interruptSignal.throwIfAborted()
      // Goes on with the other benchmarks.
      failures += 1
      console.error(error)
    }
  }
  if (values.json) console.log(JSON.stringify({ machine: facts, benchmarks: reports }, null, 2))
  else console.log(`${facts.text}\n\n${tableOf(reports)}`)
  return failures > 0 ? 1 : 0
}
