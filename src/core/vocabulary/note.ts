/** The types of notes (log events), problems and failures, derived from the declarations of their codes. */

import type { failureDefinitions } from '../codes/failures.ts'
import type { eventDefinitionsByTopic } from '../codes/topics.ts'

/** Each feature's `codes.ts` extends this interface with its own table of message codes. */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended from another file
export interface FeatureLogEventDefinitions {}

/** An event that the agent reports to its operator, for example in the log. */
export type LogNote = NotesOf<CodeDefinitions, unknown>

/** An ongoing problem, which `starling status` shows until it is resolved. */
export type Problem = NotesOf<CodeDefinitions, { readonly check: string }>

export type ProblemCode = Problem['code']

/** A code that says why a command, an API call or the agent's startup failed. */
export type FailureCode =
  | keyof typeof failureDefinitions
  | Exclude<CodesOf<CodeDefinitions>, LogNote['code']>

type CodeDefinitions = (typeof eventDefinitionsByTopic & FeatureLogEventDefinitions)[
  | keyof typeof eventDefinitionsByTopic
  | keyof FeatureLogEventDefinitions]

type CodesOf<T> = T extends unknown ? keyof T : never

type NotesOf<T, Kind> = T extends unknown
  ? {
      [Code in keyof T]: T[Code] extends Kind & { readonly examples: readonly (infer Facts)[] }
        ? { readonly code: Code } & Facts
        : never
    }[keyof T]
  : never
