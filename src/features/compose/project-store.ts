/** Stores which services this host has, and what the agent must know of their containers before Docker answers. */

import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import { migrateComposeProjects } from '../../migrations/compose-projects.ts'
import { errorCodeOf, errorMessageOf } from '../../ports/errors.ts'
import type { ContainerKind } from '../offers.ts'
import type { AssignedProject } from './core/local-services.ts'
import type {
  AssignComposeRequest,
  ComposeFileInfo,
  DeclaredContainerInfo,
  FormerMacInfo,
} from './proto/starling.ts'

export type DeclaredContainer = Omit<DeclaredContainerInfo, 'keep'> & { readonly project: string }
type FormerMac = FormerMacInfo & { readonly project: string }

export class ProjectStore {
  projects: readonly AssignedProject[] = []
  containers: readonly DeclaredContainer[] = []
  /** MAC addresses that cannot be derived, and by which their services keep their addresses. None is ever added. */
  formerMacs: readonly FormerMac[] = []
  /** The kinds of undeclared container that Docker may start at a boot, before it answers any question. */
  expected: ContainerKind = 'plain'
  /** Why the stored projects are unknown. Taking them for none could start a second database. */
  readError: string | undefined
  readonly #path: string
  #savedText: string | undefined

  constructor(directory: string) {
    this.#path = join(directory, 'compose-projects')
  }

  async load(): Promise<void> {
    this.readError = undefined
    try {
      const stored: Pick<this, 'projects' | 'containers' | 'formerMacs' | 'expected'> =
        migrateComposeProjects(JSON.parse(await readFile(this.#path, 'utf8')))
      this.projects = stored.projects.map((each) => ({
        ...each,
        services: [...each.services],
        members: [...each.members],
      }))
      this.containers = stored.containers.map((each) => ({ ...each, labels: [...each.labels] }))
      this.formerMacs = [...stored.formerMacs]
      this.expected = stored.expected
    } catch (thrown) {
      if (errorCodeOf(thrown) === 'ENOENT') return
      this.readError = `cannot read ${this.#path} (${errorMessageOf(thrown)}): remove it, and name this host's services again`
      this.expected = 'internal'
    }
  }

  async save(): Promise<void> {
    const { projects, containers, formerMacs, expected } = this
    const text = JSON.stringify({ projects, containers, formerMacs, expected })
    if (this.readError || text === this.#savedText) return
    if (projects.length + containers.length + formerMacs.length === 0 && expected === 'plain')
      await rm(this.#path, { force: true })
    else await replaceFileAtomically(this.#path, text, 0o600, `${this.#path}.${process.pid}.tmp`)
    this.#savedText = text
  }

  /** A container of `run` may have its service's `mac_address`. */
  containerWith(mac: string): DeclaredContainer | undefined {
    const all = this.containers.filter((each) => each.mac === mac)
    return all.find(({ oneOff }) => !oneOff) ?? all[0]
  }

  /** Forgets the unfinished services that another host has. Returns true if there were any. */
  dropUnfinished(servicesElsewhere: (project: string) => readonly string[]): boolean {
    const before = this.projects
    this.projects = before.map((project) => {
      const { name, unfinished = [] } = project
      const taken = unfinished.length > 0 ? servicesElsewhere(name) : []
      const rest = unfinished.filter((service) => !taken.includes(service))
      return rest.length < unfinished.length ? { ...project, unfinished: rest } : project
    })
    return this.projects.some((project, at) => project !== before[at])
  }

  assign({ project: name, add, remove, file, containers, standings }: AssignComposeRequest): void {
    for (const { keep, ...container } of containers) {
      const others = this.containers.filter(
        ({ mac, oneOff }) => mac !== container.mac || oneOff !== container.oneOff,
      )
      if (!keep || others.length === this.containers.length)
        this.containers = [...others, { ...container, project: name }]
    }
    if (remove.includes('*'))
      this.formerMacs = this.formerMacs.filter(({ project }) => project !== name)
    if (!file && add.length + remove.length === 0) return
    const before = this.projects.find((each) => each.name === name)
    const kept =
      before?.services.filter((each) => !remove.includes(each) && !remove.includes('*')) ?? []
    const services = [...new Set([...kept, ...add])].sort()
    const facts = file
      ? joinFiles(file, { before, services })
      : (before ?? { members: [], needsIsolation: false })
    const others = this.projects.filter((each) => each !== before)
    const unfinished = (file?.wanted ?? before?.unfinished ?? []).filter(
      (each) => !services.includes(each) && !remove.includes(each),
    )
    const stored = before?.standings?.filter(({ service }) => kept.includes(service)) ?? []
    const added = standings.filter(
      ({ service }) => add.includes(service) && !kept.includes(service),
    )
    const project = { ...facts, name, services, unfinished, standings: [...stored, ...added] }
    this.projects = services.length > 0 ? [...others, project] : others
  }
}

/** Several files may share a project's name. What the earlier ones said holds while this host has one of their services. */
function joinFiles(
  file: ComposeFileInfo,
  { before, services }: { before: AssignedProject | undefined; services: readonly string[] },
): Omit<AssignedProject, 'name' | 'services'> {
  const others = services.filter((name) => !file.services.some((each) => each.name === name))
  const earlier = others.length > 0 && file.services.length > 0 ? before : undefined
  return {
    members: [...file.members, ...(earlier?.members.filter((name) => others.includes(name)) ?? [])],
    needsIsolation: file.needsIsolation,
    file: {
      digest: file.digest,
      aliases: file.aliases,
      services: [
        ...file.services,
        ...(earlier?.file?.services.filter(({ name }) => others.includes(name)) ?? []),
      ],
      internalNetworks: [
        ...file.internalNetworks,
        ...(earlier?.file?.internalNetworks.filter((name) => !file.networks.includes(name)) ?? []),
      ],
    },
  }
}
