/** Decides which subnets container addresses are allocated from, and runs the components that manage address leases. */

import type { DuplicateIdentityGuard } from '../gossip/duplicate-identity-guard.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import { recordUnlessTombstone, type SubnetClaim } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { FormerSubnetTracker, type FormerSubnetTrackerDeps } from './former-subnet-tracker.ts'
import { Ipam } from './ipam.ts'
import type { StoredLeases } from './lease.ts'
import { LeaseLeakDetector } from './lease-leak-detector.ts'
import { UnleasedAddressScanner } from './unleased-address-scanner.ts'

interface ContainerAddressesDeps extends Omit<FormerSubnetTrackerDeps, 'ipam'> {
  readonly identity: DuplicateIdentityGuard
  readonly store: OwnStateStore
}

export class IpamSubsystem {
  readonly ipam: Ipam
  readonly leaks: LeaseLeakDetector
  readonly unleased: UnleasedAddressScanner
  readonly keptAddresses: FormerSubnetTracker
  readonly #context: AgentContext
  readonly #deps: ContainerAddressesDeps

  constructor(context: AgentContext, deps: ContainerAddressesDeps, stored: StoredLeases | string) {
    const ipam = new Ipam(context, stored)
    this.#context = context
    this.#deps = deps
    this.ipam = ipam
    this.leaks = new LeaseLeakDetector(context, ipam)
    this.unleased = new UnleasedAddressScanner(context, ipam)
    this.keptAddresses = new FormerSubnetTracker(
      context,
      { ...deps, ipam },
      recordUnlessTombstone(deps.store.stored.entry),
    )
  }

  /**
   * Passes the subnets that definitely belong to this node to the kernel and the allocator. Only these subnets get a
   * gateway address on the host's bridge and are used for allocation.
   */
  updateServedSubnets(): void {
    const claimed = this.#deps.identity.isYielding ? [] : this.#deps.claimant.confirmedClaims
    const subnets = claimed
      .map(({ prefix }) => prefix)
      .filter((prefix) => this.#mayAllocateFrom(prefix))
    const searched = this.#context.phase === 'left' ? [] : this.unleased.subnetsBeingSearched
    this.#deps.dataplane.resources.setActiveSubnets({ subnets, searched })
    this.ipam.allocator.setActiveSubnets(
      this.#deps.dataplane.resources.withholdsAddresses ? [] : subnets,
    )
    this.#context.wake('leases')
  }

  flush(): void {
    for (const prefix of this.ipam.subnetsInUse) this.#deps.claimant.markUsed(prefix)
    this.unleased.flush()
    this.leaks.flush()
    this.ipam.flush()
    this.keptAddresses.flush()
  }

  /**
   * True if this node may allocate addresses from the prefix. Our claim must be confirmed in both our published record
   * and our saved record, and no other node may hold the prefix. A mistaken eviction of this node does not stop
   * allocation.
   */
  #mayAllocateFrom(prefix: Prefix): boolean {
    const { self } = this.#context.config
    const records = [
      this.#deps.cluster.records.record(self),
      recordUnlessTombstone(this.#deps.store.stored.entry),
    ]
    const isThis = (claim: SubnetClaim) => claim.prefix.text === prefix.text
    const isConfirmed = records.every((record) =>
      record?.claims.some((claim) => isThis(claim) && claim.state === 'confirmed'),
    )
    const holder = this.#deps.cluster.holder(prefix)
    return isConfirmed && (holder === undefined || holder.origin === self)
  }
}
