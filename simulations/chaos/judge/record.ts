/** Records a chaos run as lines of JSON with a common clock, so that it can be judged again later. */

import type { Millis } from '../../../src/core/step/rng.ts'
import type { Schedule } from '../plan/schedule.ts'

/** Used instead of a host's number for an unclaimed subnet. The echo program supports 64 peers. */
export const nobody = 63

/** The visible effect of a fault. `count` is above 0 if there was one. */
export interface Witness {
  readonly what: string
  readonly count: number
}

export type LossKind = 'silence' | 'unreachable' | 'wrong-responder' | 'source-changed' | 'late'

export type StreamTrouble = 'stalled' | 'broken' | 'disordered'

/** Times are in ms of CLOCK_MONOTONIC. Hosts are identified by number. */
export type Line =
  | { readonly type: 'run'; readonly schedule: Schedule }
  | { readonly type: 'round'; readonly number: number; readonly atMs: Millis }
  /** `atMs`: the first attempt. `bittenAtMs`: the first effect. */
  | {
      readonly type: 'begun'
      readonly fault: number
      readonly atMs: Millis
      readonly bittenAtMs: Millis
    }
  | { readonly type: 'skipped'; readonly fault: number; readonly why: string }
  /** `sinceMs`: when mending started. */
  | {
      readonly type: 'mended'
      readonly fault: number
      readonly sinceMs: Millis
      readonly atMs: Millis
      readonly witness: Witness
    }
  /** All faults of the round are mended. `wrong`: what was still wrong at the time limit. */
  | {
      readonly type: 'settled'
      readonly round: number
      readonly mendedAtMs: Millis
      readonly rightAtMs: Millis | undefined
      readonly wrong: readonly string[]
    }
  /** The number of route changes in a quiet period. */
  | { readonly type: 'quiet'; readonly round: number; readonly changes: number }
  /** Consecutive echoes between two containers with the same result. */
  | {
      readonly type: 'lost'
      readonly from: number
      readonly to: number
      readonly kind: LossKind
      readonly isFull: boolean
      /** The sender expected errors, so silence is wrong. */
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
  /** The state of all hosts at one moment: kernels with all routes, different digests, and used CPU time in ms. */
  | {
      readonly type: 'sample'
      readonly atMs: Millis
      readonly complete: number
      readonly digests: number
      readonly agentsCpuMs: Millis
      readonly runnerCpuMs: Millis
      /** Packets to the pool that have reached the gateway so far. */
      readonly leaked: number
      /** Packets between agents so far. */
      readonly reported: number
      /** Packets from or to the pool that the switch has seen so far, once for each such end. */
      readonly plaintext: number
    }
  /** An agent's state and process id, if they have changed. */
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
  /** A route was added or removed, owned by the agent or made by another program. */
  | {
      readonly type: 'route'
      readonly host: number
      readonly atMs: Millis
      readonly change: 'added' | 'removed'
      readonly destination: string
      readonly isOwned: boolean
    }
  /** An unclaimed prefix, of which one address is probed. */
  | { readonly type: 'free'; readonly prefix: string }
  /** A lease that differs from the agent's answer. */
  | {
      readonly type: 'lease'
      readonly host: number
      readonly atMs: Millis
      readonly what: string
    }
  /** A stalled TCP connection. The time starts with the oldest unanswered message. */
  | {
      readonly type: 'stream'
      readonly from: number
      readonly to: number
      readonly kind: StreamTrouble
      readonly fromMs: Millis
      readonly toMs: Millis
      readonly why: string
    }
  /** Messages that returned by such a connection. */
  | { readonly type: 'moved'; readonly from: number; readonly to: number; readonly count: number }
  /** Answers that a container was too slow for, which is not the cluster's fault. */
  | { readonly type: 'dropped'; readonly host: number; readonly count: number }
  | {
      readonly type: 'event'
      readonly host: number
      readonly atMs: Millis
      readonly code: string
      readonly level: string
      readonly text: string
    }

export const printed = (line: Line): string => `${JSON.stringify(line)}\n`

/** Never throws. A file that is not a run lacks the first line. */
export function parsed(text: string): Line[] {
  return text
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as Line)
}
