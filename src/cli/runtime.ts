/** The interface through which `starling up`, `down` and `status` handle a container runtime, such as Docker. */

import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import type { Config } from '../config/derived.ts'
import type { SettingFields, SettingValuesOf } from '../config/field.ts'
import type { ProblemInfo, StatusResponse } from '../wire/proto/starling.ts'
import type { Change, Entry, Undo } from './changes/entry.ts'
import type { StepReporter } from './step-reporter.ts'

export interface ContainerRuntime<FeatureFields extends SettingFields = Record<never, never>> {
  readonly name: string
  /**
   * Detects this container runtime on the host, and returns a plan for setting it up to use starling. Returns false if
   * the runtime is not installed.
   */
  planSetup(config: Config & SettingValuesOf<FeatureFields>): Promise<RuntimeSetupPlan | false>
  /**
   * Checks whether the plugin or network that starling set up in this container runtime still matches the settings.
   * Returns a plan for updating it, or false if it is up to date.
   */
  planUpdate?(config: Config & SettingValuesOf<FeatureFields>): Promise<RuntimeSetupPlan | false>
  /** Instructions for the steps that the operator must do by hand. */
  manualInstructions?(status: StatusResponse): string[]
  /** Adds details about this container runtime to a problem's message. */
  annotateProblem?(problem: ProblemInfo): Promise<ProblemInfo>
  /**
   * Finds the networks and plugins that `starling down` must remove, without changing anything. Rejects with a
   * CodedError on failure.
   */
  findLeftovers(agent: InstalledAgent<FeatureFields>): Promise<RuntimeCleanupPlan>
  /** Returns undefined if the runtime has no such network of starling's. */
  planNetworkRemoval?(network: Entry<'network'>, config: Config): Promise<Change | undefined>
}

/**
 * The starling subcommand that sets a container runtime up to use starling, or the reason for skipping that runtime.
 * The journal needs only what `findLeftovers` could miss later.
 */
export type RuntimeSetupPlan =
  | {
      readonly command: readonly string[]
      /** Runs the command in this process, which saves a start of Node. It prints only through `output`. */
      run?(output: Pick<Console, 'log' | 'error'>): Promise<number>
      readonly entries?: readonly Entry[]
      /** `networks` for what only a running agent can remove. */
      readonly area?: 'networks'
    }
  | { readonly skipped: string }

export interface InstalledAgent<FeatureFields extends SettingFields = Record<never, never>> {
  readonly config: Config & SettingValuesOf<FeatureFields>
  /** True for the host's main agent, false for an additional agent with its own socket. */
  readonly isMainAgent: boolean
  /** Undefined if no agent runs. */
  readonly status: StatusResponse | undefined
}

/** The networks and plugins that starling has installed in a runtime. */
export interface RuntimeCleanupPlan {
  /** The containers that still use a network, and so block its removal. */
  readonly attachedContainers?: readonly string[]
  /** A reason why `starling down` must refuse to proceed, other than the containers in `attachedContainers`. */
  readonly obstacle?: string | false
  /** The networks whose removal needs a running agent. */
  readonly networks?: readonly Entry[]
  /** Returns the rest. Called after the agent has exited, so that the agent cannot recreate any of it. */
  findPlugins?(steps: StepReporter): Promise<Undo[]>
}

/** The name of the network that `starling up` creates. */
export const defaultNetworkName = 'starling'

export const isProgramInstalled = (program: string): boolean =>
  [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin'].some((directory) =>
    existsSync(join(directory, program)),
  )
