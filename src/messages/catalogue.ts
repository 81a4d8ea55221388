/** Finds the message of any code. */

import type { Description, Failure, Level, Message, ProblemMessage } from '../core/codes/code.ts'
import { failures as baseFailures } from '../core/codes/failures.ts'
import { baseTopics } from '../core/codes/topics.ts'
import type { Note } from '../core/note.ts'
import { invariant } from '../core/step/invariant.ts'

/** In reading order. */
export const topics: ReadonlyMap<string, ReadonlyMap<string, Message>> = new Map(
  Object.entries(baseTopics).map(([title, table]) => [title, new Map(Object.entries(table))]),
)

export const messages: ReadonlyMap<string, Message> = new Map(
  topics.values().flatMap((table) => table),
)

export const failures: ReadonlyMap<string, Failure> = new Map(Object.entries(baseFailures))

export function describe(note: Note): Description {
  const message = messages.get(note.code)
  invariant(message !== undefined, 'every code is declared')
  return message.describe(note)
}

export const isProblem = (message: Message): message is ProblemMessage => 'check' in message

/** Most messages have only one level. */
export const levelsOf = (message: Message): readonly Level[] => [
  ...new Set(message.examples.map((note) => message.describe(note).level)),
]

/** Returns the names of the facts that JSON output contains besides the code. */
export const factsOf = ({ examples }: Message): readonly string[] => [
  ...new Set(examples.flatMap((facts) => Object.keys(facts))),
]
