/** Reads JSON from another program, without trusting any of its types. */

import { parseJson } from './json.ts'

export type JsonObject = Readonly<Record<string, unknown>>

export const asObject = (value: unknown): JsonObject | undefined =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
    ? (value as JsonObject)
    : undefined

/** Returns the value if it is an object, or else an empty object. */
export const objectOrEmpty = (value: unknown): JsonObject => asObject(value) ?? {}

/** Parses a JSON object. Returns an empty object if the string holds anything else. */
export function parseObjectOrEmpty(text: string): JsonObject {
  const parsed = parseJson(text)
  return objectOrEmpty('value' in parsed && parsed.value)
}

/** Returns the value if it is an array of strings, or else undefined. */
export const asStrings = (value: unknown): readonly string[] | undefined =>
  Array.isArray(value) && value.every((each) => typeof each === 'string') ? value : undefined

/** Truncates and escapes an untrusted value for use in a message. */
export const quoteAndTruncate = (value: unknown): string => {
  const text = JSON.stringify(value) ?? 'undefined'
  return text.length <= 80 ? text : `${text.slice(0, 77)}...`
}
