/**
 * Checks that a storm (a run of random faults) has no lasting effect. It starts a fresh cluster on an identical
 * network, and compares the problems, liveness and paths that the agents of both clusters report.
 */

import type { AgentView } from '../../src/core/vocabulary/view.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'
import { enableEncryption } from './make-host.ts'
import type { Violation } from './observed.ts'
import { startWireguardKeepalives } from './sites.ts'

/** How long to wait for the agents' stale state to expire. Their reports about untrusted nodes take the longest. */
const staleStateExpiryMs = 600_000
const startupMs = 45_000

export function compareWithFreshCluster(cluster: SimulatedCluster): Violation[] {
  performOperatorRepairs(cluster)
  const fresh = cluster.createFreshCluster()
  for (const [index, host] of cluster.hosts.entries())
    copyNetworkSetup(fresh, fresh.host(index), host)
  startWireguardKeepalives(fresh)
  fresh.start(fresh.hosts, 500)
  fresh.world.runFor(startupMs)
  const differences = (): Violation[] =>
    cluster.hosts.flatMap((host, index) => {
      const [found = [], expected = []] = [host, fresh.host(index)].map(({ agent }) =>
        agent ? summariseView(agent.view()) : ['no agent'],
      )
      return [
        ...found.filter((one) => !expected.includes(one)).map((one) => `only here: ${one}`),
        ...expected.filter((one) => !found.includes(one)).map((one) => `only afresh: ${one}`),
      ].map((message) => ({ checker: 'afresh', host: host.name, message }))
    })
  // Run the tested cluster and the freshly started reference cluster until they agree. The reference needs time as
  // well, for example to detect that a direct path between two hosts does not work.
  for (
    let waitedMs = 0;
    waitedMs < staleStateExpiryMs && differences().length > 0;
    waitedMs += 10_000
  )
    for (const { world } of [cluster, fresh]) world.runFor(10_000)
  return differences()
}

/**
 * Performs the repairs that need an operator:
 * - Restarts agents that started with a wrong wall clock, because an agent reads that clock only at startup.
 * - Evicts nodes that no longer exist, because agents cannot tell that a host behind NAT is gone for good.
 */
function performOperatorRepairs(cluster: SimulatedCluster): void {
  const skewedHosts = cluster.running.filter(({ agentSkewMs }) => Math.abs(agentSkewMs) > 1_000)
  for (const host of skewedHosts) cluster.crash(host)
  cluster.start(skewedHosts, 0)
  cluster.world.runFor(1_000)
  const seed = cluster.host(0)
  for (const { record } of seed.agent?.view().nodes ?? [])
    if (cluster.hosts.every(({ config }) => config.self !== record.origin))
      seed.command({ type: 'evict', node: record.origin })
}

function copyNetworkSetup(
  cluster: SimulatedCluster,
  host: SimulatedHost,
  model: SimulatedHost,
): void {
  host.location = model.location
  host.kernel.conditions = model.kernel.conditions
  cluster.place(host, model.uplinkAddresses)
  cluster.setPrivateAddress(host, model.privateAddress)
  if (model.encryption)
    enableEncryption(host, model.encryption.advertised, cluster.world.random.bytes(32))
}

/**
 * Summarises an agent's view as strings, for comparing the tested cluster with a freshly started one. Nodes are
 * identified by name, because their ids differ between the two clusters.
 */
function summariseView({ own, nodes, problems }: AgentView): string[] {
  return [
    // Leave out the `addresses-lost` problem. It concerns containers, and the freshly started cluster has none.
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
