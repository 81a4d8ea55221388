/** Prints the messages of starling.proto as TypeScript types, for the agent and its clients. */

import { readFileSync } from 'node:fs'
import protobuf from 'protobufjs'

const scalars: Readonly<Record<string, string>> = {
  string: 'string',
  bool: 'boolean',
  uint32: 'number',
  uint64: 'number',
  bytes: 'Uint8Array',
}

export function messageTypes(path: string): string {
  const parsed = protobuf.parse(readFileSync(path, 'utf8'), { alternateCommentMode: true })
  const all = parsed.root.lookup(parsed.package ?? '') as protobuf.Namespace
  const service = all.nestedArray.find((each) => each instanceof protobuf.Service)
  const messages = all.nestedArray.filter((each) => each instanceof protobuf.Type)
  const unary = (service?.methodsArray ?? []).filter(({ responseStream }) => !responseStream)
  return [
    '/** Generated from starling.proto by test/api/descriptor.test.ts. */\n',
    '/** The unary calls, each with its request and response. */',
    'export interface Calls {',
    ...unary.map((call) => `  readonly ${call.name}: [${call.requestType}, ${call.responseType}]`),
    '}',
    ...messages.map(interfaceOf),
    '',
  ].join('\n')
}

function interfaceOf({ name, fieldsArray }: protobuf.Type): string {
  if (fieldsArray.length === 0) return `\nexport type ${name} = Readonly<Record<never, never>>`
  const fields = fieldsArray.map((field) => `  readonly ${field.name}: ${typeOf(field)}`)
  return ['', `export interface ${nameOf(name)} {`, ...fields, '}'].join('\n')
}

/** The comment in the .proto says whether a message may be absent. */
function typeOf({ type, repeated, comment }: protobuf.Field): string {
  const scalar = scalars[type]
  if (repeated) return `readonly ${scalar ?? nameOf(type)}[]`
  return scalar ?? nameOf(type) + (/\bAbsent\b/.test(comment ?? '') ? ' | null' : '')
}

/** The core has its own types named Route, Claim and Lease. */
const nameOf = (message: string): string =>
  /(Request|Response)$/.test(message) ? message : `${message}Message`
