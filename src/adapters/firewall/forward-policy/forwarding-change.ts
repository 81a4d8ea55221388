/** Records until the next boot whether starling has enabled IP forwarding, and changed the policy of FORWARD. */

import { writeFileSync } from 'node:fs'
import type { Family } from '../../../core/ip/address.ts'
import type { DesiredForwardRules } from '../../../core/kernel/resources.ts'
import { families } from '../../../core/kernel/tables/table.ts'
import { hostPath } from '../../../ports/host-path.ts'
import { readFileOrEmpty } from '../config-files.ts'
import { isConfiguredAsRouter } from './host-settings.ts'

const forwardingChanges = [
  /** starling has made no change: IP forwarding is either off, or was switched on by another program. */
  'none',
  /** starling has switched forwarding on, and must set the DROP policy if Docker starts later. */
  'switched-on',
  /** starling has switched forwarding on, and has set the FORWARD policy to DROP. */
  'limited',
  /** starling has detected Docker, and has decided not to change the FORWARD policy. */
  'left-alone',
] as const

export type ForwardingChangeByAgent = (typeof forwardingChanges)[number]

/**
 * A sysctl that the kernel does not use. starling stores a marker in it, to remember how it has changed IP forwarding.
 *
 * The marker has the form `83XY`. X (for IPv4) and Y (for IPv6) are indexes into `forwardingChanges`. It begins with 84
 * once a program with guests is known to have started before Docker. native/forwarding-hold.c writes it too.
 */
const markerSysctlPath = hostPath('/proc/sys/net/ipv4/conf/lo/tag')

export function readSavedForwardingChange(family: Family): ForwardingChangeByAgent {
  const digits = /^8[34](\d)(\d)$/.exec(readFileOrEmpty(markerSysctlPath))
  return forwardingChanges[Number(digits?.[family === 4 ? 1 : 2])] ?? 'none'
}

/** Synchronous, because both families share one sysctl, and an update could otherwise be lost. */
export function recordForwardingChange(family: Family, change: ForwardingChangeByAgent): void {
  const digitOf = (each: Family) =>
    forwardingChanges.indexOf(each === family ? change : readSavedForwardingChange(each))
  const digits = `${digitOf(4)}${digitOf(6)}`
  writeMarker(digits === '00' ? '0' : `${didGuestsComeFirst() ? 84 : 83}${digits}`)
}

export const didGuestsComeFirst = (): boolean => /^84\d\d$/.test(readFileOrEmpty(markerSysctlPath))

export const recordThatGuestsCameFirst = (): void =>
  writeMarker(readFileOrEmpty(markerSysctlPath).replace(/^83/, '84'))

function writeMarker(marker: string): void {
  try {
    writeFileSync(markerSysctlPath, marker)
  } catch {
    // Ignore the error. In some containers, /proc/sys is read-only, so the agent cannot have enabled forwarding and
    // has no change to record.
  }
}

const forwardingPaths = {
  4: hostPath('/proc/sys/net/ipv4/ip_forward'),
  6: hostPath('/proc/sys/net/ipv6/conf/all/forwarding'),
} as const

export const isForwardingOff = (family: Family): boolean =>
  readFileOrEmpty(forwardingPaths[family]) === '0'

const redirectsPath = hostPath('/proc/sys/net/ipv4/conf/all/accept_redirects')

export function switchForwardingOff(family: Family): void {
  // With IPv4 forwarding off, the kernel sets this to 1, even if the operator had set it to 0.
  const acceptsRedirects = readFileOrEmpty(redirectsPath)
  writeFileSync(forwardingPaths[family], '0')
  if (family === 4) writeFileSync(redirectsPath, acceptsRedirects)
}

/** Returns the families without a marker in which starling has switched forwarding on, or is about to. */
export const findUnrecordedChanges = ({ pools, policy }: DesiredForwardRules): Family[] =>
  families.filter(
    (family) =>
      readSavedForwardingChange(family) === 'none' &&
      ((policy?.switchedOn.includes(family) && !isForwardingOff(family)) ||
        (policy?.hasTraffic &&
          isForwardingOff(family) &&
          pools.some(({ prefix }) => prefix.family === family))),
  )

/** Returns the address families for which forwarding is enabled only because of starling. */
export const familiesWhereAgentEnabledForwarding = (): Family[] =>
  families.filter(
    (v) =>
      readSavedForwardingChange(v) !== 'none' && !isForwardingOff(v) && !isConfiguredAsRouter(v),
  )
