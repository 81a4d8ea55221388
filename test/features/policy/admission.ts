/** `npm run admission -- NODES` simulates how long hosts take to admit a new container, while each starts one a minute. */

import { wide } from '../../../simulations/sim/scenario.ts'
import { Swarm } from '../../../simulations/sim/swarm.ts'
import { World } from '../../../simulations/sim/world.ts'
import { median } from '../../../simulations/statistics.ts'
import { containerNaming } from '../../../src/core/addresses/naming.ts'
import type { CreatePart } from '../../../src/core/feature-part.ts'
import { createPart } from '../../../src/features/policy/core/projects.ts'
import { requestOf } from '../../core/addresses/desk.ts'
import { linksRead } from './links.ts'

const nodes = Number(process.argv[2] ?? 64)
const samples = 100
const stepMs = 20

/** Simulated hosts have no links to read. */
const withLinks: CreatePart = (context, base) => {
  const part = createPart(context, base)
  part.heard(linksRead())
  return part
}
const world = new World(1)
const faults = { lossRate: 0, duplicateRate: 0, latencyMs: [1, 5] } as const
const swarm = new Swarm({ world, nodes, faults, pool: wide(), seeds: [0], parts: [withLinks] })
swarm.start(swarm.hosts, 500)
swarm.settle('cold start')

let count = 0
/** Returns a function that says whether all hosts admit the new container. */
function run(index: number): () => boolean {
  count += 1
  const naming = containerNaming({
    id: '',
    name: `shop-web-${count}`,
    aliases: ['web'],
    project: 'shop',
  })
  const request = { ...requestOf(`c${count}`, {}), naming, workload: {} }
  const host = swarm.host(index)
  host.command({ type: 'allocate', request })
  return () => {
    const [lease] = host.agent?.view().ipam.of(request.attachment) ?? []
    return swarm.hosts.every((each) => {
      const peer = each.agent?.view().policy?.containers[0]?.ingress.rules?.[0]?.peers[0]
      return peer?.kind === 'group' && peer.group.has(lease?.address.text ?? '')
    })
  }
}

const first = swarm.hosts.map((_, index) => run(index))
while (!first.every((isAdmitted) => isAdmitted())) world.runFor(500)
world.runFor(5_000)

const waiting = new Map<() => boolean, number>()
const takenMs: number[] = []
for (let nextAt = world.now; takenMs.length < samples; world.runFor(stepMs)) {
  if (world.now >= nextAt) {
    waiting.set(run(world.random.below(nodes)), world.now)
    nextAt += 60_000 / nodes
  }
  for (const [isAdmitted, at] of waiting) {
    if (isAdmitted() && waiting.delete(isAdmitted)) takenMs.push(Math.round(world.now - at))
  }
}
console.log(
  `${nodes} hosts: the last admits a new container after ${median(takenMs)} ms, at most ${Math.max(...takenMs)} ms`,
)
