/** Stores which services this host has been given. */

import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import { errorCodeOf, errorMessageOf } from '../../ports/errors.ts'
import type { ContainerKind } from '../offers.ts'
import type { AssignedProject } from './core/local-services.ts'
import type { AssignComposeRequest } from './proto/starling.ts'

export class ProjectStore {
  projects: readonly AssignedProject[] = []
  /** The kinds of container that Docker may start at a boot, before it answers any question. */
  expected: ContainerKind = 'plain'
  /** Why the stored projects are unknown. Taking them for none could start a second database. */
  readError: string | undefined
  readonly #path: string

  constructor(directory: string) {
    this.#path = join(directory, 'compose-projects')
  }

  async load(): Promise<void> {
    this.readError = undefined
    try {
      const stored: Pick<this, 'projects' | 'expected'> = JSON.parse(
        await readFile(this.#path, 'utf8'),
      )
      this.projects = stored.projects.map((each) => ({
        ...each,
        services: [...each.services],
        members: [...each.members],
      }))
      this.expected = stored.expected
    } catch (thrown) {
      if (errorCodeOf(thrown) === 'ENOENT') return
      this.readError = `cannot read ${this.#path} (${errorMessageOf(thrown)}): remove it, and name this host's services again`
      this.expected = 'internal'
    }
  }

  async save(): Promise<void> {
    const { projects, expected } = this
    if (this.readError) return
    if (projects.length === 0 && expected === 'plain') return rm(this.#path, { force: true })
    const text = JSON.stringify({ projects, expected })
    await replaceFileAtomically(this.#path, text, 0o600, `${this.#path}.${process.pid}.tmp`)
  }

  async assign({ project: name, add, remove, file }: AssignComposeRequest): Promise<void> {
    if (!file && add.length + remove.length === 0) return
    const before = this.projects.find((each) => each.name === name)
    const kept =
      before?.services.filter((each) => !remove.includes(each) && !remove.includes('*')) ?? []
    const services = [...new Set([...kept, ...add])].sort()
    const { members = [], needsIsolation = false } = file ?? before ?? {}
    const others = this.projects.filter((each) => each !== before)
    this.projects =
      services.length > 0 ? [...others, { name, services, members, needsIsolation }] : others
    await this.save()
  }
}
