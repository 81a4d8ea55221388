/**
 * Finds the interface on which this host could hold a floating LAN address. Also detects addresses that must never be
 * taken, such as the LAN's broadcast address.
 */

import type { Base } from '../../../../core/agent/feature-state-machine.ts'
import { type Address, addressBitLength, includesAddress } from '../../../../core/ip/address.ts'
import { containsAddress, prefix } from '../../../../core/ip/prefix.ts'
import type { HostAddress } from '../../../../core/kernel/route.ts'
import { isSameNatSite } from '../../../../core/records/record.ts'

/** Returns this host's own address on the LAN that contains `address`. */
export function findHostAddressOnLan({ kernel }: Base, address: Address): HostAddress | undefined {
  const { interfaces } = kernel
  return interfaces.addresses().find((each) => {
    const { up, carrier } = interfaces.link(each.ifindex) ?? {}
    const isOnSameLan = containsAddress(
      prefix(each.address.family, each.address.value, each.length),
      address,
    )
    return isOnSameLan && up && carrier && !each.owned && each.address.text !== address.text
  })
}

/**
 * Returns why the LAN address must never be taken, even if nobody answers for it. The text is worded to follow
 * "because" in a message.
 */
export function whyLanAddressIsReserved(
  base: Base,
  address: Address,
  gateways: readonly Address[],
): string | undefined {
  const { family, value } = address
  const { length = addressBitLength(family) } = findHostAddressOnLan(base, address) ?? {}
  // Reject the subnet's network and broadcast addresses. Point-to-point links (/31 and /127) are exempt, because both
  // of their addresses are usable (RFC 3021, RFC 6164).
  if (length < addressBitLength(family) - 1) {
    const { first, last, text } = prefix(family, value, length)
    if (value === first) return `it is the network address of ${text}`
    if (value === last && family === 4) return `it is the broadcast address of ${text}`
  }
  const node = base.cluster.records
    .records()
    .find(
      (record) =>
        (includesAddress(record.nextHops, address) ||
          includesAddress(record.paths?.alternates ?? [], address)) &&
        isSameNatSite(record, base.own.underlay),
    )
  if (node) return `it belongs to the node ${node.name}`
  return includesAddress(gateways, address) ? "it is a gateway in this host's routes" : undefined
}
