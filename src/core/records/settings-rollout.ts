/**
 * Rolls out a setting in two stages, so that it is not enforced until every node is ready.
 *
 * For example, with `encrypt=required`, a node first offers encryption. Only when all nodes offer it does it refuse
 * plaintext.
 *
 * Each node decides for itself when to enter the second stage, and saves the decision before acting on it. The setting
 * then stays enforced, even after a restart or if a node without the setting joins. A restored state may lack the
 * decision, so the kernel's rules count as well, and so does a later record of this node that a peer still has.
 */

import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Timer } from '../step/timer.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { OwnRecord } from './own-record.ts'
import type { OwnStateStore } from './own-state-store.ts'
import type { NodeRecord } from './record.ts'
import type { RecordMap } from './record-map.ts'

/** Defines when one setting may take full effect, and how to put it into effect. */
export interface RolloutRules {
  readonly setting: string
  readonly value: string
  /** True if the agent's last run has left the rules of the enforced setting in the kernel. */
  readonly isInKernel: boolean
  /** True if the record's node has the setting. The record's field `staged` says whether the setting still waits. */
  isShownBy(record: NodeRecord): boolean
  /** True if this host is ready to enforce the setting. */
  isReadyHere(): boolean
  /** True if the node that published `record` would keep working after the setting takes full effect on this host. */
  isCompatibleWith(record: NodeRecord): boolean
  takeEffect(): void
}

export interface SettingsRolloutDeps {
  readonly records: RecordMap
  readonly own: OwnRecord
  readonly store: OwnStateStore
  /** Schedules a non-urgent publication of this node's record. */
  publishLater(): void
}

/**
 * How often to check whether all nodes are ready for a setting that is being rolled out. Polling is simpler than
 * subscribing to every lease, device and path that affects readiness.
 */
const readinessPollMs = 500

export class SettingsRollout {
  readonly #context: AgentContext
  readonly #deps: SettingsRolloutDeps
  readonly #timer: Timer
  /** The settings that all nodes are ready for. Each is enforced once this set has been saved to disk. */
  readonly #readySettings: Set<string>
  #pendingSettings: RolloutRules[] = []

  constructor(context: AgentContext, deps: SettingsRolloutDeps) {
    const { staged = [] } = context.config
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('staged', () => this.#checkReadiness())
    this.#readySettings = new Set(
      deps.store.stored.inEffect?.filter((each) => staged.includes(each)),
    )
  }

  /**
   * Registers a setting that is not enforced until all nodes are ready for it. Call this before the agent starts. Does
   * nothing if the setting is already enforced, or is not listed in `config.staged`.
   */
  add(stage: RolloutRules): void {
    const { staged = [] } = this.#context.config
    if (!staged.includes(stage.setting)) return
    if (stage.isInKernel) this.#readySettings.add(stage.setting)
    if (this.#readySettings.has(stage.setting)) return
    this.#pendingSettings.push(stage)
    this.#deps.own.staged = this.#pendingSettings.map(({ setting }) => ({
      setting,
      isReady: false,
    }))
    this.#timer.dueIn(readinessPollMs)
  }

  /** Called with a record that this node has published after the state with which it has started. */
  handleLaterOwnRecord(record: NodeRecord): void {
    for (const { setting, isShownBy } of this.#pendingSettings) {
      if (!isShownBy(record) || record.staged?.some((each) => each.setting === setting)) continue
      this.#readySettings.add(setting)
      this.#deps.store.markChanged()
    }
  }

  isWaiting(setting: string): boolean {
    return this.#pendingSettings.some((stage) => stage.setting === setting)
  }

  /** The settings whose rollout is complete. They are saved so that they stay enforced after a restart. */
  get stateToStore(): Pick<OwnStateStore['stored'], 'inEffect'> {
    return this.#readySettings.size > 0 ? { inEffect: [...this.#readySettings] } : {}
  }

  /**
   * Starts to enforce each pending setting that the state on disk lists as `inEffect`. Waiting for the disk write
   * ensures that a restart cannot turn an enforced setting off again.
   */
  applySavedSettings(): void {
    const { inEffect = [] } = this.#deps.store.stored
    const due = this.#pendingSettings.filter(({ setting }) => inEffect.includes(setting))
    if (due.length === 0) return
    this.#pendingSettings = this.#pendingSettings.filter((stage) => !due.includes(stage))
    this.#updateOwnReadiness()
    this.#deps.publishLater()
    for (const { setting, value, takeEffect } of due) {
      this.#context.note({ code: 'setting-in-effect', setting, value })
      takeEffect()
    }
  }

  problems(): Problem[] {
    const { records } = this.#deps
    return this.#pendingSettings.map((stage) => ({
      code: 'setting-staged',
      setting: stage.setting,
      value: stage.value,
      nodes: this.#nodesNotReady(stage)
        .map(({ origin }) => records.nameOf(origin))
        .sort(),
    }))
  }

  #checkReadiness(): void {
    if (this.#pendingSettings.length === 0) return
    this.#timer.dueIn(readinessPollMs)
    if (!this.#context.isReady) return
    if (this.#updateOwnReadiness()) this.#context.wake('record')
    for (const stage of this.#pendingSettings) {
      if (this.#readySettings.has(stage.setting)) continue
      if (!stage.isReadyHere() || this.#nodesNotReady(stage).length > 0) continue
      this.#readySettings.add(stage.setting)
      this.#deps.store.markChanged()
    }
  }

  /**
   * Updates this node's record to say which pending settings it is ready to enforce. Returns true if anything changed.
   */
  #updateOwnReadiness(): boolean {
    const { own } = this.#deps
    const before = own.staged
    own.staged = this.#pendingSettings.map(({ setting, isReadyHere }) => ({
      setting,
      isReady: isReadyHere(),
    }))
    return !isDeepEqual(before, own.staged)
  }

  #nodesNotReady({ setting, isCompatibleWith }: RolloutRules): NodeRecord[] {
    const isReady = (record: NodeRecord) =>
      record.staged?.find((each) => each.setting === setting)?.isReady !== false
    return this.#deps.records
      .records()
      .filter((record) => record.origin !== this.#context.config.self)
      .filter((record) => !isReady(record) || !isCompatibleWith(record))
  }
}
