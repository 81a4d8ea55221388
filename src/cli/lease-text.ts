/** Formats leases and subnet usage. */

import type * as api from '../wire/proto/starling.ts'

/** Formats the holder of a lease, such as `cni pods/4f2a.../eth0`. */
export const formatLeaseHolder = ({
  door,
  network,
  id,
  interface: link,
}: api.LeaseMessage): string =>
  `${door} ${[network, id, link].filter((part) => part !== '').join('/')}`

/** Formats a subnet's usage, such as `172.16.8.0/22: 12 used, 3 resting, 1006 free`. */
export const formatSubnetUsage = ({
  prefix,
  used,
  resting,
  withheld,
  free,
}: api.SubnetUseMessage): string =>
  [
    `${prefix}: ${used} used`,
    `${resting} resting`,
    ...(withheld > 0 ? [`${withheld} left to other hosts`] : []),
    `${free} free`,
  ].join(', ')

/** Formats the addresses still in use in a lost subnet, such as `3 of 172.16.8.0/22, which h7 has now, 1 lost`. */
export const formatLostSubnetUsage = ({
  prefix,
  holder,
  addresses,
  lost,
}: api.KeptUseMessage): string =>
  [
    `${addresses} of ${prefix}`,
    holder === '' ? 'which no node has now' : `which ${holder} has now`,
    ...(lost > 0 ? [`${lost} lost`] : []),
  ].join(', ')
