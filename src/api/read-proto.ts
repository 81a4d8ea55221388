/**
 * Parses a .proto file into a protobufjs JSON descriptor. The build inlines the result of each call, to save the
 * parsing time at start-up.
 */

import { readFileSync } from 'node:fs'
import protobuf from 'protobufjs'

export const readProto = (url: URL): object => parseProto(readFileSync(url, 'utf8'))

export function parseProto(text: string): object {
  const { root, imports = [] } = protobuf.parse(text)
  for (const name of imports) root.addJSON(protobuf.common.get(name)?.nested ?? {})
  return JSON.parse(JSON.stringify(root.toJSON()))
}
