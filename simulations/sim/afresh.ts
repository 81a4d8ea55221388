/** Checks that a storm leaves no trace: agents report and believe what they would in a new cluster on that network. */

import type { AgentView } from '../../src/core/view.ts'
import type { Host } from './host.ts'
import { encrypt } from './make-host.ts'
import type { Violation } from './observed.ts'
import { keepAlive } from './sites.ts'
import type { Swarm } from './swarm.ts'

/** Nothing lasts longer than the report about a refused stranger. */
const expiryMs = 600_000
const startMs = 45_000

export function afresh(swarm: Swarm): Violation[] {
  followAdvice(swarm)
  const fresh = swarm.twin()
  for (const [index, host] of swarm.hosts.entries()) placeLike(fresh, fresh.host(index), host)
  keepAlive(fresh)
  fresh.start(fresh.hosts, 500)
  fresh.world.runFor(startMs)
  const differences = (): Violation[] =>
    swarm.hosts.flatMap((host, index) => {
      const [found = [], expected = []] = [host, fresh.host(index)].map(({ agent }) =>
        agent ? beliefsOf(agent.view()) : ['no agent'],
      )
      return [
        ...found.filter((one) => !expected.includes(one)).map((one) => `only here: ${one}`),
        ...expected.filter((one) => !found.includes(one)).map((one) => `only afresh: ${one}`),
      ].map((what) => ({ checker: 'afresh', host: host.name, what }))
    })
  // A new cluster takes its time too, for example to find that a direct path is silent.
  for (let waitedMs = 0; waitedMs < expiryMs && differences().length > 0; waitedMs += 10_000)
    for (const { world } of [swarm, fresh]) world.runFor(10_000)
  return differences()
}

/** Only the operator knows that a hidden host is gone for good. An agent keeps the clock that it started with. */
function followAdvice(swarm: Swarm): void {
  const misled = swarm.running.filter(({ agentSkewMs }) => Math.abs(agentSkewMs) > 1_000)
  for (const host of misled) swarm.crash(host)
  swarm.start(misled, 0)
  swarm.world.runFor(1_000)
  const seed = swarm.host(0)
  for (const { record } of seed.agent?.view().nodes ?? [])
    if (swarm.hosts.every(({ config }) => config.self !== record.origin))
      seed.command({ type: 'evict', node: record.origin })
}

function placeLike(swarm: Swarm, host: Host, model: Host): void {
  host.location = model.location
  host.kernel.conditions = model.kernel.conditions
  swarm.place(host, model.place)
  swarm.connectPrivately(host, model.privateAddress)
  if (model.encryption) encrypt(host, model.encryption.offer, swarm.world.random.bytes(32))
}

/** Nodes go by their names, because their ids differ. */
function beliefsOf({ own, nodes, problems }: AgentView): string[] {
  return [
    // A new cluster has no containers.
    ...problems.flatMap((problem) =>
      problem.code === 'addresses-lost'
        ? []
        : `${problem.code} ${'name' in problem ? problem.name : ''}`.trim(),
    ),
    own.nat ? `hidden at ${own.nat.outside.text}` : 'open',
    ...nodes.flatMap(({ record: { name, nat }, liveness, paths }) => [
      `${name} is ${liveness}`,
      ...(own.nat && nat?.site === own.nat.site ? [`${name} is at this site`] : []),
      ...paths.flatMap(({ kind, state }) => [
        ...(kind === 'relay' ? [`${name} is behind a relay`] : []),
        ...(state === 'silent' ? [`${name} is silent`] : []),
      ]),
    ]),
  ]
}
