/** All messages by code. */

import type { Note } from '../core/note.ts'
import { addressMessages } from './addresses.ts'
import { admissionMessages } from './admission.ts'
import { dockerMessages } from './docker.ts'
import { encryptionMessages } from './encryption.ts'
import { hostMessages } from './host.ts'
import type { Description, Level, Message, Messages, ProblemMessage } from './message.ts'
import { nameMessages } from './names.ts'
import { nodeMessages } from './nodes.ts'
import { pathMessages } from './paths.ts'
import { routeMessages } from './routes.ts'
import { subnetMessages } from './subnet.ts'

const messages: Messages = {
  ...nodeMessages,
  ...subnetMessages,
  ...routeMessages,
  ...pathMessages,
  ...encryptionMessages,
  ...addressMessages,
  ...nameMessages,
  ...dockerMessages,
  ...hostMessages,
  ...admissionMessages,
}

/** In reading order. */
export const topics: ReadonlyMap<string, ReadonlyMap<string, Message>> = new Map(
  Object.entries({
    'Nodes and connections': nodeMessages,
    'The subnet of this node': subnetMessages,
    Routes: routeMessages,
    'Paths to other hosts': pathMessages,
    'Encryption and NAT': encryptionMessages,
    'Addresses of containers': addressMessages,
    'Names of containers': nameMessages,
    Docker: dockerMessages,
    'The host': hostMessages,
    Admission: admissionMessages,
  }).map(([title, those]) => [title, new Map<string, Message>(Object.entries(those))]),
)

const byCode: ReadonlyMap<string, Message> = new Map<string, Message>(Object.entries(messages))

export const codes: readonly string[] = [...byCode.keys()]

export const messageOf = (code: string): Message | undefined => byCode.get(code)

export function describe(note: Note): Description {
  const message: Message = messages[note.code]
  return message.describe(note)
}

export const isProblem = (message: Message): message is ProblemMessage => 'check' in message

/** Most messages have only one level. */
export const levelsOf = (message: Message): readonly Level[] => [
  ...new Set(message.examples.map((note) => message.describe(note).level)),
]

/** Returns the names of the facts that JSON output contains besides the code. */
export const factsOf = ({ examples }: Message): readonly string[] =>
  [...new Set(examples.flatMap((note) => Object.keys(note)))].filter((name) => name !== 'code')
