/** Brings a host into line with its settings, for `starling up`, `set` and `down`. */

import { dirname, join } from 'node:path'
import type { Config } from '../../config/derived.ts'
import { defaultSocketPath } from '../../config/socket-path.ts'
import { defaultSettingsPath, type Service } from '../service.ts'
import { agentTraces, listAgentTraces } from './agent-traces.ts'
import type { Area, Host } from './area.ts'
import type { AreaName, Change, Undo } from './entry.ts'
import { adviseOnFirewall, firewall } from './firewall.ts'
import { Journal } from './journal.ts'
import { type JournalFile, journalFileAt } from './journal-file.ts'
import { kernelModule } from './kernel-module.ts'
import { planUndo } from './undo.ts'

/** All that follows the settings. The runtimes' networks and plugins belong to containers, so only `down` removes them. */
export const areas = {
  service: {
    findMissing: async ({ service, loaded }) => service?.findMissing(loaded.config) ?? [],
    findMade: async ({ service }, recorded) => [
      ...((await service?.findMade()) ?? []),
      ...recorded,
    ],
    selectUnwanted: async ({ service, loaded }, made) =>
      service?.selectUnwanted?.(made, loaded.config) ?? [],
  },
  agent: agentTraces,
  kernel: kernelModule,
  firewall,
} as const satisfies Record<string, Area>

export interface Transition {
  /** Undefined if the host has no valid settings. */
  readonly from: Host['loaded'] | undefined
  readonly to: Host['loaded']
  /** True if the settings may be meant for another host, whose kernel this is not. */
  readonly leavesKernelAlone?: boolean
  writeSettings?(): Promise<void>
  /** Resolves with false if an agent may still run with other settings. All that it needs then stays. */
  startAgent(): Promise<boolean>
  /** Rejects if the host must go back, for which it still needs its former ports. */
  awaitNetwork?(): Promise<void>
}

export class HostChanges {
  readonly journal: Journal
  readonly #host: Host

  constructor(host: Host, file: JournalFile) {
    this.#host = host
    this.journal = new Journal(file, host.steps)
  }

  /** Throws before its first change if the kernel cannot serve the settings. What it cannot undo is left for the next command. */
  async transition(transition: Transition): Promise<void> {
    const { from, to, leavesKernelAlone, writeSettings, startAgent, awaitNetwork } = transition
    const host = { ...this.#host, loaded: to }
    const applyMissing = async (name: 'kernel' | 'firewall' | 'service') => {
      const area: Area = areas[name]
      const missing = await area.findMissing?.(host, await this.journal.list(name))
      await this.apply(name, missing ?? [], host)
      if (name === 'firewall') await adviseOnFirewall(host)
    }
    const undoUnwanted = async (name: keyof typeof areas) => {
      const recorded = await this.journal.list(name)
      // Finding the agent's other traces takes a reading of the firewall, and a running agent wants them all.
      const made = name === 'agent' ? recorded : await areas[name].findMade(host, recorded)
      const unwanted = await areas[name].selectUnwanted(host, made)
      await this.undo(unwanted, host)
      // A wider rule may have hidden the need for a narrower one.
      if (name === 'firewall' && unwanted.length > 0) await applyMissing(name)
    }
    if (!leavesKernelAlone) await applyMissing('kernel')
    for (const { config } of host.service ? [from ?? to, to] : [])
      await this.journal.record('agent', listAgentTraces(config))
    await writeSettings?.()
    await applyMissing('firewall')
    await applyMissing('service')
    const hasSwitched = await startAgent()
    // A former device may be in the way of the new one.
    if (hasSwitched) await undoUnwanted('agent')
    await awaitNetwork?.()
    if (hasSwitched)
      for (const name of ['service', 'kernel', 'firewall'] as const) await undoUnwanted(name)
  }

  apply(area: AreaName, changes: readonly Change[], host = this.#host): Promise<void> {
    return this.journal.apply(area, changes, (entry) => planUndo(host, entry))
  }

  undo(undos: readonly Undo[], host = this.#host): Promise<void> {
    return this.journal.undo(undos, (entry) => planUndo(host, entry))
  }
}

/** The name of the main agent's journal depends on no setting. Any other agent of the host has a protocol of its own. */
export const journalOf = (agent: { config: Config; isMainAgent: boolean }): JournalFile => {
  const { protocol } = agent.config
  const name = agent.isMainAgent ? 'journal' : `journal-${protocol}`
  return journalFileAt(join(dirname(defaultSettingsPath), name), protocol)
}

/** `path` is the file of the settings. */
export function journalForSettings(
  config: Config,
  { path, service }: { readonly path: string | undefined; readonly service: Service | undefined },
): JournalFile {
  const isUsual = config.socket === defaultSocketPath || path === defaultSettingsPath
  return journalOf({ config, isMainAgent: service !== undefined || isUsual })
}
