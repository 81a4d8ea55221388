/** Describes what a feature adds to the base. Everything behind a function is loaded only when it is needed. */

import type { CommandRunner } from '../cli/command-runner.ts'
import type { Check, Facts, Need, Setup } from '../cli/doctor/check.ts'
import type { Runtime } from '../cli/runtime.ts'
import type { Config } from '../config/derived.ts'
import type { Fields, ValuesOf } from '../config/field.ts'
import type { Settings } from '../config/fields.ts'
import type { CodeTable } from '../core/codes/code.ts'
import type { CreatePart, OffCheck } from '../core/feature-part.ts'
import type { Table } from '../core/kernel/tables/table.ts'
import type { AgentHooks } from '../daemon/hooks.ts'

export interface Feature<Own extends Fields = Record<never, never>> {
  /** Its heading in the manual. */
  readonly title: string
  readonly settings?: Own
  /** Checks settings against each other. One that is wrong in itself is absent. */
  check?(parsed: Partial<Settings & ValuesOf<Own>>, refuse: Refuse): void
  readonly codes?: CodeTable
  /** The agent removes them while the feature is off, and so does `starling down`. */
  readonly tables?: readonly Table[]
  /** Decides whether the agent loads `part` and `agent`. Without it, the agent always does. */
  isOn?(config: Config & ValuesOf<Own>): boolean
  readonly checkWhileOff?: OffCheck
  /** Its decisions, in the core. */
  part?(config: ValuesOf<Own>): Promise<{ readonly createPart: CreatePart }>
  /** Its input and output, in the daemon. */
  agent?(): Promise<AgentHooks<Own>>
  commands?(): Promise<{ addCommands(runner: CommandRunner): void; readonly examples: string }>
  /** A container runtime that `starling up` connects and `starling down` disconnects. */
  runtime?(): Promise<{ readonly runtime: Runtime<Own> }>
  /** For `starling doctor`. The checks get the base's facts together with those from `gather`. */
  checks?(): Promise<{
    readonly checks?: readonly Check[]
    gather?(facts: Facts): Promise<object>
    needs?(setup: Setup): readonly Need[]
  }>
}

/** Reports a wrong setting. */
export type Refuse = (key: string, message: string, fix: string) => void

/** Only the feature itself knows the types of its settings. */
export const feature = <Own extends Fields>(described: Feature<Own>): Feature =>
  described as unknown as Feature
