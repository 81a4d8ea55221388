/** Asks clusters of simulated hosts for their health. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { defaultScenarioPool, firstHostAsSeed } from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import { toClusterHealthResponse } from '../../src/api/cluster-health.ts'
import { queryRateLimit } from '../../src/core/gossip/survey-budget.ts'
import { crashAndRestart, testWithEncryptedCluster as storyBehindNat } from './encrypted-cluster.ts'

/** `NODES=256` measures a larger cluster, in minutes. */
const large = Number(process.env.NODES ?? 48)

function story(name: string, nodes: number, play: (cluster: SimulatedCluster) => void): void {
  const whole = (cluster: SimulatedCluster) => {
    cluster.start(cluster.hosts, 10 * nodes)
    cluster.settle('start', 300_000)
    cluster.monitor.runUnmeasured(30_000)
    play(cluster)
  }
  const scenario = {
    name,
    guarantee: '',
    nodesMin: nodes,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: whole,
  }
  const faults = { latencyMs: [1, 10], lossRate: 0, duplicateRate: 0 } as const
  test(name, () => assert.deepEqual(simulate({ scenario, nodes, seed: 1, faults }).violations, []))
}

function survey({ world }: SimulatedCluster, host: SimulatedHost) {
  const startedAt = world.now
  const id = host.command({ type: 'survey' })
  world.runUntil(() => host.replyTo(id) !== undefined, { withinMs: 5_000, everyMs: 1 })
  const reply = host.replyTo(id)
  assert.ok(reply?.ok && reply.health)
  const { well, hosts } = toClusterHealthResponse(reply.health)
  const unwell = hosts
    .filter(({ state }) => state !== 'ok')
    .map(({ name, state, reason, problems }) => `${name} ${state}: ${problems[0]?.code ?? reason}`)
  return { well, count: hosts.length, unwell, tookMs: world.now - startedAt }
}

story(
  'all hosts answer within a second, and a dead one causes no further records',
  large,
  (cluster) => {
    const asker = cluster.host(5)
    const healthy = survey(cluster, asker)
    assert.deepEqual([healthy.well, healthy.count], [true, large])
    assert.ok(healthy.tookMs < 1_000, `${healthy.tookMs} ms`)
    console.log(`# ${large} hosts answered in ${healthy.tookMs} ms`)

    const versions = () => cluster.hosts.map((host) => cluster.ownEntryOf(host)?.hash)
    const before = versions()
    // All hosts have this one as their seed.
    cluster.powerOff(cluster.host(0))
    cluster.host(9).store.state = 'full'
    cluster.monitor.runUnmeasured(30_000)
    const { unwell, tookMs } = survey(cluster, asker)
    assert.deepEqual(unwell, [
      'host-000 unknown: the host does not answer',
      'host-009 problems: store-unwritable',
    ])
    assert.ok(tookMs < 1_000, `${tookMs} ms`)
    const publishers = versions().filter((hash, at) => hash !== before[at])
    assert.ok(
      publishers.length <= 4,
      `${publishers.length} hosts have published, not only its watchers`,
    )
  },
)

story('a host that has just fallen silent is unknown', 4, (cluster) => {
  cluster.host(3).freeze()
  assert.deepEqual(survey(cluster, cluster.host(0)).unwell, [
    'host-003 unknown: it did not answer in time',
  ])
})

story('an earlier report does not pass for an answer', 3, (cluster) => {
  const liar = cluster.host(2)
  const { healthCodec } = liar.config
  let first: Uint8Array | undefined
  crashAndRestart(cluster, liar, () => {
    liar.configOverrides = {
      healthCodec: { ...healthCodec, sign: (report) => (first ??= healthCodec.sign(report)) },
    }
  })
  cluster.monitor.runUnmeasured(10_000)
  assert.ok(survey(cluster, cluster.host(0)).well)
  assert.deepEqual(survey(cluster, cluster.host(0)).unwell, [
    'host-002 unknown: it did not answer in time',
  ])
})

story('a caller in a loop gets whole answers, and callers at once share a query', 4, (cluster) => {
  const asker = cluster.host(1)
  for (let count = 0; count < 100; count += 1) assert.ok(survey(cluster, asker).well)
  const ids = Array.from({ length: 100 }, () => asker.command({ type: 'survey' }))
  cluster.world.runFor(1_000)
  assert.ok(ids.every((id) => asker.replyTo(id)?.ok))
})

/** Every host asks every 5 s for a minute, all at the same moment. Returns the replies. */
function surveyOnAllHosts({ hosts, world }: SimulatedCluster) {
  const asked = Array.from({ length: 12 }, () => {
    const commands = hosts.map((host) => ({ host, id: host.command({ type: 'survey' }) }))
    world.runFor(5_000)
    return commands
  })
  world.runFor(15_000)
  return asked.flat().map(({ host, id }) => host.replyTo(id) ?? assert.fail('no reply'))
}

story('all hosts get right answers if a monitoring system asks each of them', 24, (cluster) => {
  const replies = surveyOnAllHosts(cluster)
  const wrong = replies.filter(
    (reply) => !reply.ok || !toClusterHealthResponse(reply.health ?? []).well,
  )
  assert.deepEqual(wrong, [])
  const ages = replies.map((reply) => (reply.ok ? (reply.ageMs ?? 0) : 0))
  assert.ok(ages.some((ageMs) => ageMs > 0) && ages.every((ageMs) => ageMs <= 30_000))
})

story(
  'at the limit, the command says so rather than reuse an answer that is outdated',
  4,
  (cluster) => {
    const asker = cluster.host(0)
    const flooder = cluster.host(1)
    assert.ok(survey(cluster, asker).well)
    cluster.powerOff(cluster.host(3))
    const flood = (count: number) => {
      const message = { type: 'survey', query: `flood-${count}` } as const
      asker.deliver({ type: 'sync-received', peer: flooder.config.self, message })
      if (count < 1_000) cluster.world.after(50, () => flood(count + 1))
    }
    flood(0)
    cluster.world.runFor(10_000)
    const id = asker.command({ type: 'survey' })
    cluster.world.runFor(15_000)
    const reply = asker.replyTo(id)
    assert.ok(reply && !reply.ok)
    assert.match(`${reply.code}: ${reply.message}`, /^busy: .* at most 240 surveys a minute/)
  },
)

story('beyond the limit, no healthy host is called unknown', large, (cluster) => {
  const replies = surveyOnAllHosts(cluster)
  const outcomes = replies.map((reply) =>
    reply.ok ? toClusterHealthResponse(reply.health ?? []).well : reply.code,
  )
  const answered = outcomes.filter((each) => each !== 'busy')
  assert.deepEqual([...new Set(answered)], [true])
  assert.ok(answered.length >= queryRateLimit.perMinute, `${answered.length} answers`)
})

storyBehindNat(
  'a host behind NAT hears from the other sites',
  { nodes: 7, publicHostCount: 1 },
  (cluster) => {
    const { well, count } = survey(cluster, cluster.host(6))
    assert.deepEqual([well, count], [true, 7])
  },
)
