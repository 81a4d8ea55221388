/**
 * Tests that chaos runs detect bugs. Each case either introduces one bug into starling, or causes damage beyond the
 * run's scheduled faults. The expected checker must then fail the run.
 */

import assert from 'node:assert/strict'
import { cp, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ChaosCluster } from '../../../../simulations/chaos/chaos-cluster.ts'
import { evaluateRun } from '../../../../simulations/chaos/evaluation/evaluate.ts'
import type { ChaosLogLine } from '../../../../simulations/chaos/evaluation/log-line.ts'
import type { CheckerName } from '../../../../simulations/chaos/evaluation/violation.ts'
import { imageSourcePaths } from '../../../../simulations/chaos/image.ts'
import { type FaultName, faultDefinitionOf } from '../../../../simulations/chaos/plan/catalogue.ts'
import type { ChaosSchedule } from '../../../../simulations/chaos/plan/schedule.ts'
import { ChaosSession } from '../../../../simulations/chaos/session.ts'
import { LabConsole } from '../../../../simulations/lab/lab-console.ts'

const repository = new URL('../../../..', import.meta.url).pathname
const hostCount = 3

interface SourceEdit {
  readonly file: string
  readonly from: string
  readonly to: string
}

interface MutationCase {
  /** The checker that must detect the bug. */
  readonly checker: CheckerName
  readonly fault: FaultName
  readonly changes?: readonly SourceEdit[]
  readonly sabotage?: (cluster: ChaosCluster) => Promise<void>
}

const mutationCases: Readonly<Record<string, MutationCase>> = {
  'an agent ends, and no schedule says so': {
    checker: 'crash',
    fault: 'freeze-agent',
    sabotage: killSecondAgent,
  },
  'leases are not read back': {
    checker: 'lease',
    fault: 'kill-agent',
    changes: [
      {
        file: 'src/core/addresses/ipam.ts',
        from: 'for (const lease of leases) this.#leaseIndex.activate(lease)',
        to: 'void leases',
      },
    ],
  },
  'a host without an agent is not routed to': {
    checker: 'echo',
    fault: 'stop-agent',
    changes: [
      {
        file: 'src/core/liveness/failure-report-store.ts',
        from: "liveness === 'host-down' || liveness === 'displaced'",
        to: "liveness === 'host-down' || liveness === 'displaced' || liveness === 'agent-down'",
      },
    ],
  },
  'a dead host is routed to': {
    checker: 'probe',
    fault: 'power-off',
    changes: [
      {
        file: 'src/core/liveness/failure-report-store.ts',
        from: "liveness === 'host-down' || liveness === 'displaced'",
        to: "liveness === 'displaced'",
      },
    ],
  },
  'what nobody claims leaves for the gateway': {
    checker: 'leak',
    fault: 'kill-agent',
    changes: [
      {
        file: 'src/core/routing/wanted-fib.ts',
        from: '...(refusesUnclaimed ?',
        to: '...(!refusesUnclaimed ?',
      },
    ],
  },
  'a deleted route is never written again': {
    checker: 'observed',
    fault: 'delete-routes',
    // Ignoring the notification is not enough, because an agent has other ways to find the gap.
    changes: [
      {
        file: 'src/core/routing/route-change-planner.ts',
        from: "drifted.push({ prefix: route.prefix, by: 'removed' })",
        to: 'this.#kernel.markInFlight(route)',
      },
    ],
  },
  'a route is deleted while its agent is frozen, and no schedule says so': {
    checker: 'echo',
    fault: 'freeze-agent',
    sabotage: flushRoutes,
  },
  'the kill switch lets everything out': {
    checker: 'plaintext',
    fault: 'stop-agent',
    changes: [
      {
        file: 'src/core/kernel/tables/kill-switch.ts',
        from: "...dropRulesFor('daddr'),",
        to: "'return',",
      },
    ],
    sabotage: flushRoutes,
  },
}

const session = await ChaosSession.open(new LabConsole())
after(() => session.close())

for (const [name, mutation] of Object.entries(mutationCases))
  test(`the checker ${mutation.checker} notices that ${name}`, async () => {
    const found = await runMutationCase(mutation)
    assert.match(found.join('\n'), new RegExp(`^${mutation.checker}: `, 'm'))
  })

async function flushRoutes({ hosts: [host] }: ChaosCluster): Promise<void> {
  await sleep(3_000)
  await host?.ip('route flush proto 83')
}

/** The schedule's own fault hits the first host. */
async function killSecondAgent({ hosts: [, host] }: ChaosCluster): Promise<void> {
  const pid = await host?.agentPid()
  assert.ok(pid, 'the agent runs')
  process.kill(pid, 'SIGKILL')
}

async function runMutationCase({
  checker,
  fault,
  changes,
  sabotage,
}: MutationCase): Promise<string[]> {
  const lines: ChaosLogLine[] = []
  const image = changes ? await buildMutatedImage(changes) : undefined
  const encryption = checker === 'plaintext' && ({ isEncrypted: true } as const)
  await session.runSchedule(
    { ...singleFaultSchedule(fault), ...encryption },
    (line) => lines.push(line),
    {
      ...(image === undefined ? {} : { image }),
      sabotage,
    },
  )
  return evaluateRun(lines).violations.map(({ checker, what }) => `${checker}: ${what}`)
}

async function buildMutatedImage(changes: readonly SourceEdit[]): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'starling-broken-'))
  try {
    for (const name of imageSourcePaths)
      await cp(join(repository, name), join(directory, name), { recursive: true })
    await symlink(join(repository, 'node_modules'), join(directory, 'node_modules'))
    for (const { file, from, to } of changes) {
      const source = await readFile(join(directory, file), 'utf8')
      if (source.split(from).length !== 2)
        throw new Error(`${file} must contain this text exactly once: ${from}`)
      await writeFile(
        join(directory, file),
        source.replace(from, () => to),
      )
    }
    const tag = 'starling-chaos:broken'
    await session.build(tag, directory)
    return tag
  } finally {
    await rm(directory, { recursive: true })
  }
}

function singleFaultSchedule(name: FaultName): ChaosSchedule {
  const forMs = Math.min(12_000, faultDefinitionOf(name).durationRangeMs[1])
  const fault = { id: 1, name, atMs: 1_000, forMs, hosts: [0], share: 0.5 }
  const rounds = [{ number: 1, forMs: 13_000, faults: [fault] }]
  return { seed: 0, hosts: hostCount, durationMs: 13_000, scenario: 'everything', drawn: 1, rounds }
}
