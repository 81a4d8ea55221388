/** Remembers in the kernel, and so until the next boot, what starling has done to the host's forwarding. */

import { readFileSync, writeFileSync } from 'node:fs'
import type { Family } from '../../../core/ip/address.ts'

const marks = [
  /** Forwarding is off, or another program has switched it on. */
  'none',
  /** starling has switched forwarding on, and has not detected Docker since. */
  'switched-on',
  /** starling has also set the policy of FORWARD to DROP. */
  'limited',
  /** starling has detected Docker, and found that the policy is not for starling to set. */
  'left-alone',
] as const

export type Mark = (typeof marks)[number]

/** The kernel keeps a number here for any use, and never reads it. Ours is 83 and one digit for each family. */
const tag = '/proc/sys/net/ipv4/conf/lo/tag'

export function markOf(family: Family): Mark {
  const digits = /^83(\d)(\d)$/.exec(readSetting(tag))
  return marks[Number(digits?.[family === 4 ? 1 : 2])] ?? 'none'
}

/** Synchronous, because both families share the number. */
export function setMark(family: Family, mark: Mark): void {
  const digitOf = (each: Family) => marks.indexOf(each === family ? mark : markOf(each))
  const digits = `${digitOf(4)}${digitOf(6)}`
  try {
    writeFileSync(tag, digits === '00' ? '0' : `83${digits}`)
  } catch {
    // /proc/sys is read-only in a container, so the agent cannot switch forwarding on there either.
  }
}

const forwardingPaths = {
  4: '/proc/sys/net/ipv4/ip_forward',
  6: '/proc/sys/net/ipv6/conf/all/forwarding',
} as const

export const isForwardingOff = (family: Family): boolean =>
  readSetting(forwardingPaths[family]) === '0'

export const switchForwardingOff = (family: Family): void =>
  writeFileSync(forwardingPaths[family], '0')

/** Every version of the agent sets this value before it switches IPv6 forwarding on. */
export const hasAgentSwitchedIpv6On = (): boolean =>
  readSetting('/proc/sys/net/ipv6/conf/all/accept_ra') === '2'

/** Empty if the file is missing or unreadable. */
export function readSetting(path: string): string {
  try {
    return readFileSync(path, 'utf8').trim()
  } catch {
    return ''
  }
}
