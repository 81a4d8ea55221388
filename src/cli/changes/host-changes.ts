/** Brings a host into line with its settings, for `starling up`, `set` and `down`. */

import { defaultSocketPath } from '../../config/socket-path.ts'
import { defaultSettingsPath } from '../service.ts'
import { agentTraces, listAgentTraces } from './agent-traces.ts'
import type { Area, Host } from './area.ts'
import type { Undo } from './change.ts'
import { adviseOnFirewall, firewall } from './firewall.ts'
import { findFormerUndoList } from './firewall-undo.ts'
import { Journal } from './journal.ts'
import { journalFileAt, journalPathOf } from './journal-file.ts'
import { kernelModule } from './kernel-module.ts'

/** All that follows the settings. The runtimes' networks and plugins belong to containers, so only `down` removes them. */
const areas = {
  service: {
    findMissing: async ({ service, loaded }) => service?.findMissing(loaded.config) ?? [],
    findMade: async ({ service }, recorded) => [
      ...((await service?.findMade()) ?? []),
      ...recorded,
    ],
    selectUnwanted: async ({ service }, made) => service?.selectUnwanted?.(made) ?? [],
  },
  agent: agentTraces,
  kernel: kernelModule,
  firewall,
} as const satisfies Record<string, Area>

type WantedArea = keyof typeof areas

export class HostChanges {
  readonly journal: Journal
  readonly #host: Host

  constructor(host: Host, journal: Journal) {
    this.#host = host
    this.journal = journal
  }

  static of(host: Host, { isMainAgent }: { readonly isMainAgent: boolean }): HostChanges {
    const path = journalPathOf({ isMainAgent, protocol: host.loaded.config.protocol })
    return new HostChanges(host, new Journal(journalFileAt(path), host.steps))
  }

  /** `path` is the file of the settings. */
  static forSettingsAt(path: string | undefined, host: Host): HostChanges {
    const { service, loaded } = host
    const isMainAgent =
      service !== undefined ||
      loaded.config.socket === defaultSocketPath ||
      path === defaultSettingsPath
    return HostChanges.of(host, { isMainAgent })
  }

  withSettings(loaded: Host['loaded']): HostChanges {
    return new HostChanges({ ...this.#host, loaded }, this.journal)
  }

  /** Throws before its first change if the kernel cannot serve the settings, so call it before anything else. */
  prepareKernel(): Promise<void> {
    return this.#apply('kernel')
  }

  /** Makes the other changes that must come before an agent starts with these settings. */
  async prepareStart(): Promise<void> {
    await this.recordPresentState()
    await this.#openFirewall()
    await this.#apply('service')
  }

  /** Records what depends on these settings, so that it can be undone once they have changed. */
  async recordPresentState(): Promise<void> {
    const { loaded, service } = this.#host
    if (!service) return
    await this.#adoptFormerUndoList()
    await this.journal.record('agent', listAgentTraces(loaded.config))
  }

  /** Call this only while no agent runs with other settings. What cannot be undone is left for the next command. */
  async undoUnwanted(names = Object.keys(areas) as readonly WantedArea[]): Promise<void> {
    for (const name of names) {
      const unwanted = await areas[name].selectUnwanted(this.#host, await this.findMade(name))
      await this.journal.undo(name, unwanted)
      // A wider rule may have hidden the need for a narrower one.
      if (name === 'firewall' && unwanted.length > 0) await this.#openFirewall()
    }
  }

  async findMade(name: WantedArea): Promise<readonly Undo[]> {
    if (name === 'firewall') await this.#adoptFormerUndoList()
    return areas[name].findMade(this.#host, await this.journal.list(name))
  }

  async #adoptFormerUndoList(): Promise<void> {
    await this.journal.apply('firewall', await findFormerUndoList(this.#host))
  }

  async #openFirewall(): Promise<void> {
    await this.#apply('firewall')
    await adviseOnFirewall(this.#host)
  }

  async #apply(name: WantedArea): Promise<void> {
    const area: Area = areas[name]
    await this.journal.apply(name, (await area.findMissing?.(this.#host)) ?? [])
  }
}
