/** Gathers what Compose, Docker and the agent know about a project. */

import { hostname } from 'node:os'
import { CommandError } from '../../../cli/session.ts'
import { parsePrefix } from '../../../core/ip/prefix.ts'
import type { StatusResponse } from '../../../wire/proto/starling.ts'
import { type HostFacts, type Plan, planNetworks } from '../core/plan/networks.ts'
import type { Cluster, ServicePlacement } from '../core/plan/placement.ts'
import type { Project } from '../core/plan/project.ts'
import type { ComposeProjectResponse } from '../proto/starling.ts'
import type { AgentCalls } from './agent-calls.ts'
import type { Invocation } from './arguments.ts'
import type { DockerCompose } from './docker-compose.ts'
import { type DockerFacts, readDockerFacts } from './docker-host.ts'
import type { LoadedProject } from './load-project.ts'

export interface CommandContext {
  readonly invocation: Invocation
  readonly compose: DockerCompose
  readonly agent: AgentCalls
}

export interface Findings extends CommandContext, LoadedProject, Cluster {
  readonly docker: DockerFacts
  readonly status: StatusResponse
  readonly survey: Omit<ComposeProjectResponse, 'placements'>
  readonly plan: Plan
  /** Asks the agent again. */
  readPlacements(): Promise<readonly ServicePlacement[]>
}

export async function gatherFindings(
  context: CommandContext,
  loading: Promise<LoadedProject>,
): Promise<Findings> {
  const { compose, agent } = context
  const asking = agent.status()
  // A fault of the file or of Compose is reported first.
  await Promise.allSettled([loading, asking])
  const loaded = await loading
  const { project } = loaded
  const docker = await readDockerFacts(project.name)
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
    hostNames: [hostname(), status.name],
    readPlacements: async () => (await ask()).placements,
  }
}

/** Few plans depend on Compose's version, and asking for it takes another process. */
async function planFor(compose: DockerCompose, project: Project, host: HostFacts): Promise<Plan> {
  const plan = planNetworks(project, host)
  if (!plan.members.some(({ declaration }) => declaration.hasGatewayPriority)) return plan
  const composeVersion = await compose.capture({ words: ['version', '--short'] })
  return planNetworks(project, { ...host, composeVersion })
}
