/** Types for UDP path probes, and for the messages by which two agents test a path together. */

import type { Address, Family } from '../ip/address.ts'
import type { NodeId } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'

/**
 * A batch of UDP probes that test the path to `node`. `port` is the destination port; the source port is always this
 * node's own. `sizes` holds each probe's length, including its IP and UDP headers.
 */
export interface ProbeBatch {
  readonly test: number
  readonly node: NodeId
  readonly from: Address
  readonly to: Address
  readonly port: number
  readonly sizes: readonly number[]
}

export interface ProbeReply {
  readonly test: number
  readonly size: number
  readonly rttMs: Millis
}

/**
 * Whether a host can probe a path. `unready`: a route or firewall rule is still missing. `unable`: the host cannot
 * test, which proves nothing about the path.
 */
export type ProbeReadiness = 'ready' | 'unready' | 'unable'

/**
 * Why probes get no answer:
 * - `dropped`: something on the path drops them.
 * - `unrouted`: the other host has no route back.
 * - `unreached`: even a TCP connection to the other agent fails.
 */
export type ProbeFailureReason = 'dropped' | 'unrouted' | 'unreached'

/** The kinds of message that two agents exchange during a path test. docs/internals/protocol.md explains each. */
export const pathTestMessageKinds = [
  'check',
  'try',
  'ready',
  'unready',
  'unable',
  'differs',
  'works',
  'dropped',
  'use',
  'discard',
] as const

export interface PathTestMessage {
  readonly type: 'path'
  readonly step: (typeof pathTestMessageKinds)[number]
  readonly family: Family
  readonly candidate: string
  readonly test: number
  /** The sender's MTU for the path. */
  readonly mtu: number
  /**
   * The IP address at which the sender of this message sees the receiver. The receiver compares it with its own
   * addresses to detect NAT.
   */
  readonly seenAt?: Address | undefined
  /**
   * True if both hosts' bridges have the same IP address, as can happen during a subnet conflict. Probes then use each
   * subnet's network address instead.
   */
  readonly sharesGateway?: boolean
  /** The original sender and the final receiver, if a relay forwards the message. */
  readonly relayed?: { readonly from: NodeId; readonly to: NodeId }
}
