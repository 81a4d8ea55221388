/**
 * Temporarily blocks a container whose address was recently used by another container. Until other hosts learn of the
 * change, they would give it the previous container's permissions. There is no wait if policy treats both containers
 * alike.
 */

import type {
  ContainerLeases,
  Lease,
  PreviousHolderOfAddress,
  ReleasedAddress,
} from '../../../../core/addresses/lease.ts'
import type { Base } from '../../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../../core/ip/address.ts'
import { fullMeshNodeLimit } from '../../../../core/records/connected-peers.ts'
import type { AgentContext } from '../../../../core/step/agent-context.ts'
import type { AddedAndRemovedItems } from '../../../../core/step/diff-by-identity.ts'
import type { Millis } from '../../../../core/step/rng.ts'
import type { ContainerNetworkPolicy } from '../allowed/network-policy.ts'
import type { LocalContainer } from '../rules/rule-inputs.ts'

interface Holder {
  readonly lease: Lease
  readonly identity: ContainerNetworkPolicy['identity']
}

/** How long other hosts may need to learn that an address was released. */
const propagationMs = { fullMesh: 2_000, large: 10_000 }
const recheckMs = 250
/** A sentinel for a container whose labels are unknown. It differs from every real policy identity. */
export const unknownContainerIdentity = '?'

export class AddressReuseGuard {
  readonly #context: AgentContext
  readonly #base: Base
  readonly #identityOf: (lease: Lease) => ContainerNetworkPolicy['identity']
  /** The container that currently has each address. After a restart this is rebuilt from the stored leases. */
  readonly #holders: Map<string, Holder>
  /**
   * The addresses that were leased when the agent started. The first call to `update` checks which of them have been
   * released since, and empties this list.
   */
  readonly #leasedAtStartup: string[]
  readonly #released = new Map<string, Holder & { readonly releasedAtMs: number }>()
  #inSyncAt: Millis | undefined
  /** The last wall-clock time at which the agent is known to have been running before its restart. */
  #previousRunActiveAtMs: number | undefined

  /** `identityOf` returns a key that is equal for two containers if all policies give them the same access. While
   * the host `isIdle`, no other host admits any of its addresses. */
  constructor(
    context: AgentContext,
    base: Base,
    {
      identityOf,
      isIdle,
    }: { identityOf(lease: Lease): ContainerNetworkPolicy['identity']; isIdle(): boolean },
  ) {
    this.#context = context
    this.#base = base
    this.#identityOf = identityOf
    const leases = base.ipam.view().leases()
    this.#holders = new Map(
      leases.map((lease) => [lease.address.text, { lease, identity: identityOf(lease) }]),
    )
    this.#leasedAtStartup = [...this.#holders.keys()]
    base.ipam.setPreviousHolderLookup((address, released) =>
      isIdle() ? undefined : this.#previousHolderOf(address, released),
    )
  }

  /**
   * Records the time at which the agent first got in sync with the cluster. Safe to call repeatedly, and before the
   * agent is in sync.
   */
  recordFirstSync(): void {
    if (this.#context.isInSync) this.#inSyncAt ??= this.#context.now
  }

  /**
   * Records which containers have taken or released addresses. A changed container appears in both `removed` and
   * `added`.
   */
  update({ added, removed }: AddedAndRemovedItems<LocalContainer>): void {
    const { wallMs } = this.#context
    const ended = new Set([
      ...this.#leasedAtStartup.splice(0),
      ...removed.flatMap(({ addresses }) => addresses.map(({ text }) => text)),
    ])
    for (const { leases, identity } of added) {
      for (const lease of leases) {
        const { text } = lease.address
        const holder = this.#holders.get(text)
        const isSame = holder?.lease.sinceMs === lease.sinceMs
        if (holder && !isSame) this.#released.set(text, { ...holder, releasedAtMs: wallMs })
        // Keep the last known identity, because a Pod may vanish from the API server before its address is released.
        this.#holders.set(text, {
          lease,
          identity: isSame ? (identity ?? holder.identity) : identity,
        })
        ended.delete(text)
      }
    }
    for (const address of ended) {
      const holder = this.#holders.get(address)
      this.#holders.delete(address)
      if (holder) this.#released.set(address, { ...holder, releasedAtMs: wallMs })
    }
    for (const [address, { releasedAtMs }] of this.#released)
      if (this.#hasPropagated(releasedAtMs)) this.#released.delete(address)
  }

  /**
   * Returns when to recheck a blocked container, or undefined if it is not blocked.
   *
   * A container is blocked while other hosts might mistake it for the previous holder of its address (`former`). Once
   * the block is over, this method clears `former` from the lease.
   */
  blockedUntil(leases: ContainerLeases, { identity }: ContainerNetworkPolicy): Millis | undefined {
    if (leases.every(({ former }) => !former)) return undefined
    const deadlines = leases.flatMap(({ attachment, address, former }) => {
      if (!former) return []
      if (former.identity !== identity && !this.#hasPropagated(former.releasedAtMs))
        return this.#propagatedAt(former.releasedAtMs)
      this.#base.ipam.addLeaseDetails(attachment, address, { former: undefined })
      return []
    })
    return deadlines.length > 0 ? Math.max(...deadlines) : undefined
  }

  #previousHolderOf(
    address: Address,
    releasedAddress: ReleasedAddress | undefined,
  ): PreviousHolderOfAddress | undefined {
    const { wallMs } = this.#context
    const last = this.#holders.get(address.text)
    const known = last ? { ...last, releasedAtMs: wallMs } : this.#released.get(address.text)
    const { lease, releasedAtMs = 0 } = known ?? releasedAddress ?? {}
    if (this.#hasPropagated(releasedAtMs)) return undefined
    if (!lease) {
      const isReserved = this.#base.ipam.isReserved(address)
      return isReserved ? { identity: unknownContainerIdentity, releasedAtMs } : undefined
    }
    if (!known && releasedAtMs + this.#propagationMs < this.#lastActivityBeforeRestart())
      return undefined
    // Also consider the container that had the address before this lease (`lease.former`), if other hosts may not have
    // heard yet that it released the address.
    const earlier =
      lease.former && !this.#hasPropagated(lease.former.releasedAtMs) && lease.former.identity
    const identities = new Set([known ? known.identity : this.#identityOf(lease), earlier])
    const [identity, another] = [...identities].flatMap((each) => each || [])
    return identity
      ? { identity: another ? unknownContainerIdentity : identity, releasedAtMs }
      : undefined
  }

  #hasPropagated(releasedAtMs: number): boolean {
    return this.#propagatedAt(releasedAtMs) <= this.#context.now
  }

  /**
   * Returns the time by which other hosts will know that an address was released: `#propagationMs` after the release.
   * If the release came before this agent's first sync with the cluster, the delay counts from the sync, because the
   * release may have been unpublished until the sync.
   */
  #propagatedAt(releasedAtMs: number): Millis {
    const { now, wallMs } = this.#context
    this.recordFirstSync()
    if (this.#inSyncAt === undefined) return now + recheckMs
    // Convert the wall-clock release time to the monotonic clock. Ignore a time in the future (beyond 1 ms of
    // rounding), which means that the wall clock was set back.
    const releasedAt = releasedAtMs > wallMs + 1 ? 0 : Math.floor(now - (wallMs - releasedAtMs))
    return Math.max(releasedAt, this.#inSyncAt) + this.#propagationMs
  }

  #lastActivityBeforeRestart(): number {
    const { now, wallMs, startedAt } = this.#context
    const ipam = this.#base.ipam.view()
    this.#previousRunActiveAtMs ??= [
      ...ipam.leases().map(({ sinceMs }) => sinceMs),
      ...ipam.resting().map(({ releasedAtMs }) => releasedAtMs),
    ]
      .filter((ms) => ms < wallMs - (now - startedAt))
      .reduce((latest, ms) => Math.max(latest, ms), 0)
    return this.#previousRunActiveAtMs
  }

  get #propagationMs(): Millis {
    const { cluster, lists } = this.#base
    if (cluster.records.size <= fullMeshNodeLimit) return propagationMs.fullMesh
    return Math.max(propagationMs.large, lists.stopAnnouncementDelayMsMax + propagationMs.fullMesh)
  }
}
