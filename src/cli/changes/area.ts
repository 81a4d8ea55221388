/** The interface of a part of the host whose changes follow the settings. */

import type { LoadedConfig } from '../../config/source.ts'
import type { CliFeatures } from '../feature.ts'
import type { Service } from '../service.ts'
import type { StepReporter } from '../step-reporter.ts'
import type { Change, Undo } from './change.ts'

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
  findMissing?(host: Host): Promise<readonly Change[]>
  /**
   * Completes the journal's entries with what the host shows to be starling's, because an earlier version may have set
   * it up. Returns them in the order in which to undo them. Of two entries with one id, the first counts.
   */
  findMade(host: Host, recorded: readonly Undo[]): Promise<readonly Undo[]>
  selectUnwanted(host: Host, made: readonly Undo[]): Promise<readonly Undo[]>
}
