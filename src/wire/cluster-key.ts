/**
 * Derives a cluster key's id, and the proof that a node knows the key. Also encodes the string that carries a new key
 * to the other hosts during a rotation.
 */

import { createHmac } from 'node:crypto'
import {
  type ClusterKey,
  type Keyring,
  keyedHashOfNodeId,
  nodeIdHashLength,
} from '../core/admission/keyring.ts'
import type { NodeId } from '../core/records/record.ts'
import { readLineage } from './key-lineage.ts'

/** A key rotation, as encoded in the argument of `starling key switch`. Keys are in lower-case hex. */
export interface ClusterKeyChange {
  readonly key: string
  readonly serial: number
  /** The ids of the keys that the new key replaces. */
  readonly replaces: readonly string[]
  /** The nodes that remain in the cluster. Each is a short tag derived from the new key and the node's id. */
  readonly roster: readonly string[]
  readonly lockedOut: readonly NodeId[]
  /** The serial of the key that the rotating host had. Absent if version 0.3.0 has printed the line. */
  readonly base?: number
}

/** A key change that this host has applied, together with the previous key. */
export interface AppliedKeyChange extends ClusterKeyChange {
  readonly former: string
}

export function clusterKeyFromHex(hex: string): ClusterKey {
  const secret = Buffer.from(hex, 'hex')
  const mac = (message: string): Buffer => createHmac('sha256', secret).update(message).digest()
  const id = mac('starling key id').toString('hex', 0, 8)
  return {
    id,
    ...readLineage({ hex, id }),
    proofFor: (node) => mac(`starling key of ${node}`).toString('base64url', 0, 18),
  }
}

export const createKeyring = (
  key: string,
  changes: readonly AppliedKeyChange[],
  additionalKeys: readonly string[] = [],
): Keyring => ({
  key: clusterKeyFromHex(key),
  additionalKeys: additionalKeys.map(clusterKeyFromHex),
  rotations: changes.map((change) => ({
    serial: change.serial,
    key: clusterKeyFromHex(change.key),
    previousKey: clusterKeyFromHex(change.former),
    roster: new Set(change.roster),
    lockedOut: change.lockedOut,
  })),
})

export function hashNodeIdsWithKey(key: string, nodes: readonly NodeId[]): string[] {
  const clusterKey = clusterKeyFromHex(key)
  return nodes.map((node) => keyedHashOfNodeId(clusterKey, node))
}

export const keyChangeTokenPrefix = 'starling-key:'

/** Encodes a key change as dot-separated fields, ending in a checksum. The result needs no shell quoting. */
export function encodeKeyChange({
  key,
  serial,
  replaces,
  roster,
  lockedOut,
  base,
}: ClusterKeyChange): string {
  const fields = [1, key, serial, replaces.join(), roster.join(''), lockedOut.join()]
  const body = [...fields, ...(base === undefined ? [] : [base])].join('.')
  return `${keyChangeTokenPrefix}${body}.${checksumOf(body)}`
}

/**
 * Parses a key change, or returns an error message. Also accepts the whole `starling key switch` line, and ignores line
 * breaks added by email.
 */
export function parseKeyChange(text: string): ClusterKeyChange | string {
  const [, encoded] = text.replace(/[\s'"]/g, '').split(keyChangeTokenPrefix)
  if (encoded === undefined) return `does not start with "${keyChangeTokenPrefix}"`
  const body = encoded.slice(0, -9)
  if (encoded.slice(-9) !== `.${checksumOf(body)}`) return 'is damaged or cut off'
  const [format, key = '', serial = '', replaces = '', roster = '', lockedOut = '', base] =
    body.split('.')
  if (format !== '1') return 'is from a later version of starling'
  if (!/^[0-9a-f]{64}$/.test(key) || !/^[1-9][0-9]{0,14}$/.test(serial)) return 'is malformed'
  if (base !== undefined && !/^[0-9]{1,15}$/.test(base)) return 'is malformed'
  return {
    key,
    serial: Number(serial),
    replaces: replaces.split(','),
    roster: roster.match(new RegExp(`.{${nodeIdHashLength}}`, 'g')) ?? [],
    lockedOut: lockedOut.split(',').filter((node) => node !== '') as NodeId[],
    ...(base !== undefined && { base: Number(base) }),
  }
}

const checksumOf = (body: string): string =>
  createHmac('sha256', '').update(body).digest('hex').slice(0, 8)
