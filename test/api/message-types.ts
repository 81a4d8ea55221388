/** Prints the messages of starling.proto as TypeScript types, for the agent and its clients. */

import { readFileSync } from 'node:fs'
import protobuf from 'protobufjs'

const scalarTypes: Readonly<Record<string, string>> = {
  string: 'string',
  bool: 'boolean',
  uint32: 'number',
  uint64: 'number',
  bytes: 'Uint8Array',
}

/**
 * Generates TypeScript types from a .proto file. Set `isFeature` if the file belongs to a feature, and so adds calls
 * and status fields to the base API.
 */
export function generateMessageTypes(
  path: string,
  { isFeature }: { readonly isFeature: boolean },
): string {
  const parsed = protobuf.parse(readFileSync(path, 'utf8'), { alternateCommentMode: true })
  const all = parsed.root.lookup(parsed.package ?? '') as protobuf.Namespace
  const service = all.nestedArray.find((each) => each instanceof protobuf.Service)
  const messages = all.nestedArray.filter((each) => each instanceof protobuf.Type)
  const calls = (service?.methodsArray ?? [])
    .filter(({ responseStream }) => !responseStream)
    .map((call) => `  readonly ${call.name}: [${call.requestType}, ${call.responseType}]`)
  const status = isFeature ? messages.find(({ name }) => name === 'StatusResponse') : undefined
  const added = (status?.fieldsArray ?? []).map(
    (field) => `  readonly ${field.name}?: ${fieldTypeOf(field)}`,
  )
  const head = isFeature
    ? [
        "declare module '../../../wire/proto/starling.ts' {",
        ...[
          ...(calls.length > 0 ? ['interface RpcMethods {', ...calls, '}'] : []),
          'interface StatusResponse {',
          ...added,
          '}',
        ].map((line) => `  ${line}`),
        '}',
      ]
    : [
        '/** The unary calls, each with its request and response. Features add theirs. */',
        'export interface RpcMethods extends BuiltInRpcMethods {}\n',
        ...['export interface BuiltInRpcMethods {', ...calls, '}'],
      ]
  return [
    '/** Generated from starling.proto by test/api/descriptor.test.ts. */\n',
    ...head,
    ...messages.filter((each) => each !== status).map(renderInterface),
    '',
  ].join('\n')
}

function renderInterface({ name, fieldsArray }: protobuf.Type): string {
  if (fieldsArray.length === 0) return `\nexport type ${name} = Readonly<Record<never, never>>`
  const fields = fieldsArray.map((field) => `  readonly ${field.name}: ${fieldTypeOf(field)}`)
  return ['', `export interface ${typeNameOf(name)} {`, ...fields, '}'].join('\n')
}

/**
 * Returns a field's TypeScript type. A message field is nullable if its comment in the .proto contains the word
 * "Absent".
 */
function fieldTypeOf({ type, repeated, comment }: protobuf.Field): string {
  const scalar = scalarTypes[type]
  if (repeated) return `readonly ${scalar ?? typeNameOf(type)}[]`
  return scalar ?? typeNameOf(type) + (/\bAbsent\b/.test(comment ?? '') ? ' | null' : '')
}

/** Clearer TypeScript names for some messages. Their names in the .proto are released, and cannot change. */
const clearerNames = new Map([
  ['Differing', 'PeerWithDifferentDigest'],
  ['DirectionPolicy', 'IngressOrEgressInfo'],
  ['FoundContainers', 'ContainerSearchResult'],
  ['Hop', 'TraceHopInfo'],
  ['Inability', 'MissingPrivilegeInfo'],
  ['KeptUse', 'FormerSubnetUsageInfo'],
  ['Lookup', 'RouteLookupInfo'],
  ['Missed', 'UnresponsiveNodeCounts'],
  ['Permission', 'AllowRuleInfo'],
  ['Step', 'TraceStepInfo'],
  ['Target', 'RouteTargetInfo'],
])

/** Returns a message's TypeScript name. The suffix avoids clashes with the core's Route, Claim and Lease. */
const typeNameOf = (message: string): string =>
  /(Request|Response)$/.test(message) ? message : (clearerNames.get(message) ?? `${message}Info`)
