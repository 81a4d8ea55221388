/** A container runtime, as `starling up`, `down` and `status` see it. */

import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import type { Config } from '../config/derived.ts'
import type { Fields, ValuesOf } from '../config/field.ts'
import type { ProblemMessage, StatusResponse } from '../wire/proto/starling.ts'
import type { Steps } from './steps.ts'

export interface Runtime<Own extends Fields = Record<never, never>> {
  readonly name: string
  /** Detects the runtime and returns how to connect it, or false if it is not installed. */
  find(config: Config & ValuesOf<Own>): Promise<Connection | false>
  /** Returns how to update the runtime's plugin or network if it is out of date for these settings, or else false. */
  refresh?(config: Config & ValuesOf<Own>): Promise<Connection | false>
  /** Instructions for the steps that the operator must do by hand. */
  advice?(status: StatusResponse): string[]
  /** Adds runtime-specific details to a problem's message. */
  reword?(problem: ProblemMessage): Promise<ProblemMessage>
  /**
   * Finds the networks and plugins that `starling down` must remove, without changing anything. Rejects with a
   * CodedError.
   */
  findRemains(agent: InstalledAgent<Own>): Promise<Remains>
}

/** The starling command that connects a runtime, or the reason for skipping the runtime. */
export type Connection = { readonly command: readonly string[] } | { readonly skipped: string }

export interface InstalledAgent<Own extends Fields = Record<never, never>> {
  readonly config: Config & ValuesOf<Own>
  /** True for the host's main agent, false for an additional agent with its own socket. */
  readonly isUsual: boolean
  /** Undefined if no agent runs. */
  readonly status: StatusResponse | undefined
}

/** The networks and plugins that starling has installed in a runtime. */
export interface Remains {
  /** The containers that still use a network, and so block its removal. */
  readonly users?: readonly string[]
  /** Any other reason why `starling down` must refuse to proceed. */
  readonly obstacle?: string | false
  removeBeforeLeave?(steps: Steps): Promise<void>
  /** Called after the agent has exited, so that the agent cannot recreate what is removed. */
  remove?(steps: Steps): Promise<void>
}

/** The name of the network that `starling up` creates. */
export const usualNetwork = 'starling'

export const isInstalled = (program: string): boolean =>
  [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin'].some((directory) =>
    existsSync(join(directory, program)),
  )
