/** The interface of a part of the host whose changes follow the settings. */

import type { CommandLine } from '../../adapters/firewall/nft.ts'
import { firstErrorLine, runSlowProgram } from '../../adapters/firewall/program.ts'
import type { LoadedConfig } from '../../config/source.ts'
import type { CliFeatures } from '../feature.ts'
import type { Service } from '../service.ts'
import type { StepReporter } from '../step-reporter.ts'
import type { Change, Entry, Undo } from './entry.ts'

export interface Host {
  readonly loaded: Pick<LoadedConfig, 'config' | 'settings'>
  readonly features: CliFeatures
  /** Undefined unless a service runs the agent with these settings. */
  readonly service: Service | undefined
  /** True if the operator has given `--open-firewall`. */
  readonly mayOpenFirewall: boolean
  readonly steps: StepReporter
}

/** None of these functions changes the host. */
export interface Area {
  /** Returns the changes that the settings call for, and that the host lacks. */
  findMissing?(host: Host, recorded: readonly Entry[]): Promise<readonly Change[]>
  /** Completes the journal's entries with what an agent or a service has made, in the order in which to undo them. */
  findMade(host: Host, recorded: readonly Entry[]): Promise<readonly Undo[]>
  selectUnwanted(host: Host, made: readonly Undo[]): Promise<readonly Undo[]>
}

/** Runs the host's own program, also from a container. Rejects with its first line of errors. */
export async function runOnHost({ service }: Host, words: CommandLine): Promise<void> {
  const result = await (service?.runOnHost ?? runSlowProgram)(words)
  if (result.exitCode !== 0) throw new Error(firstErrorLine({ stdout: '', ...result }))
}
