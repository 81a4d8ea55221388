/** Divides an address pool into subnets of equal size, numbered from 0. */

import { type Address, address, addressBitLength } from './address.ts'
import { contains, type Prefix, prefix } from './prefix.ts'

export interface Pool {
  readonly prefix: Prefix
  readonly subnetLength: number
}

/** Counts the subnets in a pool. The result is a bigint, because an IPv6 /8 holds 2^56 subnets of /64. */
export const subnetCount = (pool: Pool): bigint =>
  1n << BigInt(pool.subnetLength - pool.prefix.length)

export function subnetAt(pool: Pool, index: bigint): Prefix {
  const size = BigInt(addressBitLength(pool.prefix.family) - pool.subnetLength)
  return prefix(pool.prefix.family, pool.prefix.first + (index << size), pool.subnetLength)
}

/** Returns the number of the subnet that contains the address `value`, which must be inside the pool. */
export function subnetIndex(pool: Pool, value: bigint): bigint {
  return (
    (value - pool.prefix.first) >> BigInt(addressBitLength(pool.prefix.family) - pool.subnetLength)
  )
}

export const isSubnetOfPool = (pool: Pool, candidate: Prefix): boolean =>
  candidate.length === pool.subnetLength && contains(pool.prefix, candidate)

/** Returns the containers' gateway in a subnet: the first address after the network address. */
export const gatewayOf = (subnet: Prefix): Address => address(subnet.family, subnet.first + 1n)

/**
 * Returns the source that a machine in `allowFrom` has on other hosts, if it enters the cluster by this subnet's host.
 * It is the subnet's last address, which belongs neither to the host nor to a container.
 */
export const entryAddressOf = (subnet: Prefix): Address => address(subnet.family, subnet.last)

/** Returns a mask of the bits that differ between the addresses of one subnet. */
export const hostBitsOf = ({ prefix: { family }, subnetLength }: Pool): bigint =>
  (1n << BigInt(addressBitLength(family) - subnetLength)) - 1n

/**
 * Counts the addresses that the gateway and containers can have: all but the network address and, for IPv4, the
 * broadcast address.
 */
export const countUsableAddresses = (subnet: Prefix): bigint =>
  subnet.last - subnet.first - (subnet.family === 4 ? 1n : 0n)

export const formatPool = (pool: Pool): string =>
  `${pool.prefix.text} divided into /${pool.subnetLength}`
