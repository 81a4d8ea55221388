/** Implements `npm run failures -- --hosts 16`, which runs failure scenarios from the simulator against real agents. */

import { parseArgs } from 'node:util'
import { parseHostCount, runMainWithCleanup } from './command.ts'
import { failureScenarios } from './failure-scenarios.ts'
import { requireRootAndIproute } from './iproute.ts'
import { LabConsole } from './screen.ts'
import { ScenarioCluster } from './stage.ts'
import { Lab } from './topology.ts'

const hostsMin = 4
/** How long an agent is frozen. */
const frozenMs = 60_000

const screen = new LabConsole()

await runMainWithCleanup(main)

async function main(): Promise<number> {
  requireRootAndIproute()
  const { values } = parseArgs({
    options: { hosts: { type: 'string', default: '16' }, scenario: { type: 'string' } },
  })
  const count = parseHostCount(values.hosts, hostsMin)
  const chosen = failureScenarios.filter(({ name }) => name === (values.scenario ?? name))
  if (chosen.length === 0) {
    const names = failureScenarios.map(({ name }) => name).join(', ')
    throw new Error(`--scenario ${values.scenario}: there are ${names}`)
  }
  const lab = new Lab({ name: 'starling-failures' })
  await lab.up()
  screen.title(`${count} hosts on one switch`)
  const cluster = await ScenarioCluster.create(lab, count, screen)
  for (const { name, guarantee, run } of chosen) {
    screen.title(`${name}: ${guarantee}`)
    await cluster.expectNoPacketLoss(() => run(cluster, frozenMs))
  }
  screen.title('All of it was seen.')
  return 0
}
