/**
 * Mutation tests, which verify that the chaos runs detect bugs. Run them with `node test/simulations/chaos/bite.ts
 * [NAME...]`.
 *
 * Each case either introduces one bug into starling, or causes damage beyond the run's scheduled faults. The expected
 * checker must then fail the run. This takes several minutes, so it is not part of `npm test`.
 */

import { cp, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { evaluateRun } from '../../../simulations/chaos/evaluation/evaluate.ts'
import type { ChaosLogLine } from '../../../simulations/chaos/evaluation/record.ts'
import type { CheckerName } from '../../../simulations/chaos/evaluation/violation.ts'
import { type FaultName, faultDefinitionOf } from '../../../simulations/chaos/plan/catalogue.ts'
import type { ChaosSchedule } from '../../../simulations/chaos/plan/schedule.ts'
import { ChaosSession } from '../../../simulations/chaos/session.ts'
import type { ChaosCluster } from '../../../simulations/chaos/site.ts'
import { LabConsole } from '../../../simulations/lab/screen.ts'

const repository = new URL('../../..', import.meta.url).pathname
const hosts = 3

interface Change {
  readonly file: string
  readonly from: string
  readonly to: string
}

interface Break {
  /** The checker that must detect the bug. */
  readonly checker: CheckerName
  readonly fault: FaultName
  readonly changes?: readonly Change[]
  readonly sabotage?: (site: ChaosCluster) => Promise<void>
}

const breaks: Readonly<Record<string, Break>> = {
  'agents end by themselves': {
    checker: 'crash',
    fault: 'freeze-agent',
    changes: [
      {
        file: 'src/daemon/wiring.ts',
        from: 'export const wallClockOffsetMs = Date.now() - systemClock.now()',
        to: 'setTimeout(() => process.exit(1), 20_000)\nexport const wallClockOffsetMs = Date.now() - systemClock.now()',
      },
    ],
  },
  'leases are not read back': {
    checker: 'lease',
    fault: 'kill-agent',
    changes: [
      {
        file: 'src/core/addresses/ipam.ts',
        from: 'for (const lease of leases) this.#leaseIndex.hold(lease)',
        to: 'void leases',
      },
    ],
  },
  'a host without an agent is not routed to': {
    checker: 'echo',
    fault: 'stop-agent',
    changes: [
      {
        file: 'src/core/liveness/failure-reports.ts',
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
        file: 'src/core/liveness/failure-reports.ts',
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
        file: 'src/core/host/rib.ts',
        from: '...(refusesUnclaimed ?',
        to: '...(!refusesUnclaimed ?',
      },
    ],
  },
  'a deleted route is not missed': {
    checker: 'observed',
    fault: 'delete-routes',
    changes: [
      {
        file: 'src/core/host/route-writer.ts',
        from: 'this.#kernel.changed(route, type)',
        to: "if (type === 'route-removed') return\n    this.#kernel.changed(route, type)",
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
        from: "...dropping('daddr'),",
        to: "'return',",
      },
    ],
    sabotage: flushRoutes,
  },
}

const screen = new LabConsole()
const wanted = process.argv.slice(2)
const session = await ChaosSession.open(screen)
let unseen = 0
try {
  for (const [name, broken] of Object.entries(breaks)) {
    if (wanted.length > 0 && !wanted.includes(name)) continue
    const found = await played(broken).catch((error: Error) => [error.message])
    const isSeen = found.some((text) => text.startsWith(`${broken.checker}: `))
    const reported = isSeen
      ? found.find((text) => text.startsWith(`${broken.checker}: `))
      : found.slice(0, 3).join('; ')
    screen[isSeen ? 'good' : 'bad'](`${name}: ${reported || 'nobody saw it'}`)
    if (!isSeen) unseen += 1
  }
} finally {
  await session.close()
}
process.exit(unseen === 0 ? 0 : 1)

async function flushRoutes({ hosts: [host] }: ChaosCluster): Promise<void> {
  await sleep(3_000)
  await host?.ip('route flush proto 83')
}

async function played({ checker, fault, changes, sabotage }: Break): Promise<string[]> {
  const lines: ChaosLogLine[] = []
  const image = changes ? await built(changes) : undefined
  const encryption = checker === 'plaintext' && ({ isEncrypted: true } as const)
  await session.play({ ...schedule(fault), ...encryption }, (line) => lines.push(line), {
    ...(image === undefined ? {} : { image }),
    sabotage,
  })
  return evaluateRun(lines).violations.map(({ checker, what }) => `${checker}: ${what}`)
}

async function built(changes: readonly Change[]): Promise<string> {
  const place = await mkdtemp(join(tmpdir(), 'starling-broken-'))
  try {
    for (const name of [
      ...['Dockerfile', 'package.json', 'package-lock.json', 'LICENSE', 'build.ts', 'native'],
      ...['packaging', 'tsconfig.json', 'src', 'deploy'],
    ])
      await cp(join(repository, name), join(place, name), { recursive: true })
    for (const { file, from, to } of changes) {
      const source = await readFile(join(place, file), 'utf8')
      if (source.split(from).length !== 2) throw new Error(`${file} has not once: ${from}`)
      await writeFile(
        join(place, file),
        source.replace(from, () => to),
      )
    }
    const tag = 'starling-chaos:broken'
    await session.build(tag, place)
    return tag
  } finally {
    await rm(place, { recursive: true })
  }
}

function schedule(name: FaultName): ChaosSchedule {
  const forMs = Math.min(12_000, faultDefinitionOf(name).lastsMs[1])
  const fault = { id: 1, name, atMs: 1_000, forMs, hosts: [0], share: 0.5 }
  const rounds = [{ number: 1, forMs: 13_000, faults: [fault] }]
  return { seed: 0, hosts, durationMs: 13_000, scenario: 'everything', drawn: 1, rounds }
}
