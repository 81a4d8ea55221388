/** Faults of whole hosts: losing power, leaving the cluster, or being reinstalled without their state. */

import { poll } from '../../lab/poll.ts'
import type { ChaosHost } from '../chaos-host.ts'
import { composeServiceOfAgent } from '../compose-file.ts'
import type { ChaosCluster } from '../site.ts'
import { type FaultInjector, throwAgentUnresponsive } from './fault.ts'

const callMs = 10_000
/** How long the other hosts may take to learn that a host has left. */
const receivedMs = 10_000

/** Simulates a power cut, which destroys the host's namespace and all its kernel state. */
export const powerOff: FaultInjector = async ({ site, host }) => {
  const isOff = await lostPower(site, host)
  return async () => {
    await getsPower(site, host)
    return { what: 'nothing of it ran', count: isOff ? 1 : 0 }
  }
}

/** Replaces the host with a new machine that has the same address. */
export const replaceHost: FaultInjector = async ({ site, host }) => {
  const former = await nodeOf(host)
  await lostPower(site, host)
  await site.clearState(host)
  return async () => {
    await getsPower(site, host)
    return { what: 'another identity', count: (await nodeOf(host)) === former ? 0 : 1 }
  }
}

/** Reinstalls the agent without its state. The network interface and the old bridge remain. */
export const reinstallHost: FaultInjector = async ({ site, host }) => {
  const former = await nodeOf(host)
  const service = composeServiceOfAgent(host.number)
  await site.compose('rm', '--stop', '--force', service)
  await site.clearState(host)
  await site.compose('up', '--detach', '--no-build', '--no-deps', service)
  return async () => ({
    what: 'another identity',
    count: (await nodeOf(host)) === former ? 0 : 1,
  })
}

/** Drains the host and makes it leave the cluster. The repair makes it join as a new node. */
export const leaveAndRejoinCluster: FaultInjector = async ({ site, host }) => {
  const status = await host.ask('Status').catch(throwAgentUnresponsive)
  await host.detachContainers()
  site.mesh.sendAll(host)
  await host.ask('Leave', { force: true }, callMs)
  const prefixes = status.claims.map(({ prefix }) => prefix)
  const received = await withoutRoutes(site, host, prefixes)
  await poll(async () => (await host.agentPid()) === 0, receivedMs)
  await site.clearState(host)
  return async () => {
    await site.docker.run('start', host.agent)
    const present = await nodeOf(host)
    return { what: 'kernels without a route to it', count: present === status.node ? 0 : received }
  }
}

async function lostPower(site: ChaosCluster, host: ChaosHost): Promise<boolean> {
  await site.detach(host)
  await site.docker.run('kill', host.holder, host.agent).catch(() => '')
  return (await host.agentPid()) === 0
}

async function getsPower(site: ChaosCluster, host: ChaosHost): Promise<void> {
  await site.docker.run('start', host.holder)
  await site.attach(host)
  await site.docker.run('start', host.agent)
}

const nodeOf = async (host: ChaosHost): Promise<string> => (await host.converged()).node

/** Waits for the other hosts to remove their routes to `prefixes`, and returns how many have. */
async function withoutRoutes(
  site: ChaosCluster,
  host: ChaosHost,
  prefixes: readonly string[],
): Promise<number> {
  const others = site.hosts.filter((other) => other !== host)
  const hasReceived = (other: ChaosHost) => !prefixes.some((prefix) => site.hasRoute(other, prefix))
  await poll(() => others.every(hasReceived), receivedMs)
  return others.filter(hasReceived).length
}
