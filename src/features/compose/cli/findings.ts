/** Gathers what Compose, Docker and the agent know about a project. */

import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError } from '../../../cli/session.ts'
import { parsePrefix } from '../../../core/ip/prefix.ts'
import type { StatusResponse } from '../../../wire/proto/starling.ts'
import { desiredDockerNetwork } from '../../docker/cli/network-command.ts'
import { type HostFacts, type Plan, planNetworks } from '../core/plan/networks.ts'
import type { Cluster, ServicePlacement } from '../core/plan/placement.ts'
import type { Project } from '../core/plan/project.ts'
import { listContainers } from '../list-containers.ts'
import type { ComposeProjectResponse } from '../proto/starling.ts'
import type { AgentCalls } from './agent-calls.ts'
import { type Invocation, isDryRun, valuesOf } from './arguments.ts'
import type { DockerCompose } from './docker-compose.ts'
import { type DockerFacts, readDockerFacts, stackLabel } from './docker-host.ts'
import type { Host } from './host.ts'
import type { LoadedProject } from './load-project.ts'

/** Swarm's default for a container's stop is 10 s. */
const stackEndsWithinMs = 15_000

export interface CommandContext {
  readonly invocation: Invocation
  readonly compose: DockerCompose
  readonly agent: AgentCalls
  readonly host: Host
}

export interface Findings extends CommandContext, LoadedProject, Cluster {
  readonly docker: DockerFacts
  readonly status: StatusResponse
  readonly survey: Omit<ComposeProjectResponse, 'placements'>
  readonly plan: Plan
  /** The value of `--wait-timeout`, or infinity. */
  readonly timeoutMs: number
  /** Asks the agent again. */
  readPlacements(): Promise<readonly ServicePlacement[]>
}

export async function gatherFindings(
  context: CommandContext,
  loading: Promise<LoadedProject>,
): Promise<Findings> {
  const { invocation, compose, agent, host } = context
  const asking = agent.status()
  // A fault of the file or of Compose is reported first.
  await Promise.allSettled([loading, asking])
  const loaded = await loading
  const { project } = loaded
  if (invocation.command === 'up' && !isDryRun(invocation))
    await awaitEndOfStack(context, project.name)
  const docker =
    (await readDockerFacts(host, project.name)) ??
    (await restoreNetwork(context, asking).then(() => readDockerFacts(host, project.name)))
  if (!docker)
    throw new CommandError(
      'compose-refused',
      "Docker lacks starling's network: run starling docker network starling",
    )
  const networks = [...project.networks.values()].flatMap((each) =>
    each.external ? each.name : [],
  )
  const query = {
    project: project.name,
    services: [...project.services.keys()],
    networks,
    existingNetworks: networks.filter((name) => docker.dockerNetworks.has(name)),
  }
  const ask = () => agent.survey(query, compose.interruption)
  const { placements, ...survey } = await ask()
  const status = await asking
  const gateways = status.claims.map(({ gateway }) => gateway)
  if (gateways.length === 0)
    throw new CommandError(
      'compose-refused',
      'this host has no subnet yet: run starling status --wait',
    )
  const plan = await planFor(compose, project, {
    ...docker,
    node: status.node,
    gateways,
    pools: survey.pools.flatMap((text) => parsePrefix(text) ?? []),
    internalNetworks: survey.internalNetworks,
    foreignNames: [...new Set([...docker.foreignNames, ...survey.foreignNames])],
  })
  return {
    ...context,
    ...loaded,
    docker,
    status,
    survey,
    plan,
    placements,
    hostNames: [host.name, status.name],
    timeoutMs: 1_000 * (Number(valuesOf(invocation.options, 'wait-timeout').at(-1)) || Infinity),
    readPlacements: async () => (await ask()).placements,
  }
}

/** `docker stack rm` returns before the containers have stopped. */
async function awaitEndOfStack({ host, compose }: CommandContext, project: string): Promise<void> {
  const filters = { label: [`${stackLabel}=${project}`], status: ['running'] }
  const deadline = performance.now() + stackEndsWithinMs
  while ((await listContainers(host.engine, filters)).length > 0 && performance.now() < deadline) {
    compose.interruption.throwIfAborted()
    await sleep(200)
  }
}

/** `docker network prune` removes starling's network while it is unused. Compose too would create its own again. */
async function restoreNetwork(
  { invocation, compose, agent, host }: CommandContext,
  asking: Promise<StatusResponse>,
): Promise<void> {
  const { bridge, claims } = await asking
  const { network } = await agent.survey({ project: '' }, compose.interruption)
  const subnets = claims.filter(({ state }) => state === 'confirmed').map(({ prefix }) => prefix)
  if (!network || subnets.length === 0 || isDryRun(invocation)) return
  const { engine } = host
  const facts = { name: network.name, mtu: network.mtu || undefined, bridge, subnets }
  await engine.createNetwork(desiredDockerNetwork({ ...facts, version: await engine.version() }))
}

/** Few plans depend on Compose's version, and asking for it takes another process. */
async function planFor(compose: DockerCompose, project: Project, host: HostFacts): Promise<Plan> {
  const plan = planNetworks(project, host)
  if (!plan.members.some(({ declaration }) => declaration.hasGatewayPriority)) return plan
  const composeVersion = await compose.capture({ words: ['version', '--short'] })
  return planNetworks(project, { ...host, composeVersion })
}
