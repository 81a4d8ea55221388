/**
 * Types and helpers for declaring the codes of events and problems that the agent reports. Each code has data fields,
 * called facts, and a function that turns them into human-readable text.
 */

import type { NodeId } from '../records/record.ts'

export type SeverityLevel = 'debug' | 'info' | 'warn' | 'error'

export const levelsBySeverity: readonly SeverityLevel[] = ['error', 'warn', 'info', 'debug']

/** The human-readable form of one event. `fix` is advice for the operator, or empty if nothing is wrong. */
export interface DiagnosticMessage {
  readonly level: SeverityLevel
  readonly message: string
  readonly fix: string
}

export interface LogEventDefinition<Facts = object> {
  /** Explains the log event to the operator: what happened, why, and what it affects. */
  readonly meaning: string
  /** Example inputs for `describe`. Together they cover every field and every variant of the log message. */
  readonly examples: readonly Facts[]
  describe(facts: Facts): DiagnosticMessage
}

/** Defines the code of a problem: a lasting condition that `starling status` shows until it ends. */
export interface ProblemDefinition<Facts = object> extends LogEventDefinition<Facts> {
  /** How to find the cause. */
  readonly check: string
  /** Further advice on fixing the problem, beyond the advice in the message that `describe` returns. */
  readonly fix?: string
}

/** Defines the error code of a failed command, API call or agent startup. */
export interface FailureDefinition {
  readonly meaning: string
  readonly fix: string
}

export type MessageCodeTable = Readonly<Record<string, LogEventDefinition | FailureDefinition>>

/** The fields of a problem that an I/O adapter reports to the core: what is affected, and why. */
export interface ReportedProblemFields {
  readonly subject: string
  readonly reason: string
}

export const defineLogEvent = <Facts = object>(
  definition: LogEventDefinition<Readonly<NoInfer<Facts>>>,
): LogEventDefinition<Readonly<Facts>> => definition

export const defineProblem = <Facts = object>(
  definition: ProblemDefinition<Readonly<NoInfer<Facts>>>,
): ProblemDefinition<Readonly<Facts>> => definition

export const debugMessage = (message: string): DiagnosticMessage => ({
  level: 'debug',
  message,
  fix: '',
})
export const infoMessage = (message: string): DiagnosticMessage => ({
  level: 'info',
  message,
  fix: '',
})
export const warningMessage = (message: string, fix: string): DiagnosticMessage => ({
  level: 'warn',
  message,
  fix,
})
export const errorMessage = (message: string, fix: string): DiagnosticMessage => ({
  level: 'error',
  message,
  fix,
})

/** Sample values for the `examples` of event and problem codes. */
export const exampleNodeId = '12D3KooWLhh2RuxogPeWuRhmnAoUxM6LFyVSyD6RN8t4JquV1FJa' as NodeId
export const secondExampleNodeId = '12D3KooWH9UZkpCx1e8cDP4xTxEKsSXZAANfZsxEdPVrU4swVbKf' as NodeId
export const exampleNodeName = 'h3'
export const secondExampleNodeName = 'h9'
export const examplePrefix = '172.16.8.0/22'
export const examplePool = '172.16.0.0/12 divided into /22'
/** A sample host address, and a sample remote address of a connection. */
export const exampleHostAddress = '10.0.1.73'
export const exampleRemoteAddress = '10.0.1.71:42232'
