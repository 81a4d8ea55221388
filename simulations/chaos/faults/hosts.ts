/** Faults of whole hosts: losing power, leaving the cluster, or being reinstalled without their state. */

import { poll } from '../../lab/poll.ts'
import type { ChaosCluster } from '../chaos-cluster.ts'
import type { ChaosHost } from '../chaos-host.ts'
import { composeServiceOfAgent } from '../compose-file.ts'
import { type FaultInjector, throwAgentUnresponsive } from './fault.ts'

const callTimeoutMs = 10_000
/** How long the other hosts may take to learn that a host has left. */
const leavePropagationMs = 10_000

/** Simulates a power cut, which destroys the host's namespace and all its kernel state. */
export const powerOff: FaultInjector = async ({ cluster, host }) => {
  const isOff = await cutPower(cluster, host)
  return async () => {
    await restorePower(cluster, host)
    return { what: 'nothing of it ran', count: isOff ? 1 : 0 }
  }
}

/** Replaces the host with a new machine that has the same address. */
export const replaceHost: FaultInjector = async ({ cluster, host }) => {
  const former = await waitForNodeId(host)
  await cutPower(cluster, host)
  await cluster.clearState(host)
  return async () => {
    await restorePower(cluster, host)
    return { what: 'another identity', count: (await waitForNodeId(host)) === former ? 0 : 1 }
  }
}

/** Reinstalls the agent without its state. The network interface and the old bridge remain. */
export const reinstallHost: FaultInjector = async ({ cluster, host }) => {
  const former = await waitForNodeId(host)
  const service = composeServiceOfAgent(host.number)
  await cluster.compose('rm', '--stop', '--force', service)
  await cluster.clearState(host)
  await cluster.compose('up', '--detach', '--no-build', '--no-deps', service)
  return async () => ({
    what: 'another identity',
    count: (await waitForNodeId(host)) === former ? 0 : 1,
  })
}

/** Drains the host and makes it leave the cluster. The repair makes it join as a new node. */
export const leaveAndRejoinCluster: FaultInjector = async ({ cluster, host }) => {
  const status = await host.callApi('Status').catch(throwAgentUnresponsive)
  await host.detachContainers()
  cluster.mesh.updateTargets(host)
  await host.callApi('Leave', { force: true }, callTimeoutMs)
  const prefixes = status.claims.map(({ prefix }) => prefix)
  const received = await waitForRouteRemoval(cluster, host, prefixes)
  await poll(async () => (await host.agentPid()) === 0, leavePropagationMs)
  await cluster.clearState(host)
  return async () => {
    await cluster.docker.run('start', host.agentContainerName)
    const present = await waitForNodeId(host)
    return { what: 'kernels without a route to it', count: present === status.node ? 0 : received }
  }
}

async function cutPower(cluster: ChaosCluster, host: ChaosHost): Promise<boolean> {
  await cluster.detach(host)
  await cluster.docker.run('kill', host.pauseContainerName, host.agentContainerName).catch(() => '')
  return (await host.agentPid()) === 0
}

async function restorePower(cluster: ChaosCluster, host: ChaosHost): Promise<void> {
  await cluster.docker.run('start', host.pauseContainerName)
  await cluster.attach(host)
  await cluster.docker.run('start', host.agentContainerName)
}

const waitForNodeId = async (host: ChaosHost): Promise<string> =>
  (await host.waitForConvergence()).node

/** Waits for the other hosts to remove their routes to `prefixes`, and returns how many have. */
async function waitForRouteRemoval(
  cluster: ChaosCluster,
  host: ChaosHost,
  prefixes: readonly string[],
): Promise<number> {
  const others = cluster.hosts.filter((other) => other !== host)
  const hasRemovedRoutes = (other: ChaosHost) =>
    !prefixes.some((prefix) => cluster.hasRoute(other, prefix))
  await poll(() => others.every(hasRemovedRoutes), leavePropagationMs)
  return others.filter(hasRemovedRoutes).length
}
