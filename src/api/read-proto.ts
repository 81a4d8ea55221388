/** Parses a .proto file into the JSON of protobufjs. The build replaces each call with its result, which saves every start that time. */

import { readFileSync } from 'node:fs'
import protobuf from 'protobufjs'

export const readProto = (url: URL): object => parseProto(readFileSync(url, 'utf8'))

export function parseProto(text: string): object {
  const { root, imports = [] } = protobuf.parse(text)
  for (const name of imports) root.addJSON(protobuf.common.get(name)?.nested ?? {})
  return JSON.parse(JSON.stringify(root.toJSON()))
}
