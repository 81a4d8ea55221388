/** The catalogue that maps every event and failure code to its message. */

import type {
  CodeTable,
  Description,
  Failure,
  Level,
  Message,
  ProblemMessage,
} from '../core/codes/code.ts'
import { failures as baseFailures } from '../core/codes/failures.ts'
import { baseTopics } from '../core/codes/topics.ts'
import type { Note } from '../core/note.ts'
import { invariant } from '../core/step/invariant.ts'

export interface FeatureTopic {
  /** The feature's heading in the manual. */
  readonly title: string
  readonly codes?: CodeTable
}

export type Describe = (note: Note) => Description

export interface Catalogue {
  /** The messages grouped by heading, in the order of the manual. */
  readonly topics: ReadonlyMap<string, ReadonlyMap<string, Message>>
  readonly messages: ReadonlyMap<string, Message>
  readonly failures: ReadonlyMap<string, Failure>
  readonly describe: Describe
}

export function catalogueOf(features: readonly FeatureTopic[]): Catalogue {
  const tables: readonly (readonly [title: string, CodeTable])[] = [
    ...Object.entries(baseTopics),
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
      .flatMap((table): [string, Message | Failure][] => Object.entries(table))
      .filter((entry): entry is [string, Failure] => !isMessage(entry)),
  )
  const describe: Describe = (note) => {
    const message = messages.get(note.code)
    invariant(message !== undefined, 'every code is declared')
    return message.describe(note)
  }
  return { topics, messages, failures, describe }
}

const isMessage = (entry: [string, Message | Failure]): entry is [string, Message] =>
  'describe' in entry[1]

/** Describes a note whose code does not belong to a feature. */
export const describeBase: Describe = catalogueOf([]).describe

export const isProblem = (message: Message): message is ProblemMessage => 'check' in message

/** Returns the log levels that a message can have. Most messages have only one. */
export const levelsOf = (message: Message): readonly Level[] => [
  ...new Set(message.examples.map((note) => message.describe(note).level)),
]

/** Returns the names of the fields that a message has in JSON output, besides its code. */
export const factsOf = ({ examples }: Message): readonly string[] => [
  ...new Set(examples.flatMap((facts) => Object.keys(facts))),
]
