/** Probes, and the messages by which two agents test a path together. */

import type { Address, Family } from '../ip/address.ts'
import type { NodeId } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'

/** UDP datagrams from this node's own port number. `sizes` count whole IP packets. */
export interface Probes {
  readonly test: number
  readonly node: NodeId
  readonly from: Address
  readonly to: Address
  readonly port: number
  readonly sizes: readonly number[]
}

export interface ProbeEcho {
  readonly test: number
  readonly size: number
  readonly rttMs: Millis
}

/** `unready`: the route or the guard is missing. `unable`: this host cannot test, which proves nothing about the path. */
export type Readiness = 'ready' | 'unready' | 'unable'

/** `unrouted`: the other host has no route back. `unreached`: its agent's port does not answer either. */
export type Silence = 'dropped' | 'unrouted' | 'unreached'

/** docs/internals/protocol.md explains each step. */
export const pathSteps = [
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

export interface PathMessage {
  readonly type: 'path'
  readonly step: (typeof pathSteps)[number]
  readonly family: Family
  readonly candidate: string
  readonly test: number
  /** The sender's MTU for the path. */
  readonly mtu: number
  /** The address at which the sender is connected to the receiver. */
  readonly seenAt?: Address | undefined
  /** The sender's probes use the trial addresses, because both hosts have one of the gateways. */
  readonly sharesGateway?: boolean
  /** The two hidden hosts, if a relay passes the message on. */
  readonly relayed?: { readonly from: NodeId; readonly to: NodeId }
}
