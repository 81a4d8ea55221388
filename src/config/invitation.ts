/** Packs the settings that another host needs into one word. Unlike a join token, it holds the cluster key itself. */

import { crc32 } from 'node:zlib'
import { parseJson } from '../wire/files/json.ts'
import { unquoted } from '../wire/files/text.ts'
import type { Schema } from './schema.ts'
import type { Values } from './source.ts'

export const essentialKeys = ({ keysWhere }: Schema): string[] =>
  keysWhere(({ shared }) => shared === 'essential')

export const sharedKeys = ({ keysWhere }: Schema): string[] => keysWhere(({ shared }) => shared)

/** During a rotation, a new host needs the lines of the file of key changes to reach the hosts that have not switched. */
export const keyChangesKey = 'keyChanges'

const start = 'starling-invitation:'

/** The format is JSON in base64url, followed by the CRC-32 of that text. */
export function printInvitation(values: Values): string {
  const body = Buffer.from(JSON.stringify(Object.fromEntries(values))).toString('base64url')
  return `${start}${body}${checksumOf(body)}`
}

/** Also accepts the whole printed line, and breaks that a mail has put into it. Returns a text if it is wrong. */
export function parseInvitation(schema: Schema, written: string): Values | string {
  const text = unquoted(written).replace(/\s/g, '')
  const refuse = (fault: string, fix = 'copy it whole from starling up on a host of the cluster') =>
    `${fault}: ${fix}`
  if (text.startsWith('starling-token:'))
    return refuse(
      'this is a join token of signed admission, not an invitation',
      'write --join INVITATION --join-token TOKEN',
    )
  const [, word] = text.split(start)
  if (word === undefined) return refuse(`an invitation starts with "${start}"`)
  const body = word.slice(0, -8)
  if (word.slice(-8) !== checksumOf(body)) return refuse('the invitation is damaged or cut off')
  const json = parseJson(Buffer.from(body, 'base64url').toString())
  const data = 'value' in json && json.value
  if (!isShared(data, sharedKeys(schema)))
    return refuse(
      'the invitation has settings that this version does not share',
      'upgrade starling on this host',
    )
  return new Map(Object.entries(data))
}

const isShared = (data: unknown, keys: readonly string[]): data is Record<string, string[]> =>
  data?.constructor === Object &&
  Object.entries(data).every(
    ([key, values]) =>
      (key === 'seed' || key === keyChangesKey || keys.includes(key)) &&
      Array.isArray(values) &&
      values.every((value) => typeof value === 'string'),
  )

const checksumOf = (text: string): string => crc32(text).toString(16).padStart(8, '0')
