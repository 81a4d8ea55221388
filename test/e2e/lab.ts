/**
 * Helpers for end-to-end tests. They set up and clean up a lab (hosts simulated by network namespaces), and query and
 * wait for its agents.
 */

import { execFile } from 'node:child_process'
import { cp, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { LabHost } from '../../simulations/lab/host.ts'
import { requireRootAndIproute } from '../../simulations/lab/iproute.ts'
import { Lab } from '../../simulations/lab/lab.ts'
import { until as pollUntil } from '../../simulations/lab/poll.ts'
import { ApiError } from '../../src/api/client.ts'
import { version } from '../../src/config/version.ts'
import type { LeaseInfo, StatusRequest, StatusResponse } from '../../src/wire/proto/starling.ts'
import { queryAgent } from './query-agent.ts'

/**
 * Polls until a condition holds, backing off to one check every 500 ms. Many checks start a process, so polling ten
 * times a second would use much of a CPU core.
 */
export const until: typeof pollUntil = (what, check, timeoutMs, pauses = { pauseMsMax: 500 }) =>
  pollUntil(what, check, timeoutMs, pauses)

export async function withLab(
  name: string,
  use: (lab: Lab) => Promise<void>,
  options: { lan?: string } = {},
): Promise<void> {
  // Fails the test if the machine cannot run a lab.
  requireRootAndIproute()
  const lab = new Lab({ name: `starling-${name}`, ...options })
  try {
    await lab.up()
    await use(lab)
  } catch (error) {
    for (const host of lab.hosts) console.error(host.logTail(25))
    throw error
  } finally {
    await lab.down()
  }
}

/** Starts hosts with an agent each. The first is the seed of all others. */
export async function startHosts(
  lab: Lab,
  count: number,
  options: readonly string[] = [],
): Promise<LabHost[]> {
  const hosts: LabHost[] = []
  for (let index = 0; index < count; index += 1) hosts.push(await lab.addHost())
  const seed = hosts[0]?.address ?? ''
  for (const host of hosts) await host.startAgent(['--seed', seed, ...options])
  return hosts
}

export async function waitForConvergence(...hosts: readonly LabHost[]): Promise<void> {
  const check = async (host: LabHost) => {
    const hasConverged = async () => {
      const status = await statusOf(host, { wait: true, timeoutMs: 60_000 })
      return status?.convergence.converged
    }
    await until(`${host.name} converges`, hasConverged, 60_000)
  }
  await Promise.all(hosts.map(check))
}

/** Resolves when each host has a subnet, and routes to those of the others. */
export async function waitUntilReady(hosts: readonly LabHost[]): Promise<readonly LabHost[]> {
  for (const host of hosts) await host.waitForNote('claim-confirmed')
  await waitForConvergence(...hosts)
  return hosts
}

/** Returns the agent's status, or undefined if its API is not listening. */
export async function statusOf(
  host: LabHost,
  request: Partial<StatusRequest> = {},
): Promise<StatusResponse | undefined> {
  try {
    return await queryAgent(host, 'Status', request, (request.timeoutMs ?? 0) + 10_000)
  } catch (error) {
    if (error instanceof ApiError && error.isAgentNotRunning) return undefined
    throw error
  }
}

/** Returns true if `starling status` would exit with 0. */
export const isHealthy = async (host: LabHost): Promise<boolean> => {
  const status = await statusOf(host)
  return status?.convergence.converged === true && status.problems.length === 0
}

export const fetchLeases = async (host: LabHost): Promise<readonly LeaseInfo[]> =>
  (await queryAgent(host, 'Leases')).leases

export const addressesLeasedTo = async (host: LabHost, id: string): Promise<string[]> =>
  (await fetchLeases(host)).filter((lease) => lease.id === id).map(({ address }) => address)

/**
 * Finds an unused /24 inside the /22 `subnet`, and returns its first three octets. `usedAddresses` lists the addresses
 * in use, which are allocated at random.
 */
export function findUnusedSlash24(subnet: string, usedAddresses: string): string {
  const [first, second, third] = subnet.split('.')
  const blocks = [0, 1, 2, 3].map((offset) => `${first}.${second}.${Number(third) + offset}`)
  const block = blocks.find((each) => !usedAddresses.includes(`${each}.`))
  if (!block) throw new Error(`no block of ${subnet} is unused: ${usedAddresses}`)
  return block
}

export async function subnetOf(host: LabHost): Promise<string> {
  const [first = ''] = await fetchOwnSubnets(host)
  return first
}

/** Returns the subnets that the host has claimed, IPv4 first. */
export async function fetchOwnSubnets(host: LabHost): Promise<string[]> {
  const { claims } = await queryAgent(host, 'Claims')
  return claims.filter(({ own }) => own).map(({ prefix }) => prefix)
}

/** Runs one shell command in the host's network namespace. Rejects if it fails or takes longer than ten seconds. */
export async function runShellCommand(
  host: Pick<LabHost, 'namespace'>,
  command: string,
): Promise<string> {
  const words = ['netns', 'exec', host.namespace, 'sh', '-c', command]
  const { stdout } = await promisify(execFile)('ip', words, { timeout: 10_000 })
  return stdout
}

/** Returns the destinations of starling's routes in a host's kernel, sorted. */
export async function routeDestinations(host: LabHost): Promise<string[]> {
  return (await host.routes()).map(({ dst }) => dst).sort()
}

/** The states of a host's routes, by prefix. */
export async function fetchRouteStates(host: LabHost): Promise<Map<string, string>> {
  const { routes } = await queryAgent(host, 'Routes')
  return new Map(routes.map(({ prefix, state }) => [prefix, state]))
}

/** The messages of a host's problems, by code. */
export async function fetchProblems(host: LabHost): Promise<Map<string, string>> {
  const status = await queryAgent(host, 'Status')
  return new Map(status.problems.map(({ code, message }) => [code, message]))
}

/** Makes a copy of the built program that reports version `fakeVersion`, and returns its path. */
export async function copyProgramWithFakeVersion(lab: Lab, fakeVersion: string): Promise<string> {
  const directory = join(lab.directory, `version-${fakeVersion}`)
  const files = ['dist', 'node_modules'].map((name) => join(import.meta.dirname, '../..', name))
  const [dist = '', modules = ''] = files
  await cp(dist, join(directory, 'dist'), { recursive: true })
  await symlink(modules, join(directory, 'node_modules'))
  await promisify(execFile)('sh', [
    '-c',
    `sed -i 's/"${version}"/"${fakeVersion}"/' ${directory}/dist/*.js`,
  ])
  return join(directory, 'dist/starling.js')
}

/** Names of all nodes that the host's agent knows. */
export async function fetchPeerNames(host: LabHost): Promise<string[]> {
  const { peers } = await queryAgent(host, 'Peers')
  return peers.map(({ name }) => name).sort()
}
