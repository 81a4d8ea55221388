/** What the enforcer needs from the origin of its rules. */

import type { ContainerLeases, Lease } from '../../../core/addresses/lease.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import type { AddressGroups } from './allowed/address-groups.ts'
import type { ContainerNetworkPolicy } from './allowed/network-policy.ts'

/** Where the rules come from: projects and labels, or Kubernetes. */
export interface PolicySource {
  readonly mode: 'projects' | 'policies'
  /** The value of the setting `isolate`. */
  readonly setting: 'declared' | 'projects' | 'policies'
  readonly isolatesProjects?: boolean
  /** False if no container of this host is isolated, or admitted by one that is. Valid after `update`. */
  readonly needsRules: boolean
  /** True if `update` must be called again, even for the same containers. */
  readonly isOutdated?: boolean
  readonly groups: AddressGroups
  /**
   * True once enough policy data has loaded to generate firewall rules. Until then, the kernel keeps the rules from
   * the agent's previous run.
   */
  readonly isKnown: boolean
  /**
   * True while the data needed to compute policies is loading. Becomes false early if loading takes so long that the
   * delay is reported as a problem.
   */
  readonly isLoading?: boolean
  /** Handles an event. Returns true if `computePolicies` must be called again. */
  handle?(event: FeatureEvent): boolean
  handleRecordChange(change: RecordChange): void
  handleTopologyChange(): void
  /** Catches up with the local containers, at a cost that depends only on how many have changed. */
  update?(): void
  /** Takes the full list of local containers, and returns the network policy that applies to each. */
  computePolicies(containers: readonly ContainerLeases[]): ContainerNetworkPolicy[]
  /**
   * Returns a container's policy identity. Containers with the same identity are treated alike by all policies. The
   * result depends only on the lease, which may come from an earlier run of the agent.
   */
  identityOf(lease: Lease): ContainerNetworkPolicy['identity']
  /** Brings the addresses in `groups` up to date. */
  updateGroups(): void
  problems(): Problem[]
  find?(name: string): { readonly name: string; readonly addresses: readonly string[] }[]
  /**
   * Estimates when other hosts will accept traffic from the new container at `address`. If this is implemented, the
   * container's start is delayed until then.
   */
  admittedAt?(address: string): Millis
}
