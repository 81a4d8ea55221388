/** Reads the sets of the activity table by netlink, because a run of nft every few seconds would cost an idle agent too much. */

import { type Address, address, type Family } from '../../core/ip/address.ts'
import { type Activity, activityTable } from '../../core/kernel/tables/activity.ts'
import { firewallName } from '../../core/text/device-names.ts'
import { dump } from './dump.ts'
import { valueAt } from './interner.ts'
import { type Message, walkAttributes } from './message.ts'
import { headerBytes, messageFlag, protocolNetfilter } from './rtnetlink.ts'
import { RequestSocket } from './socket.ts'

// From linux/netfilter/nf_tables.h.
const familyInet = 1
const getElements = 0xa0d
const attribute = { table: 1, set: 2 } as const
/** The attributes that lead to an address: the list, an element, its key, and the value of that. */
const toAddress = [3, 1, 1, 1]

export class ActivityReader {
  readonly #socket = new RequestSocket(32_768, { protocol: protocolNetfilter })
  readonly #table: string

  constructor(protocol: number) {
    this.#table = firewallName(protocol) + activityTable.suffix
  }

  /** Rejects if the table is missing. */
  async read(families: readonly Family[]): Promise<Activity> {
    const all = async (set: keyof Activity) =>
      (await Promise.all(families.map((family) => this.#elements(set, family)))).flat(2)
    const sent = await all('sent')
    return { sent, heard: sent.length > 0 ? await all('heard') : [] }
  }

  close(): Promise<void> {
    return this.#socket.close()
  }

  #elements(set: keyof Activity, family: Family): Promise<Address[][]> {
    return dump(
      this.#socket,
      (writer) => {
        writer.begin(getElements, messageFlag.dump)
        writer.u8(familyInet, 0, 0, 0)
        writer.attributeText(attribute.table, this.#table)
        writer.attributeText(attribute.set, set + family)
      },
      (message) => addressesIn(message, family),
    )
  }
}

function addressesIn({ view, data, start, end }: Message, family: Family): Address[] {
  const found: Address[] = []
  const descend = (from: number, until: number, depth: number): void => {
    if (depth === toAddress.length)
      return void found.push(address(family, valueAt(data, family, from)))
    walkAttributes(view, { from, end: until }, (type, at, innerEnd) => {
      if (type === toAddress[depth]) descend(at, innerEnd, depth + 1)
    })
  }
  descend(start + headerBytes + 4, end, 0)
  return found
}
