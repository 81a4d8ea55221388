/** Finds the message of any code. */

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
import { features } from '../features/features.ts'

const tables: readonly (readonly [title: string, CodeTable])[] = [
  ...Object.entries(baseTopics),
  ...features.map(({ title, codes = {} }) => [title, codes] as const),
]

const isMessage = (entry: [string, Message | Failure]): entry is [string, Message] =>
  'describe' in entry[1]

/** In reading order. */
export const topics: ReadonlyMap<string, ReadonlyMap<string, Message>> = new Map(
  tables
    .map(([title, table]) => [title, new Map(Object.entries(table).filter(isMessage))] as const)
    .filter(([, table]) => table.size > 0),
)

export const messages: ReadonlyMap<string, Message> = new Map(
  [...topics.values()].flatMap((table) => [...table]),
)

export const failures: ReadonlyMap<string, Failure> = new Map(
  [baseFailures, ...tables.map(([, table]) => table)]
    .flatMap((table): [string, Message | Failure][] => Object.entries(table))
    .filter((entry): entry is [string, Failure] => !isMessage(entry)),
)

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
