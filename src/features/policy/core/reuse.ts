/** Keeps a container cut off while other hosts may still take its address for that of an earlier one. */

import type { Millis } from '../../../core/step/rng.ts'
import type { Attached, Isolation } from './isolation.ts'

interface Holder {
  readonly sinceMs: number
  readonly identity: Isolation['identity']
}

export class Reuse {
  /** By address. */
  #holders = new Map<string, Holder>()
  readonly #former = new Map<string, Holder & { readonly until: Millis }>()

  /** Called with all containers. An address that has been released is remembered `until` then. */
  update(
    containers: readonly (readonly [Attached, Isolation])[],
    until: Millis,
    now: Millis,
  ): void {
    const holders = new Map(
      containers.flatMap(([leases, { identity }]) =>
        leases.map(({ address, sinceMs }) => [address.text, { sinceMs, identity }] as const),
      ),
    )
    for (const [address, holder] of this.#holders) {
      const present = holders.get(address)
      // A Pod may vanish from the API server before its address is released.
      if (present?.sinceMs === holder.sinceMs)
        holders.set(address, present.identity === undefined ? holder : present)
      else if (holder.identity) this.#former.set(address, { ...holder, until })
    }
    for (const [address, former] of this.#former)
      if (former.until <= now) this.#former.delete(address)
    this.#holders = holders
  }

  /** Returns when the container may use its addresses, or undefined if it may now. */
  waitsUntil(leases: Attached, { identity }: Isolation): Millis | undefined {
    const untils = leases
      .flatMap(({ address }) => this.#former.get(address.text) ?? [])
      .flatMap((former) => (former.identity === identity ? [] : former.until))
    return untils.length > 0 ? Math.max(...untils) : undefined
  }
}
