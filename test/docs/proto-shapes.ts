/** Derives the JSON structure of each message in starling.proto, including the comments on its fields. */

import protobuf from 'protobufjs'
import { joinedProto } from '../../packaging/proto.ts'
import { projectRoot } from '../project-root.ts'
import type { JsonField, JsonShape } from './shape.ts'

const { root } = protobuf.parse(joinedProto(projectRoot), { alternateCommentMode: true })
const shapeCache = new Map<string, JsonShape>()

/** Returns a message's JSON structure. Results are cached, so that shared messages can be recognised by identity. */
export function jsonShapeOfProtoMessage(name: string): JsonShape {
  const known = shapeCache.get(name)
  if (known) return known
  const { fieldsArray } = root.lookupType(`starling.v1.${name}`)
  const shape = { name, fields: fieldsArray.map(fieldOf) }
  shapeCache.set(name, shape)
  return shape
}

function fieldOf({ name, type, repeated, comment }: protobuf.Field): JsonField {
  const scalar = scalars.get(type)
  const text = (comment ?? '').replace(/\s+/g, ' ')
  return {
    name,
    type: scalar ?? 'object',
    isList: repeated,
    // A non-scalar field may be null in JSON if its comment in the .proto file contains the word "Absent".
    isNullable: scalar === undefined && /\bAbsent\b/.test(text),
    isOptional: false,
    description: text.replace(/\bAbsent\b/g, 'Null').replace(/"([a-z-]+)"/g, '`$1`'),
    ...(scalar === undefined && { shape: jsonShapeOfProtoMessage(type) }),
  }
}

const scalars: ReadonlyMap<string, string> = new Map([
  ['string', 'string'],
  ['bool', 'boolean'],
  ['uint32', 'number'],
  ['uint64', 'number'],
])
