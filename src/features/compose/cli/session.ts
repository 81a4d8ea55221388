/** Prepares one command for a project: chooses its services, checks the file, and writes the override. */

import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError } from '../../../cli/session.ts'
import { toPrintable } from '../../../core/text/printable.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import { findMissingCompanion, findProtection, warningsAbout } from '../core/plan/limits.ts'
import { type Plan, planNetworks } from '../core/plan/networks.ts'
import { formatOverride } from '../core/plan/override.ts'
import {
  assignedServices,
  defaultServices,
  isAssigned,
  type ServicePlacement,
} from '../core/plan/placement.ts'
import type { ComposeProjectResponse } from '../proto/starling.ts'
import type { AgentCalls } from './agent-calls.ts'
import { type Invocation, isDryRun, toWords } from './arguments.ts'
import { ContainerHooks } from './container-hooks.ts'
import type { DockerCompose } from './docker-compose.ts'
import { type DockerFacts, readDockerFacts } from './docker-host.ts'
import { serveDockerProxy } from './docker-proxy.ts'
import { type LoadedProject, loadProject } from './load-project.ts'

export interface SessionDeps {
  readonly invocation: Invocation
  readonly compose: DockerCompose
  readonly agent: AgentCalls
}

interface Findings extends SessionDeps, LoadedProject {
  readonly named: readonly string[]
  readonly docker: DockerFacts
  readonly survey: ComposeProjectResponse
  readonly plan: Plan
}

/** The time for two hosts to hear of each other's new services. */
const gossipMs = 250

export const printNotice = (text: string): void => console.error(`starling: ${toPrintable(text)}`)

export async function openSession(deps: SessionDeps): Promise<Session> {
  const { invocation, compose, agent } = deps
  const { command, operands, globals } = invocation
  const named = (command === 'run' ? operands.slice(0, 1) : operands).map((each) =>
    each.replace(/=.*/, ''),
  )
  const loading = loadProject(compose, globals, named)
  const status = agent.status()
  // A fault of the file or of Compose is reported first.
  await Promise.allSettled([loading, status])
  const loaded = await loading
  const docker = await readDockerFacts(loaded.project.name)
  const survey = await agent.survey(loaded.project, () => compose.throwIfInterrupted())
  const { node, claims } = await status
  const gateways = claims.map(({ gateway }) => gateway)
  if (gateways.length === 0)
    throw new CommandError(
      'compose-refused',
      'this host has no subnet yet: run starling status --wait',
    )
  const plan = planNetworks(loaded.project, { ...docker, ...survey, node, gateways })
  return new Session({ ...deps, ...loaded, named, docker, survey, plan })
}

export class Session implements AsyncDisposable {
  readonly found: Findings
  /** The services that the command is about. */
  readonly selected: readonly string[]
  /** The services that the command gives to this host. */
  readonly added: readonly string[]
  /** All services of this host, after the command. */
  readonly here: readonly string[]
  readonly #hooks: ContainerHooks
  readonly #cleanup = new AsyncDisposableStack()
  #overridePath = ''
  #proxyPath = ''
  #assignedAt: number | undefined

  constructor(found: Findings) {
    const { invocation, named, active, survey, plan, agent, docker } = found
    const { command } = invocation
    const assigned = assignedServices(survey.placements)
    const byDefault = command === 'config' ? active : defaultServices(active, survey.placements)
    this.found = found
    this.selected = named.length > 0 ? named : byDefault
    const creates = ['up', 'create', 'scale', 'watch'].includes(command)
    this.added = creates ? this.selected.filter((name) => !assigned.includes(name)) : []
    this.here = command === 'config' ? this.selected : [...assigned, ...this.added]
    this.#hooks = new ContainerHooks({
      plan,
      agent,
      directory: survey.directory,
      containers: docker.containers,
      services: [...this.here, ...this.selected],
      confirm: () => this.#assertNoRival(),
    })
  }

  /** Throws if the file must not run. Otherwise prints how it will differ from a run on one host. */
  check(): void {
    const { plan, project, survey, active, named } = this.found
    const here = [...new Set([...this.here, ...this.selected])]
    const refusal = (text: string) =>
      new CommandError('compose-refused', `nothing was changed, because ${text}`)
    const protection = this.#protection()
    if (protection && survey.unprotected) throw refusal(`${protection}; ${survey.unprotected}`)
    const missing = findMissingCompanion(project, { names: this.selected, here })
    if (missing) {
      const { service, key, companion } = missing
      throw refusal(
        `${key} ties ${service} to the host of ${companion}; there, run ${this.commandToStart([companion, service])}`,
      )
    }
    const remote = survey.placements.filter(({ own }) => !own).map(({ service }) => service)
    const nowhere = active.filter((name) => !here.includes(name) && !remote.includes(name))
    for (const warning of warningsAbout(plan, {
      here,
      elsewhere: [...new Set([...remote, ...nowhere])],
    }))
      printNotice(warning)
    if (named.length === 0 && nowhere.length > 0)
      printNotice(
        `some services have no host; on the host of your choice, run ${this.commandToStart(nowhere)}`,
      )
  }

  /** Writes the override, starts the proxy, and has the agent remember the new services. */
  async prepare(): Promise<void> {
    const { plan, project, agent, invocation, docker } = this.found
    const isPrinted = invocation.command === 'config'
    const override = formatOverride(plan, { here: this.here, isPrinted })
    // Only this user can enter the directory, and so reach dockerd through the proxy.
    const directory = await mkdtemp(join(tmpdir(), 'starling-compose-'))
    this.#cleanup.defer(() => rm(directory, { recursive: true, force: true }))
    this.#overridePath = join(directory, 'override.yaml')
    this.#proxyPath = join(directory, 'docker.sock')
    await writeFile(this.#overridePath, override)
    this.#cleanup.use(
      await serveDockerProxy(
        { path: this.#proxyPath, dockerSocket: docker.dockerSocket },
        this.#hooks,
      ),
    )
    if (isPrinted || isDryRun(invocation)) return
    const members = plan.members.map(({ name }) => name)
    const file = { members, needsIsolation: this.#protection() !== undefined }
    await agent.assign({
      project: project.name,
      add: this.added,
      file,
      mounts: this.#hooks.existingFiles(),
    })
    this.#assignedAt = performance.now()
  }

  async runCompose(...words: string[]): Promise<void> {
    const { compose, globals, agent, project } = this.found
    if (words[0] !== 'stop') compose.throwIfInterrupted()
    try {
      await compose.run([...globals, `--file=${this.#overridePath}`, ...words], this.#proxyPath)
    } catch (thrown) {
      // A mistyped flag or image must not leave this host with services that it never had.
      if (this.#assignedAt && this.added.length > 0 && !this.#hooks.hasCreated)
        await agent.assign({ project: project.name, remove: this.added })
      throw thrown
    }
  }

  async placements(): Promise<readonly ServicePlacement[]> {
    const { agent, project, compose } = this.found
    return (await agent.survey(project, () => compose.throwIfInterrupted())).placements
  }

  commandToStart(services: readonly string[]): string {
    const words = [
      'starling',
      'compose',
      ...toWords(this.found.invocation.globals),
      'up',
      '-d',
      ...services,
    ]
    return words.map(quoteShellWord).join(' ')
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cleanup.disposeAsync()
  }

  /** A first `up` on several hosts at once would give each of them a database. */
  async #assertNoRival(): Promise<void> {
    if (this.found.named.length > 0 || this.added.length === 0) return
    await sleep(Math.max(0, (this.#assignedAt ?? 0) + gossipMs - performance.now()))
    const rival = (await this.placements()).find(
      (each) => !each.own && isAssigned(each) && this.added.includes(each.service),
    )
    if (rival)
      throw new Error(
        `${rival.nodeName} has just taken ${rival.service} too: name the services for each host`,
      )
  }

  #protection(): string | undefined {
    const { plan, active, survey } = this.found
    return findProtection(plan, [
      ...active,
      ...this.selected,
      ...survey.placements.map(({ service }) => service),
    ])
  }
}
