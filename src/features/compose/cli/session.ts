/** Runs Compose with the override, and with its requests to dockerd passing through the proxy. */

import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { standingOfNewCopy } from '../core/copies.ts'
import { aliasWordsOf, summarizeFile } from '../core/plan/file-summary.ts'
import { formatOverride } from '../core/plan/override.ts'
import { composeLabelOf } from '../list-containers.ts'
import { appendOverride } from './append-override.ts'
import { isDryRun, toWords } from './arguments.ts'
import { protectionOf } from './checks.ts'
import { ContainerHooks } from './container-hooks.ts'
import type { ComposeCall } from './docker-compose.ts'
import { serveDockerProxy } from './docker-proxy.ts'
import { digestOfFile } from './file-digest.ts'
import type { Findings } from './findings.ts'
import type { Reservation } from './reservation.ts'
import { createsServices, type Selection } from './selection.ts'

export class Session implements AsyncDisposable {
  readonly found: Findings
  readonly selection: Selection
  readonly #cleanup = new AsyncDisposableStack()
  #extra: ComposeCall = { words: [] }

  constructor(found: Findings, selection: Selection) {
    this.found = found
    this.selection = selection
  }

  /** Writes the override, and returns its path. */
  async writeOverride(links: readonly string[] = []): Promise<string> {
    const { plan, invocation } = this.found
    // Only this user can enter the directory, and so reach dockerd through the proxy.
    const directory = await mkdtemp(join(tmpdir(), 'starling-compose-'))
    this.#cleanup.defer(() => rm(directory, { recursive: true, force: true }))
    const path = join(directory, 'override.yaml')
    await writeFile(path, formatOverride(plan, { here: this.selection.here, links }))
    this.#extra = await appendOverride(this.found, invocation.globals, path)
    return path
  }

  /** Writes the override, starts the proxy, and tells the agent of the file and the existing containers. */
  async prepare(reservation: Reservation): Promise<void> {
    const { plan, project, agent, invocation, docker, survey } = this.found
    const { here, selected, added } = this.selection
    const overridePath = await this.writeOverride()
    const needsIsolation = protectionOf(this.found, this.selection) !== undefined
    const isFree = (name: string) => !this.found.placements.some(({ service }) => service === name)
    const wanted = [...new Set([...added, ...survey.unfinished.filter(isFree)])]
    const file = createsServices(invocation.command)
      ? {
          ...summarizeFile(plan),
          aliases: aliasWordsOf(plan, this.found.active),
          needsIsolation,
          wanted,
          digest: digestOfFile(project),
        }
      : null
    const standings = added.map((service) => ({
      service,
      ...standingOfNewCopy(
        this.found.placements.filter((each) => each.service === service && !each.own),
        Math.floor(Date.now() / 1_000),
      ),
    }))
    const hooks = new ContainerHooks({
      plan,
      docker,
      overridePath,
      directory: survey.directory,
      services: [...here, ...selected],
      formerMacs: survey.formerMacs,
      async declare(declarations) {
        await agent.assign({ project: project.name, file, standings, ...declarations })
        reservation.release(declarations.add)
      },
    })
    const socket = join(overridePath, '../docker.sock')
    this.#cleanup.use(
      await serveDockerProxy({ path: socket, dockerSocket: docker.dockerSocket }, hooks),
    )
    this.#extra = { ...this.#extra, socket }
    if (isDryRun(invocation)) return
    // Compose creates nothing for a container that is up to date.
    const existing = docker.containers.filter((each) => composeLabelOf(each, 'oneoff') === 'False')
    const add = (file ? selected : []).filter((name) =>
      existing.some((each) => composeLabelOf(each, 'service') === name),
    )
    await agent.assign({
      project: project.name,
      file,
      add,
      standings,
      ...hooks.existingDeclarations(),
    })
    reservation.release(add)
  }

  /** Returns a call of Compose with the operator's global options and the override. */
  call(...words: string[]): ComposeCall {
    const globals = toWords(this.found.invocation.globals)
    return { ...this.#extra, words: [...globals, ...this.#extra.words, ...words] }
  }

  runCompose(...words: string[]): Promise<void> {
    const { compose } = this.found
    compose.interruption.throwIfAborted()
    return compose.run(this.call(...words))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cleanup.disposeAsync()
  }
}
