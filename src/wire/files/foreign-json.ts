/** Reads JSON from another program, without trusting any of its types. */

import { parseJson } from './json.ts'

export type JsonObject = Readonly<Record<string, unknown>>

export const asObject = (value: unknown): JsonObject | undefined =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
    ? (value as JsonObject)
    : undefined

/** Anything else counts as an empty object. */
export const objectOf = (value: unknown): JsonObject => asObject(value) ?? {}

/** So does text that is not JSON. */
export function objectIn(text: string): JsonObject {
  const parsed = parseJson(text)
  return objectOf('value' in parsed && parsed.value)
}

/** Returns a list that contains only texts. */
export const asTexts = (value: unknown): readonly string[] | undefined =>
  Array.isArray(value) && value.every((each) => typeof each === 'string') ? value : undefined

/** Shortens and escapes a foreign value for messages. */
export const quoted = (value: unknown): string => {
  const text = JSON.stringify(value) ?? 'undefined'
  return text.length <= 80 ? text : `${text.slice(0, 77)}...`
}
