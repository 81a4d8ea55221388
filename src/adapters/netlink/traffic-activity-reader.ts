/**
 * Finds out which prefixes had recent traffic, from the nftables sets that record it. The sets are read over netlink,
 * because spawning nft every few seconds would be too costly for an idle agent.
 */

import { type Address, address, type Family } from '../../core/ip/address.ts'
import { type RecentTraffic, trafficActivityTable } from '../../core/kernel/tables/activity.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import { readAddressValue } from './address-interner.ts'
import { dumpSetElements, openNetfilterSocket } from './set-elements.ts'

export class TrafficActivityReader {
  readonly #socket = openNetfilterSocket()
  readonly #table: string

  constructor(protocol: number) {
    this.#table = firewallTableName(protocol) + trafficActivityTable.suffix
  }

  /** Returns the prefixes that had recent traffic. Rejects if the nftables table that records them is missing. */
  async read(families: readonly Family[]): Promise<RecentTraffic> {
    const all = async (set: keyof RecentTraffic) =>
      (await Promise.all(families.map((family) => this.#readSetAddresses(set, family)))).flat()
    const sent = await all('sent')
    return { sent, heard: sent.length > 0 ? await all('heard') : [] }
  }

  close(): Promise<void> {
    return this.#socket.close()
  }

  async #readSetAddresses(set: keyof RecentTraffic, family: Family): Promise<Address[]> {
    const all = await dumpSetElements(this.#socket, {
      family: 'inet',
      table: this.#table,
      set: set + family,
    })
    return all.map(({ key }) => address(family, readAddressValue(key, family, 0)))
  }
}
