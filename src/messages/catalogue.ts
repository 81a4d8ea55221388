/** The catalogue that maps every event and failure code to its message. */

import type {
  DiagnosticMessage,
  FailureDefinition,
  LogEventDefinition,
  MessageCodeTable,
  ProblemDefinition,
  SeverityLevel,
} from '../core/codes/code.ts'
import { failureDefinitions as baseFailures } from '../core/codes/failures.ts'
import { eventDefinitionsByTopic } from '../core/codes/topics.ts'
import { invariant } from '../core/step/invariant.ts'
import type { LogNote } from '../core/vocabulary/note.ts'

export interface FeatureMessageCodes {
  /** The feature's heading in the manual. */
  readonly title: string
  readonly codes?: MessageCodeTable
}

export type LogNoteFormatter = (note: LogNote) => DiagnosticMessage

export interface MessageCatalogue {
  /** The log message definitions, grouped by their heading in the manual and listed in the manual's order. */
  readonly topics: ReadonlyMap<string, ReadonlyMap<string, LogEventDefinition>>
  readonly messages: ReadonlyMap<string, LogEventDefinition>
  readonly failures: ReadonlyMap<string, FailureDefinition>
  readonly describe: LogNoteFormatter
}

export function buildMessageCatalogue(features: readonly FeatureMessageCodes[]): MessageCatalogue {
  const tables: readonly (readonly [title: string, MessageCodeTable])[] = [
    ...Object.entries(eventDefinitionsByTopic),
    ...features.map(({ title, codes = {} }) => [title, codes] as const),
  ]
  const topics = new Map(
    tables
      .map(([title, table]) => [title, new Map(Object.entries(table).filter(isMessage))] as const)
      .filter(([, table]) => table.size > 0),
  )
  const messages = new Map([...topics.values()].flatMap((table) => [...table]))
  const failures = new Map(
    [baseFailures, ...tables.map(([, table]) => table)]
      .flatMap((table): [string, LogEventDefinition | FailureDefinition][] => Object.entries(table))
      .filter((entry): entry is [string, FailureDefinition] => !isMessage(entry)),
  )
  const describe: LogNoteFormatter = (note) => {
    const definition = messages.get(note.code)
    invariant(definition !== undefined, 'every code is declared')
    return definition.describe(note)
  }
  return { topics, messages, failures, describe }
}

const isMessage = (
  entry: [string, LogEventDefinition | FailureDefinition],
): entry is [string, LogEventDefinition] => 'describe' in entry[1]

/** Returns the message for a built-in log event. Does not cover the events that features define. */
export const defaultNoteFormatter: LogNoteFormatter = buildMessageCatalogue([]).describe

export const isProblemDefinition = (
  definition: LogEventDefinition,
): definition is ProblemDefinition => 'check' in definition

/** Returns the log levels that a message can have. Most messages have only one. */
export const logLevelsOf = (definition: LogEventDefinition): readonly SeverityLevel[] => [
  ...new Set(definition.examples.map((note) => definition.describe(note).level)),
]

/** Returns the names of the fields that a log event has in JSON output, apart from `code`. */
export const fieldNamesOfLogEvent = ({ examples }: LogEventDefinition): readonly string[] => [
  ...new Set(examples.flatMap((facts) => Object.keys(facts))),
]
