/** Implements `npm run sim`: runs a scenario, prints the results, and exits with an error if any check fails. */

import { readFileSync, writeFileSync, writeSync } from 'node:fs'
import { parseArgs } from 'node:util'
import type { ChaosSchedule } from '../chaos/plan/schedule.ts'
import type { NetworkImpairments } from './network.ts'
import { formatReport } from './report.ts'
import { renderReportPage } from './report-page.ts'
import { restoresScenario } from './restores.ts'
import { rolloutUnderFaultsScenario } from './rollout.ts'
import type { Scenario } from './scenario.ts'
import { scenarios } from './scenarios.ts'
import { scenarioFromSchedule } from './scheduled.ts'
import {
  type RandomFaultTestCase,
  runFaultStorm,
  shrinkFaultStorm,
  testCaseWithAllFaults,
} from './shrink.ts'
import { type SimulationOptions, simulate } from './simulate.ts'
import { faultStormScenario, formatRandomFault, pickRandomFaults } from './storm.ts'

const usage = `npm run sim -- [options]

  --scenario NAME   default cold-start
  --nodes N         number of hosts, default 16
  --seed N          everything follows from it, default 1
  --seeds N         play N seeds, beginning with --seed
  --swarm N         play N storms of random faults, beginning with --seed, and shrink what fails
  --times N         how often or how long a story is told that can be told so, default 1
  --only A,B        of the scenarios storm, rollout and restores: only the faults at these places
  --schedule FILE   play the schedule of a run of chaos, as npm run chaos stores it
  --report FILE     write one page of how it went: over time, and across --sizes where they are given
  --sizes A,B,C     play it once for each number of hosts, with --report
  --loss RATE       share of messages lost, 0 to 1; default drawn from the seed
  --latency A-B     delay of a message in ms; default drawn from the seed
  --trace           print every event and effect on stderr
  --help

scenarios:
${[...scenarios, faultStormScenario(1), rolloutUnderFaultsScenario(1), restoresScenario(1)].map(({ name, guarantee }) => `  ${name.padEnd(29)}${guarantee}`).join('\n')}
`

const nodesMax = 4_096
/** The cluster sizes used for storms (runs of random faults). */
const stormSizes = [3, 4, 5, 6, 8, 10, 12, 16, 24, 40]
/** How many of the last trace lines to print when a run of random faults fails. */
const traceTailLength = 40

process.exitCode = await main(process.argv.slice(2))

async function main(args: string[]): Promise<number> {
  const parsed = parseArguments(args)
  if (typeof parsed === 'string') {
    console.error(parsed)
    return 2
  }
  if (parsed === undefined) {
    console.log(usage)
    return 0
  }
  if (parsed.stormCount > 0) return runStorms(parsed.stormCount, parsed.options)
  if (parsed.reportPage) return writePage(parsed.reportPage, parsed.options)
  let failed = 0
  for (let index = 0; index < parsed.seedCount; index += 1) {
    const outcome = simulate({ ...parsed.options, seed: parsed.options.seed + index })
    console.log(`${formatReport(outcome)}\n`)
    if (outcome.violations.length > 0) failed += 1
  }
  if (parsed.seedCount > 1)
    console.log(`${parsed.seedCount - failed} of ${parsed.seedCount} seeds passed`)
  return failed > 0 ? 1 : 0
}

function writePage({ file, sizes }: ReportPageOptions, options: SimulationOptions): number {
  const outcomes = sizes.map((nodes) => {
    const outcome = simulate({ ...options, nodes, sampleIntervalMs: nodes > 100 ? 1_000 : 100 })
    console.log(`${formatReport(outcome)}\n`)
    return outcome
  })
  try {
    writeFileSync(file, renderReportPage(outcomes))
  } catch (thrown) {
    console.error(
      `--report: cannot write ${file}: ${thrown instanceof Error ? thrown.message : thrown}`,
    )
    return 1
  }
  console.log(`how it went: ${file}`)
  return outcomes.some(({ violations }) => violations.length > 0) ? 1 : 0
}

async function runStorms(count: number, { seed: from }: SimulationOptions): Promise<number> {
  let failed = 0
  for (let seed = from; seed < from + count; seed += 1) {
    const nodes = stormSizes[seed % stormSizes.length] ?? 8
    const whole = testCaseWithAllFaults(seed, nodes)
    const outcome = runFaultStorm(whole)
    if (outcome.violations.length === 0) continue
    failed += 1
    console.log(formatReport(outcome))
    console.log(formatSmallestFailure(await shrinkFaultStorm(whole)))
  }
  console.log(`${count - failed} of ${count} storms passed`)
  return failed > 0 ? 1 : 0
}

/**
 * Reruns the smallest failing case and returns a report. The report lists the faults, the first violations, the last
 * simulation steps, and how to reproduce the failure.
 */
function formatSmallestFailure(smallest: RandomFaultTestCase): string {
  const { seed, nodes, faultIndexes } = smallest
  const lines: string[] = []
  const { violations, reproductionFlags } = runFaultStorm(smallest, (line) => lines.push(line))
  const drawn = pickRandomFaults(seed)
  return [
    '',
    `the smallest that fails: ${nodes} nodes, ${faultIndexes.length} faults`,
    ...faultIndexes.flatMap((place) =>
      drawn[place] ? [`  ${formatRandomFault(drawn[place])}`] : [],
    ),
    ...violations
      .slice(0, 3)
      .map(({ checker, host, message }) => `  ${checker}: ${host}: ${message}`),
    'its last steps:',
    ...lines.slice(-traceTailLength).map((line) => `  ${line}`),
    `again: npm run sim -- ${reproductionFlags}`,
    '',
  ].join('\n')
}

interface ParsedArguments {
  readonly options: SimulationOptions
  readonly seedCount: number
  /** The number of storms (runs of random faults) to simulate. 0 if no storms were requested. */
  readonly stormCount: number
  readonly reportPage: ReportPageOptions | undefined
}

interface ReportPageOptions {
  readonly file: string
  /** The cluster sizes to simulate. */
  readonly sizes: readonly number[]
}

/** Parses the arguments. Returns an error message if they are invalid, and undefined if help was requested. */
function parseArguments(args: string[]): ParsedArguments | string | undefined {
  const values = parseFlags(args)
  if (typeof values === 'string') return values
  if (values.help) return undefined
  const only = values.only === undefined ? undefined : new Set(values.only.split(',').map(Number))
  const { schedule: file } = values
  const schedule = file === undefined ? undefined : readSchedule(file)
  if (typeof schedule === 'string') return schedule
  const scenario =
    file && schedule ? scenarioFromSchedule(schedule, file) : scenarioNamed(values, only)
  if (!scenario) return `no scenario ${values.scenario}: ${scenarios.map((s) => s.name).join(', ')}`
  const nodes = schedule?.hosts ?? Number(values.nodes)
  if (!isValidNodeCount(nodes, scenario)) {
    return `--nodes of ${scenario.name} is a number from ${scenario.nodesMin} to ${nodesMax}`
  }
  const seed = Number(values.seed)
  const seedCount = Number(values.seeds)
  if (!Number.isSafeInteger(seed) || seed < 0) return '--seed is a natural number'
  if (!Number.isSafeInteger(seedCount) || seedCount < 1) return '--seeds is a number above 0'
  const stormCount = Number(values.swarm)
  if (!Number.isSafeInteger(stormCount) || stormCount < 0) return '--swarm is a natural number'
  const times = Number(values.times)
  if (!Number.isSafeInteger(times) || times < 1) return '--times is a number above 0'
  const faults = parseNetworkFaults(values)
  if (typeof faults === 'string') return faults
  const options = { scenario, nodes, seed, faults, times }
  // Write the trace synchronously, so that a crash cannot lose the last lines, which matter most.
  const onTrace = (line: string) => void writeSync(2, `${line}\n`)
  const sizes = values.sizes === undefined ? [nodes] : values.sizes.split(',').map(Number)
  if (!sizes.every((size) => isValidNodeCount(size, scenario))) {
    return `--sizes are numbers from ${scenario.nodesMin} to ${nodesMax}, with commas`
  }
  if (values.sizes !== undefined && values.report === undefined) return '--sizes is for --report'
  const reportPage = values.report === undefined ? undefined : { file: values.report, sizes }
  return {
    options: values.trace ? { ...options, onTrace } : options,
    seedCount,
    stormCount,
    reportPage,
  }
}

function scenarioNamed(
  { scenario, seed }: { readonly scenario: string; readonly seed: string },
  only: ReadonlySet<number> | undefined,
): Scenario | undefined {
  if (scenario === 'rollout') return rolloutUnderFaultsScenario(Number(seed), only)
  if (scenario === 'restores') return restoresScenario(Number(seed), only)
  return scenario === 'storm'
    ? faultStormScenario(Number(seed), only)
    : scenarios.find(({ name }) => name === scenario)
}

/** Reads the fault schedule of a chaos run. Returns an error message if the file contains none. */
function readSchedule(file: string): ChaosSchedule | string {
  try {
    const [first = ''] = readFileSync(file, 'utf8').split('\n')
    const { schedule } = JSON.parse(first) as { schedule?: ChaosSchedule }
    return (
      schedule ??
      `--schedule ${file}: not a run that npm run chaos stored: no schedule in its first line`
    )
  } catch (thrown) {
    const why = thrown instanceof Error ? thrown.message : String(thrown)
    return `--schedule ${file}: not a run that npm run chaos stored: ${why}`
  }
}

function parseFlags(args: string[]) {
  try {
    return parseArgs({
      args,
      options: {
        scenario: { type: 'string', default: 'cold-start' },
        nodes: { type: 'string', default: '16' },
        seed: { type: 'string', default: '1' },
        seeds: { type: 'string', default: '1' },
        swarm: { type: 'string', default: '0' },
        times: { type: 'string', default: '1' },
        only: { type: 'string' },
        schedule: { type: 'string' },
        report: { type: 'string' },
        sizes: { type: 'string' },
        loss: { type: 'string' },
        latency: { type: 'string' },
        trace: { type: 'boolean', default: false },
        help: { type: 'boolean', default: false },
      },
    }).values
  } catch (thrown) {
    return `${thrown instanceof Error ? thrown.message : String(thrown)}\n\n${usage}`
  }
}

function parseNetworkFaults(values: {
  loss?: string | undefined
  latency?: string | undefined
}): Partial<NetworkImpairments> | string {
  const faults: { -readonly [K in keyof NetworkImpairments]?: NetworkImpairments[K] } = {}
  if (values.loss !== undefined) {
    faults.lossRate = Number(values.loss)
    if (!(faults.lossRate >= 0 && faults.lossRate <= 1)) return '--loss is a number from 0 to 1'
  }
  if (values.latency !== undefined) {
    const [least, greatest = least] = values.latency.split('-').map(Number)
    if (least === undefined || greatest === undefined || !(least >= 0 && greatest >= least)) {
      return '--latency is a number of ms, or two as in 1-20'
    }
    faults.latencyMs = [least, greatest]
  }
  return faults
}

function isValidNodeCount(nodes: number, { nodesMin }: Scenario): boolean {
  return Number.isSafeInteger(nodes) && nodes >= nodesMin && nodes <= nodesMax
}
