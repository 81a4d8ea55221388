/** Reads for `starling status` whom the forward table has refused lately. */

import { readAddressValue } from '../adapters/netlink/address-interner.ts'
import { dumpSetElements, openNetfilterSocket } from '../adapters/netlink/set-elements.ts'
import type { Config } from '../config/derived.ts'
import { address } from '../core/ip/address.ts'
import { containsAddress } from '../core/ip/prefix.ts'
import {
  type ForwardTableState,
  forwardTable,
  type RefusalSet,
} from '../core/kernel/tables/forward.ts'
import { families } from '../core/kernel/tables/table.ts'
import { firewallTableName } from '../core/text/device-names.ts'
import type { StrangersInfo } from '../wire/proto/starling.ts'

const listedMax = 8

export async function readStrangers(
  { protocol, firewall }: Config,
  state: ForwardTableState | undefined,
): Promise<StrangersInfo | undefined> {
  if (!state || !(firewall?.allowFrom ?? state.firewalld)) return undefined
  const table = firewallTableName(protocol) + forwardTable.suffix
  const socket = openNetfilterSocket()
  const read = async (name: RefusalSet): Promise<string[]> => {
    const byFamily = families.map(async (v) => {
      // The table may be missing, which `status` reports as a problem.
      const elements = await dumpSetElements(socket, {
        family: 'inet',
        table,
        set: name + v,
      }).catch(() => [])
      return elements.map((each) => ({
        ...each,
        sender: address(v, readAddressValue(each.key, v, 0)),
      }))
    })
    return (
      (await Promise.all(byFamily))
        .flat()
        // A new host is a stranger until this one has heard of it.
        .filter(({ sender }) => !state.cluster.some((each) => containsAddress(each, sender)))
        .sort((a, b) => b.expiresInMs - a.expiresInMs)
        .slice(0, listedMax)
        .map(({ sender }) => sender.text)
    )
  }
  const [refused, unrouted] = await Promise.all([read('refused'), read('unrouted')]).finally(() =>
    socket.close(),
  )
  const prefixes = firewall?.allowFrom?.map(({ text }) => text)
  return { allowFrom: prefixes?.length === 0 ? ['none'] : (prefixes ?? []), refused, unrouted }
}
