/** Network policy, as runtimes, the API and metrics use it. */

import type { Lease } from '../core/addresses/lease.ts'
import type { Address } from '../core/ip/address.ts'
import type { Step } from '../core/paths/explain/step.ts'

export interface NetworkPolicy {
  /** Waits for the rules of the container with these new leases. Returns why it must not start, or an empty text. */
  refusal(leases: readonly Lease[]): Promise<string>
  /** This host's containers. Never rejects. */
  containers(): Promise<readonly ContainerPolicy[]>
  /** Returns the containers of the cluster that a person may mean by the name. */
  find(name: string): readonly { readonly name: string; readonly addresses: readonly string[] }[]
  /** Returns a step for each end that is one of this host's containers. */
  judge(flow: Flow): { readonly leaving?: Step; readonly arriving?: Step }
}

export const protocols = ['tcp', 'udp', 'sctp'] as const

export interface Flow {
  readonly from: Address
  readonly to: Address
  /** Absent to ask whether anything passes. */
  readonly port?: { readonly protocol: (typeof protocols)[number]; readonly number: number }
}

export interface ContainerPolicy {
  readonly name: string
  readonly addresses: readonly string[]
  /** Empty while the container is cut off. */
  readonly port: string
  readonly ingress: DirectionPolicy
  readonly egress: DirectionPolicy
}

export interface DirectionPolicy {
  readonly isolated: boolean
  readonly reason: string
  readonly allowed: readonly Readonly<Record<'peers' | 'ports' | 'by', string>>[]
  readonly droppedPackets: number
}
