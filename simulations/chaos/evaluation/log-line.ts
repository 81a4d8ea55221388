/** The log format of a chaos run: lines of JSON with a common clock, so that the run can be evaluated again later. */

import type { Millis } from '../../../src/core/step/rng.ts'
import type { ChaosSchedule } from '../plan/schedule.ts'

/**
 * The host number under which the log records probes to an unused subnet. It is the highest number that the traffic
 * generator supports.
 */
export const nonexistentHostNumber = 63

/** Evidence that a fault had an effect. `count` is 0 if it had none. */
export interface EvidenceThatFaultTookEffect {
  readonly what: string
  readonly count: number
}

export type PacketLossKind =
  | 'silence'
  | 'unreachable'
  | 'wrong-responder'
  | 'source-changed'
  | 'late'

export type TcpStreamFailure = 'stalled' | 'broken' | 'disordered'

/** One line of a chaos run's log. Times are in ms of CLOCK_MONOTONIC, and hosts are identified by number. */
export type ChaosLogLine =
  | { readonly type: 'run'; readonly schedule: ChaosSchedule }
  | { readonly type: 'round'; readonly number: number; readonly atMs: Millis }
  /** A fault was injected. `atMs` is when injection started, and `bittenAtMs` when it took effect. */
  | {
      readonly type: 'begun'
      readonly fault: number
      readonly atMs: Millis
      readonly bittenAtMs: Millis
    }
  | { readonly type: 'skipped'; readonly fault: number; readonly why: string }
  /** A fault was repaired. `sinceMs` is when the repair started. */
  | {
      readonly type: 'mended'
      readonly fault: number
      readonly sinceMs: Millis
      readonly atMs: Millis
      readonly witness: EvidenceThatFaultTookEffect
    }
  /**
   * The outcome of a round, after all its faults were repaired. `wrong` lists the checks that still failed at the time
   * limit.
   */
  | {
      readonly type: 'settled'
      readonly round: number
      readonly mendedAtMs: Millis
      readonly rightAtMs: Millis | undefined
      readonly wrong: readonly string[]
    }
  /** The number of route changes seen after the cluster had recovered from a round of faults. It should be 0. */
  | { readonly type: 'quiet'; readonly round: number; readonly changes: number }
  /** Consecutive echo requests from one container to another, all of which failed in the same way. */
  | {
      readonly type: 'lost'
      readonly from: number
      readonly to: number
      readonly kind: PacketLossKind
      readonly isFull: boolean
      /**
       * True for probes, which test that an unreachable address returns an ICMP error. A probe counts as lost only if
       * nothing at all comes back.
       */
      readonly isProbe: boolean
      readonly firstMs: Millis
      readonly lastMs: Millis
      readonly count: number
      readonly detail: string
    }
  | {
      readonly type: 'echoes'
      readonly from: number
      readonly to: number
      readonly isProbe: boolean
      readonly sent: number
      readonly good: number
      readonly worstMs: Millis
    }
  /**
   * A periodic sample of the cluster. `complete` counts the kernels that have all routes, and `digests` counts the
   * agents' distinct state digests. CPU times are in ms.
   */
  | {
      readonly type: 'sample'
      readonly atMs: Millis
      readonly complete: number
      readonly digests: number
      readonly agentsCpuMs: Millis
      readonly runnerCpuMs: Millis
      /** The number of packets for pool addresses that have leaked to the LAN's default gateway so far. */
      readonly leaked: number
      /** The total number of packets that the agents have exchanged. */
      readonly reported: number
      /**
       * The number of unencrypted packets from or to a pool address that the switch has seen so far. A packet counts
       * twice if both its addresses are in the pool.
       */
      readonly plaintext: number
    }
  /** An agent's state and process id, logged whenever they change. */
  | {
      readonly type: 'node'
      readonly host: number
      readonly atMs: Millis
      readonly sinceMs: Millis
      readonly node: string
      readonly incarnation: number
      readonly claims: readonly string[]
      readonly pid: number
      readonly residentMb: number
      /** The number of open files and sockets. */
      readonly descriptors: number
    }
  /** A route was added or removed. `isOwned` is true for the agent's routes, and false for another program's. */
  | {
      readonly type: 'route'
      readonly host: number
      readonly atMs: Millis
      readonly change: 'added' | 'removed'
      readonly destination: string
      readonly isOwned: boolean
    }
  /**
   * A prefix that no host has claimed. The run sends packets to it, to test what happens to traffic for unused
   * addresses.
   */
  | { readonly type: 'free'; readonly prefix: string }
  /** An agent's list of address leases contradicts what it granted or released earlier. */
  | {
      readonly type: 'lease'
      readonly host: number
      readonly atMs: Millis
      readonly what: string
    }
  /**
   * A TCP connection stalled, broke or delivered out of order. `fromMs` is when the oldest unanswered message was sent.
   */
  | {
      readonly type: 'stream'
      readonly from: number
      readonly to: number
      readonly kind: TcpStreamFailure
      readonly fromMs: Millis
      readonly toMs: Millis
      readonly why: string
    }
  /** The number of messages echoed over a TCP connection. */
  | { readonly type: 'moved'; readonly from: number; readonly to: number; readonly count: number }
  /**
   * The number of echo replies that a test container dropped because it could not keep up. These losses do not count
   * against the cluster.
   */
  | { readonly type: 'dropped'; readonly host: number; readonly count: number }
  | {
      readonly type: 'event'
      readonly host: number
      readonly atMs: Millis
      readonly code: string
      readonly level: string
      readonly text: string
    }

export const formatChaosLogLine = (line: ChaosLogLine): string => `${JSON.stringify(line)}\n`

/**
 * Parses a chaos log with one JSON object per line. Throws on invalid JSON, but does not validate the objects or their
 * order.
 */
export function parseChaosLog(text: string): ChaosLogLine[] {
  return text
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as ChaosLogLine)
}
