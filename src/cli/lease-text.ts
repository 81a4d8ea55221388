/** Formats leases and subnet usage. */

import type * as api from '../wire/proto/starling.ts'

/**
 * Formats which container interface holds a lease, as SOURCE NETWORK/ID/INTERFACE: for example, `cni
 * pods/4f2a.../eth0`.
 */
export const formatLeaseHolder = ({ door, network, id, interface: link }: api.LeaseInfo): string =>
  `${door} ${[network, id, link].filter((part) => part !== '').join('/')}`

/**
 * Formats a subnet's usage, such as `172.16.8.0/22: 12 used, 3 resting, 1006 free`. Resting addresses were released
 * recently, and are held back from reuse.
 */
export const formatSubnetUsage = ({
  prefix,
  used,
  resting,
  withheld,
  free,
}: api.SubnetUseInfo): string =>
  [
    `${prefix}: ${used} used`,
    `${resting} resting`,
    ...(withheld > 0 ? [`${withheld} left to other hosts`] : []),
    // The API caps the count, which an IPv6 subnet exceeds.
    free < Number.MAX_SAFE_INTEGER ? `${free} free` : 'over 10^15 free',
  ].join(', ')

/**
 * Formats how many addresses local containers still use in a subnet that this node no longer owns. For example: `3 of
 * 172.16.8.0/22, which h7 has now, 1 lost`. An address is lost if another node's container has taken it over.
 */
export const formatFormerSubnetUsage = ({
  prefix,
  holder,
  addresses,
  lost,
}: api.FormerSubnetUsageInfo): string =>
  [
    `${addresses} of ${prefix}`,
    holder === '' ? 'which no node has now' : `which ${holder} has now`,
    ...(lost > 0 ? [`${lost} lost`] : []),
  ].join(', ')
