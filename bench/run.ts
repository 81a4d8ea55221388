/** Implements `npm run bench [-- NAME ...]`: runs some or all benchmarks and prints a table or JSON. */

import { parseArgs } from 'node:util'
import { interruptSignal, runMainWithCleanup } from '../simulations/lab/run-with-cleanup.ts'
import type { Report } from './benchmark.ts'
import { benchmarks } from './benchmarks.ts'
import { program, warmUp } from './cluster.ts'
import { earlierVersion, inTurns } from './earlier-version.ts'
import { machine } from './machine.ts'
import { tableOf } from './table.ts'

/** These need only what released agents can do. */
const comparable = [
  ...['announce', 'cold-start', 'join', 'scale', 'crowd', 'liveness', 'repair', 'memory'],
  ...['allocate', 'cni', 'busy', 'stalls'],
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
  const earlier = values.against === undefined ? undefined : await earlierVersion(values.against)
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
