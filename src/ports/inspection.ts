/** Finds out how this host would treat a packet. Changes nothing, and does not block the agent. */

import type { Address, Family } from '../core/ip/address.ts'
import type { OwnTables } from '../core/kernel/tables/tables.ts'
import type {
  FirewallVerdict,
  Neighbour,
  Packet,
  RouteLookup,
} from '../core/paths/explain/lookup.ts'
import type { Step } from '../core/paths/explain/step.ts'
import type { AgentView } from '../core/view.ts'

/** Never rejects. Whatever cannot be determined is unknown. */
export interface Inspection {
  lookUp(to: Address): Promise<RouteLookup>
  /**
   * Returns the kernel's error for a packet that arrives on this link, or an empty text. Undefined if the kernel does
   * not report it.
   */
  comeIn(packet: { from: Address; to: Address; ifindex: number }): Promise<string | undefined>
  /** May ask the neighbour on the link, which takes up to 3 s. */
  neighbour(address: Address, ifindex: number): Promise<Neighbour>
  /** True if `to` accepts or refuses a connection from this address of the host. Takes up to 1 s. */
  answers(ends: { from: Address; to: Address }): Promise<boolean>
  forwarding(family: Family, link: string): Promise<'on' | 'off' | 'unknown'>
  firewall(packet: Packet): Promise<FirewallVerdict>
  /** Absent where only the kernel is inspected. */
  tables?(): OwnTables
  readonly judges?: readonly FlowJudge[]
}

/** Returns a feature's steps before and after the host's own. */
export type FlowJudge = (
  flow: Flow,
  view: AgentView,
) => Partial<Record<'leaving' | 'arriving', Step | undefined>>

export const protocols = ['tcp', 'udp', 'sctp'] as const

export interface Flow {
  readonly from: Address
  readonly to: Address
  /** Absent to ask whether anything passes. */
  readonly port?: { readonly protocol: (typeof protocols)[number]; readonly number: number }
}
