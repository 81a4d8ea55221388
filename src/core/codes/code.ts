/**
 * Types and helpers for declaring event and problem codes, each with its fields (facts) and its human-readable text.
 */

import type { NodeId } from '../records/record.ts'

export type Level = 'debug' | 'info' | 'warn' | 'error'

export const levelsBySeverity: readonly Level[] = ['error', 'warn', 'info', 'debug']

/** Describes one event. `fix` is empty if nothing is wrong. */
export interface Description {
  readonly level: Level
  readonly message: string
  readonly fix: string
}

export interface Message<Facts = object> {
  /** What happened, why, and what it affects. */
  readonly meaning: string
  /** Sample values that together cover every field and every variant of the message. */
  readonly examples: readonly Facts[]
  describe(facts: Facts): Description
}

/** A message about a problem, which stays in `starling status` until it ends. */
export interface ProblemMessage<Facts = object> extends Message<Facts> {
  /** How to find the cause. */
  readonly check: string
  /** What to do in addition to the message's own advice. */
  readonly fix?: string
}

/** A message about a failed command, API call or start. */
export interface Failure {
  readonly meaning: string
  readonly fix: string
}

export type CodeTable = Readonly<Record<string, Message | Failure>>

/** The facts of a problem that an adapter reports. */
export interface Reported {
  readonly subject: string
  readonly reason: string
}

export const event = <Facts = object>(
  message: Message<Readonly<NoInfer<Facts>>>,
): Message<Readonly<Facts>> => message

export const problem = <Facts = object>(
  message: ProblemMessage<Readonly<NoInfer<Facts>>>,
): ProblemMessage<Readonly<Facts>> => message

export const debug = (message: string): Description => ({ level: 'debug', message, fix: '' })
export const info = (message: string): Description => ({ level: 'info', message, fix: '' })
export const warn = (message: string, fix: string): Description => ({
  level: 'warn',
  message,
  fix,
})
export const error = (message: string, fix: string): Description => ({
  level: 'error',
  message,
  fix,
})

/** Values shared by the examples. */
export const node = '12D3KooWLhh2RuxogPeWuRhmnAoUxM6LFyVSyD6RN8t4JquV1FJa' as NodeId
export const other = '12D3KooWH9UZkpCx1e8cDP4xTxEKsSXZAANfZsxEdPVrU4swVbKf' as NodeId
export const name = 'h3'
export const otherName = 'h9'
export const prefix = '172.16.8.0/22'
export const pool = '172.16.0.0/12 divided into /22'
/** Addresses of a host and of a connection. */
export const subject = '10.0.1.73'
export const via = '10.0.1.71:42232'
