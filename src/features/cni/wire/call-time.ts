/** Compares the times of CNI calls and leases, so that a delayed call cannot release a newer lease. */

import type { Lease, NamespaceIdentity } from '../../../core/addresses/lease.ts'

/** When the plugin made a call, on the host's uptime clock, which never jumps. */
export interface UptimeTimestamp {
  readonly bootId: string
  readonly uptimeMs: number
}

/** The current uptime and wall-clock time. */
export interface UptimeAndWallTime extends UptimeTimestamp {
  /** The wall-clock time. Leases are timestamped with this clock. */
  readonly wallMs: number
}

/**
 * True if the lease is newer than the CNI call, so the call cannot refer to it. Always true for a call made before the
 * last reboot. The comparison allows for 20 ms of clock granularity.
 */
export function isLeaseNewerThanCniCall(
  lease: Lease,
  call: UptimeTimestamp,
  now: UptimeAndWallTime,
): boolean {
  if (call.bootId !== now.bootId) return true
  const calledAtMs = now.wallMs - (now.uptimeMs - call.uptimeMs)
  return lease.sinceMs > calledAtMs + clockGranularityMs
}

const clockGranularityMs = 20

/**
 * True if `a` and `b` are known to be different network namespaces. Compares their inodes and boot ids, not their
 * paths.
 */
export const areDifferentNamespaces = (a: NamespaceIdentity, b: NamespaceIdentity): boolean =>
  a.inode !== '' && b.inode !== '' && (a.inode !== b.inode || a.bootId !== b.bootId)
