/** Runs Compose with the override, and with its requests to dockerd passing through the proxy. */

import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { standingOfNewCopy } from '../core/copies.ts'
import { aliasWordsOf, summarizeFile } from '../core/plan/file-summary.ts'
import { formatOverride, type ServiceExtras } from '../core/plan/override.ts'
import { composeLabelOf } from '../list-containers.ts'
import { adaptContainer } from './adapt-container.ts'
import { appendOverride } from './append-override.ts'
import { hasFlag, isDryRun, toWords } from './arguments.ts'
import { createsContainers, protectionOf } from './checks.ts'
import { ContainerHooks } from './container-hooks.ts'
import type { ComposeCall } from './docker-compose.ts'
import { serveDockerProxy } from './docker-proxy.ts'
import { digestOfFile } from './file-digest.ts'
import type { Findings } from './findings.ts'
import { Replacements } from './replacements.ts'
import type { Reservation } from './reservation.ts'
import { createsServices, type Selection, shareOnHost } from './selection.ts'
import { digestOfFiles, readTravellingFiles, type TravellingFile } from './travelling-files.ts'

export class Session implements AsyncDisposable {
  readonly found: Findings
  readonly selection: Selection
  readonly #cleanup = new AsyncDisposableStack()
  readonly #replacements: Replacements
  readonly #files = new Map<string, readonly TravellingFile[]>()
  #extra: ComposeCall = { words: [] }

  constructor(found: Findings, selection: Selection) {
    this.found = found
    this.selection = selection
    this.#replacements = new Replacements(found)
  }

  /** Writes the override, and returns its path. */
  async writeOverride(links: readonly string[] = []): Promise<string> {
    const { plan, invocation } = this.found
    // Only this user can enter the directory, and so reach dockerd through the proxy.
    const directory = await mkdtemp(join(tmpdir(), 'starling-compose-'))
    this.#cleanup.defer(() => rm(directory, { recursive: true, force: true }))
    const path = join(directory, 'override.yaml')
    const { here, present } = this.selection
    const extras = new Map<string, ServiceExtras>()
    for (const name of present) {
      const files =
        createsContainers(invocation.command) && links.length === 0
          ? await readTravellingFiles(this.found, name)
          : []
      this.#files.set(name, files)
      extras.set(name, {
        ...shareOnHost(this.found, name),
        filesDigest: files.length > 0 ? digestOfFiles(files, this.found.status.node) : undefined,
      })
    }
    await writeFile(path, formatOverride(plan, { here, links, extras }))
    this.#extra = await appendOverride(this.found, invocation.globals, path)
    return path
  }

  /** Starts the proxy, and tells the agent of the file and the existing containers. */
  async prepare(reservation: Reservation, overridePath: string): Promise<void> {
    const { plan, project, agent, invocation, docker, host, survey } = this.found
    const { here, selected, added } = this.selection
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
    const replacements = this.#replacements
    const startsContainers =
      ['up', 'watch'].includes(invocation.command) && !hasFlag(invocation.options, 'no-start')
    const hooks = new ContainerHooks({
      replacements: startsContainers ? replacements : undefined,
      files: this.#files,
      adapt: (definition) => adaptContainer(this.found, definition),
      plan,
      docker,
      engine: host.engine,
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
      await serveDockerProxy(
        { path: socket, dockerSocket: host.dockerSocket },
        {
          create: (...args) => hooks.create(...args),
          connect: (...args) => hooks.connect(...args),
          intercept: (...args) => replacements.intercept(...args),
          hides: replacements.hides,
        },
      ),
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
    if (startsContainers) await replacements.resume(this.selection.present)
  }

  /** Waits for a run of Compose, and for the updates that it has begun. Their failure says more than Compose's. */
  finishing(running: Promise<void>): Promise<void> {
    return running.finally(() => this.#replacements.finish())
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
