/**
 * Encodes and parses invitations: single strings with the settings that a host needs to join a cluster. An invitation
 * contains the cluster key itself, unlike a join token from `starling admin token`.
 */

import { crc32 } from 'node:zlib'
import { parseKeyChange } from '../wire/cluster-key.ts'
import { parseJson } from '../wire/files/json.ts'
import { unquote } from '../wire/files/text.ts'
import type { KeyOffer } from '../wire/key-history.ts'
import { parseKeyChanges } from './key-changes.ts'
import type { SettingsSchema } from './schema.ts'
import type { RawSettingValues } from './source.ts'

export const settingsThatHostsMustShare = ({ keysWhere }: SettingsSchema): string[] =>
  keysWhere(({ sharedViaInvitation }) => sharedViaInvitation === 'essential')

export const clusterWideSettingKeys = ({ keysWhere }: SettingsSchema): string[] =>
  keysWhere(({ sharedViaInvitation }) => sharedViaInvitation)

/**
 * The name of the invitation field that lists unfinished key rotations. A new host needs them to reach the hosts that
 * still use the old key.
 */
export const keyChangesFieldName = 'keyChanges'

/** Holds the line of the key's rotation, if that has finished. */
export const keyLineFieldName = 'keyLine'

const invitationPrefix = 'starling-invitation:'

/**
 * Encodes an invitation as base64url JSON, followed by a CRC-32 of the encoded string. The key's line follows a second
 * prefix.
 */
export function encodeInvitation(values: RawSettingValues): string {
  const { [keyLineFieldName]: line = [], ...fields } = Object.fromEntries(values)
  const body = Buffer.from(JSON.stringify(fields)).toString('base64url')
  return [body + checksumOf(body), ...line].map((part) => invitationPrefix + part).join('')
}

/** Returns undefined if the invitation has no key, or if this version cannot read its rotations. */
export function keyOfferIn(invitation: RawSettingValues): KeyOffer | undefined {
  const [key] = invitation.get('clusterKey') ?? []
  const changes = parseKeyChanges(invitation.get(keyChangesFieldName) ?? [])
  const [line] = invitation.get(keyLineFieldName)?.map(parseKeyChange) ?? []
  return key && changes && typeof line !== 'string' ? { key, changes, line } : undefined
}

/**
 * Parses an invitation, or returns an error message. Also accepts the whole `starling up --join` line, and ignores line
 * breaks added by email.
 */
export function parseInvitation(schema: SettingsSchema, input: string): RawSettingValues | string {
  const text = unquote(input).replace(/\s/g, '')
  const refuse = (fault: string, fix = 'copy it whole from starling up on a host of the cluster') =>
    `${fault}: ${fix}`
  if (text.startsWith('starling-token:'))
    return refuse(
      'this is a join token of signed admission, not an invitation',
      'write --join INVITATION --join-token TOKEN',
    )
  const [, payload, line] = text.split(invitationPrefix)
  if (payload === undefined) return refuse(`an invitation starts with "${invitationPrefix}"`)
  const body = payload.slice(0, -8)
  const isLineDamaged = line !== undefined && typeof parseKeyChange(line) === 'string'
  if (payload.slice(-8) !== checksumOf(body) || isLineDamaged)
    return refuse('the invitation is damaged or cut off')
  const json = parseJson(Buffer.from(body, 'base64url').toString())
  const data = 'value' in json && json.value
  if (!hasOnlySharedSettings(data, clusterWideSettingKeys(schema)))
    return refuse(
      'the invitation has settings that this version does not share',
      'upgrade starling on this host',
    )
  return new Map(Object.entries({ ...data, ...(line && { [keyLineFieldName]: [line] }) }))
}

const hasOnlySharedSettings = (
  data: unknown,
  keys: readonly string[],
): data is Record<string, string[]> =>
  data?.constructor === Object &&
  Object.entries(data).every(
    ([key, values]) =>
      (key === 'seed' || key === keyChangesFieldName || keys.includes(key)) &&
      Array.isArray(values) &&
      values.every((value) => typeof value === 'string'),
  )

const checksumOf = (text: string): string => crc32(text).toString(16).padStart(8, '0')
