/** Deletes the conntrack entries of connections that originate from a given address. */

import { release } from 'node:os'
import {
  type ConntrackEntry,
  deleteConntrackEntries,
  requireConntrackSupport,
} from '../../adapters/netlink/conntrack.ts'
import { NetlinkRequestSocket } from '../../adapters/netlink/netlink-request-socket.ts'
import { netfilterSocketProtocol } from '../../adapters/netlink/rtnetlink.ts'
import { type Address, address } from '../../core/ip/address.ts'
import type { Pool } from '../../core/ip/pool.ts'
import { containsAddress } from '../../core/ip/prefix.ts'
import { formatMissingModules } from '../../core/text/kernel-modules.ts'
import { errorCodeOf, errorMessageOf } from '../../ports/errors.ts'

interface Removal {
  readonly from: Address
  readonly which: 'all' | 'unanswered'
}

interface ConntrackCallbacks {
  warn(message: string): void
  /** Called when all requested removals have finished. */
  onIdle(): void
}

export class ConntrackCleaner {
  /** For each leased address whose old connections could not be removed, the error message. */
  readonly #errors = new Map<string, string>()
  readonly #callbacks: ConntrackCallbacks
  #cachedSocket: NetlinkRequestSocket | undefined
  readonly #pools: readonly Pool[]
  /**
   * The pending removals. They are deduplicated by address, so the queue stays bounded even if leases arrive faster
   * than it drains.
   */
  readonly #pendingRemovals = new Map<string, Removal>()
  #isBusy = false

  constructor(pools: readonly Pool[], callbacks: ConntrackCallbacks) {
    this.#callbacks = callbacks
    this.#pools = pools
  }

  get isBusy(): boolean {
    return this.#isBusy
  }

  /** Returns the error if removing the old conntrack entries of one of these addresses has failed. */
  errorOf(addresses: readonly Address[]): string | undefined {
    return addresses.map(({ text }) => this.#errors.get(text)).find(Boolean)
  }

  /**
   * Returns an error message if the kernel module for conntrack over netlink is missing. Returns undefined if the
   * check succeeds, or fails for any other reason.
   */
  async checkKernelModule(): Promise<string | undefined> {
    const code = await this.#check().catch(errorCodeOf)
    const modules = ['nf_conntrack_netlink']
    return code === 'EINVAL' ? formatMissingModules({ release: release(), modules }) : undefined
  }

  handleLeaseReleased(address: string): void {
    this.#errors.delete(address)
  }

  /**
   * Removes the conntrack entries of connections from an address.
   * - Use `all` when a new container gets the address, so that it inherits no connections.
   * - Use `unanswered` after adding an SNAT rule, so that the rule applies to pending connection attempts.
   */
  removeEntries(from: Address, which: Removal['which']): void {
    this.#pendingRemovals.set(`${from.text} ${which}`, { from, which })
    if (!this.#isBusy) void this.#processPendingRemovals()
  }

  async close(): Promise<void> {
    await this.#cachedSocket?.close()
  }

  /** The netlink socket, opened on first use. Throws if the kernel lacks the nfnetlink module. */
  get #socket(): NetlinkRequestSocket {
    this.#cachedSocket ??= new NetlinkRequestSocket(65_536, { protocol: netfilterSocketProtocol })
    return this.#cachedSocket
  }

  async #check(): Promise<void> {
    await requireConntrackSupport(this.#socket)
  }

  async #processPendingRemovals(): Promise<void> {
    this.#isBusy = true
    for (const [key, removal] of this.#pendingRemovals) {
      this.#pendingRemovals.delete(key)
      const { from, which } = removal
      const error = await this.#remove(removal).then(() => undefined, errorMessageOf)
      if (error) this.#callbacks.warn(`cannot end the old connections of ${from.text}: ${error}`)
      if (which === 'all' && error) this.#errors.set(from.text, error)
      else if (which === 'all') this.#errors.delete(from.text)
    }
    this.#isBusy = false
    this.#callbacks.onIdle()
  }

  async #remove({ from, which }: Removal): Promise<void> {
    const isInPools = (to: Address) => this.#pools.some(({ prefix }) => containsAddress(prefix, to))
    const shouldDelete = ({ original, hasSeenReply }: ConntrackEntry): boolean =>
      original.from === from.value &&
      (which === 'all' || (!hasSeenReply && isInPools(address(from.family, original.to))))
    await deleteConntrackEntries(this.#socket, { family: from.family, from }, shouldDelete)
  }
}
