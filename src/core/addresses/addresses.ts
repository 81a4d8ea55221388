/** Decides from which subnets addresses are allocated, and runs the components that manage leases. */

import type { Identity } from '../gossip/identity.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { OwnStore } from '../records/own-state.ts'
import { type Claim, recordIn } from '../records/record.ts'
import type { Context } from '../step/context.ts'
import { Ipam } from './ipam.ts'
import { KeptAddresses, type KeptAddressesWorld } from './kept.ts'
import { Leaks } from './leaks.ts'
import type { StoredLeases } from './lease.ts'
import { Unleased } from './unleased.ts'

interface AddressWorld extends Omit<KeptAddressesWorld, 'ipam'> {
  readonly identity: Identity
  readonly store: OwnStore
}

export class Addresses {
  readonly ipam: Ipam
  readonly leaks: Leaks
  readonly unleased: Unleased
  readonly keeping: KeptAddresses
  readonly #context: Context
  readonly #world: AddressWorld

  constructor(context: Context, world: AddressWorld, stored: StoredLeases | string) {
    const ipam = new Ipam(context, stored)
    this.#context = context
    this.#world = world
    this.ipam = ipam
    this.leaks = new Leaks(context, ipam)
    this.unleased = new Unleased(context, ipam)
    this.keeping = new KeptAddresses(
      context,
      { ...world, ipam },
      recordIn(world.store.stored.entry),
    )
  }

  /**
   * Passes the subnets that definitely belong to this node to the kernel and the allocator. Only these subnets get a
   * gateway address and are used for allocation.
   */
  serve(): void {
    const claimed = this.#world.identity.isYielding ? [] : this.#world.claimant.confirmed
    const subnets = claimed.map(({ prefix }) => prefix).filter((prefix) => this.#mayServe(prefix))
    const searched = this.#context.phase === 'left' ? [] : this.unleased.subnets
    this.#world.kernel.resources.serve({ subnets, searched })
    this.ipam.allocator.serve(this.#world.kernel.resources.withholdsAddresses ? [] : subnets)
    this.#context.wake('leases')
  }

  flush(): void {
    for (const prefix of this.ipam.used) this.#world.claimant.use(prefix)
    this.unleased.flush()
    this.leaks.flush()
    this.ipam.flush()
    this.keeping.flush()
  }

  /**
   * True if the claim is both published and stored as confirmed, and no other node holds the prefix. This remains true
   * while this node refutes its own eviction.
   */
  #mayServe(prefix: Prefix): boolean {
    const { self } = this.#context.config
    const records = [
      this.#world.cluster.records.record(self),
      recordIn(this.#world.store.stored.entry),
    ]
    const isThis = (claim: Claim) => claim.prefix.text === prefix.text
    const isConfirmed = records.every((record) =>
      record?.claims.some((claim) => isThis(claim) && claim.state === 'confirmed'),
    )
    const holder = this.#world.cluster.holder(prefix)
    return isConfirmed && (holder === undefined || holder.origin === self)
  }
}
