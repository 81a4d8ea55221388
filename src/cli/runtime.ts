/** A container runtime, as `starling up`, `down` and `status` see it. */

import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import type { Config } from '../config/derived.ts'
import type { Fields, ValuesOf } from '../config/field.ts'
import type { ProblemMessage, StatusResponse } from '../wire/proto/starling.ts'
import type { Steps } from './steps.ts'

export interface Runtime<Own extends Fields = Record<never, never>> {
  readonly name: string
  /** Returns false if the host does not have it. */
  find(config: Config & ValuesOf<Own>): Promise<Connection | false>
  /** Returns false unless the runtime has a plugin or network that is too old for these settings. */
  refresh?(config: Config & ValuesOf<Own>): Promise<Connection | false>
  /** Lines about the steps that are left to the operator. */
  advice?(status: StatusResponse): string[]
  /** Adds what only the runtime knows. */
  reword?(problem: ProblemMessage): Promise<ProblemMessage>
  /** Changes nothing. Rejects with a CodedError. */
  findRemains(agent: InstalledAgent<Own>): Promise<Remains>
}

/** The starling command that connects a runtime, or why it is left alone. */
export type Connection = { readonly command: readonly string[] } | { readonly skipped: string }

export interface InstalledAgent<Own extends Fields = Record<never, never>> {
  readonly config: Config & ValuesOf<Own>
  /** False for a second agent on this host, which has another socket. */
  readonly isUsual: boolean
  /** Undefined if no agent runs. */
  readonly status: StatusResponse | undefined
}

/** The networks and plugins of starling that a runtime has. */
export interface Remains {
  /** The containers that keep it from removing a network. */
  readonly users?: readonly string[]
  /** Another reason to change nothing. */
  readonly obstacle?: string | false
  removeBeforeLeave?(steps: Steps): Promise<void>
  /** Called once the agent has ended, and can write nothing again. */
  remove?(steps: Steps): Promise<void>
}

/** The name of the network that `starling up` creates. */
export const usualNetwork = 'starling'

export const isInstalled = (program: string): boolean =>
  [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin'].some((directory) =>
    existsSync(join(directory, program)),
  )
