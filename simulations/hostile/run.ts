/** Implements `node simulations/hostile/run.ts --list | --case NAME | --all`, which attacks real agents in a lab. */

import { parseArgs } from 'node:util'
import { requireRootAndIproute } from '../lab/iproute.ts'
import { runMainWithCleanup } from '../lab/run-with-cleanup.ts'
import { attackCases, groupCasesBySharedCluster } from './cases.ts'
import { type AttackResult, runAttackCases } from './run-attack-cases.ts'

await runMainWithCleanup(main)

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      list: { type: 'boolean', default: false },
      all: { type: 'boolean', default: false },
      case: { type: 'string', multiple: true, default: [] },
    },
  })
  if (values.list) {
    for (const { name, defendedBy, guarantee } of attackCases)
      console.log(`${name} (${defendedBy}): ${guarantee}`)
    return 0
  }
  const wanted = attackCases.filter(({ name }) => values.all || values.case.includes(name))
  if (wanted.length === 0) {
    console.error('usage: node simulations/hostile/run.ts --list | --all | --case NAME ...')
    return 2
  }
  requireRootAndIproute()
  let failed = 0
  for (const together of groupCasesBySharedCluster(wanted)) {
    const outcomes = await runAttackCases(together)
    for (const [index, outcome] of outcomes.entries()) {
      if (!reportResult(together[index]?.name ?? '', outcome)) failed += 1
    }
  }
  return failed > 0 ? 1 : 0
}

function reportResult(name: string, { failures, attackMs, residentMb }: AttackResult): boolean {
  const verdict = failures.length === 0 ? 'holds' : 'FAILS'
  const took = attackMs === undefined ? 'held up' : `${attackMs} ms`
  const memory = `RSS ${residentMb.before} -> ${residentMb.after} MiB`
  console.log(`${verdict} ${name}: attack ${took}, ${memory}`)
  for (const fault of failures) console.log(`  ${fault}`)
  return failures.length === 0
}
