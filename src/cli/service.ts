/** The interface through which commands start, restart and remove the agent, whether systemd or Docker runs it. */

import type { Config } from '../config/derived.ts'
import type { Environment } from '../config/environment.ts'
import type { LoadedConfig } from '../config/source.ts'
import { parseObjectOrEmpty } from '../wire/files/foreign-json.ts'
import type { Change, Undo } from './changes/entry.ts'
import type { StepAction, StepReporter } from './step-reporter.ts'

export const defaultSettingsPath = '/etc/starling/starling.yaml'

export interface Service {
  /** The variables with which the agent starts. */
  readonly environment: Environment
  /** The file in which the operator can change those variables, if there is one. */
  readonly environmentFile: string | undefined
  readonly shell: OperatorCommands
  /** False if commands run in a container, and so cannot call programs such as ufw. */
  readonly canRunHostPrograms: boolean
  /** Runs a command on the host that prepares its kernel. Absent if this process is on the host itself. */
  runOnHost?(words: readonly string[]): Promise<{ exitCode: number; stderr: string }>
  /** How the result of `restart` is reported. */
  readonly restartAction: StepAction
  /** Replaces an agent of another version with this version. */
  upgrade?(plan: ServicePlan, steps: StepReporter): Promise<void>
  /** Returns the changes that point the service at the settings file `path`. */
  findMissingLink?(path: string): Change[]
  /** What the agent needs on the host before it starts with these settings. These three are as in `Area`. */
  findMissing(config: Config): Promise<Change[]>
  /** Includes what `start` has made. */
  findMade(): Promise<Undo[]>
  selectUnwanted?(made: readonly Undo[], config: Config): Promise<Undo[]>
  /** Starts the agent unless it is running, and makes it start at every boot. */
  start(plan: ServicePlan & { readonly isRunning: boolean }, steps: StepReporter): Promise<void>
  /** Resolves once the new agent has started or failed. */
  restart(): Promise<void>
  stop(): Promise<void>
  isActiveOrEnabled(): Promise<boolean>
  /** True if the agent has exited since `restart`, even if it is being started again. */
  hasFailed(): Promise<boolean>
  /** Returns the last error that the agent has logged since this command began, or an empty string. */
  readLastError(): Promise<string>
}

/** The form that commands take on this host, for use in messages. */
export interface OperatorCommands {
  /** Stands for `starling up`. */
  readonly up: string
  /** Stands for `starling` in other commands. */
  readonly starling: string
  readonly restart: string
  readonly log: string
}

export interface ServicePlan extends LoadedConfig {
  /** The path of the settings file. Undefined if the service is configured only through environment variables. */
  readonly path: string | undefined
}

/** Returns the message of the last error in the agent's log, or an empty string. */
export const lastErrorIn = (log: string): string =>
  String(
    log
      .split('\n')
      .map(parseObjectOrEmpty)
      .findLast(({ level }) => level === 'error')?.msg ?? '',
  )
