/** Formats leases and the use of subnets. */

import type * as api from '../wire/proto/starling.ts'

/** Returns `cni pods/4f2a.../eth0`. */
export const attachmentText = ({ door, network, id, interface: link }: api.LeaseMessage): string =>
  `${door} ${[network, id, link].filter((part) => part !== '').join('/')}`

/** Returns `172.16.8.0/22: 12 used, 3 resting, 1006 free`. */
export const useText = ({ prefix, used, resting, withheld, free }: api.SubnetUseMessage): string =>
  [
    `${prefix}: ${used} used`,
    `${resting} resting`,
    ...(withheld > 0 ? [`${withheld} left to other hosts`] : []),
    `${free} free`,
  ].join(', ')

/** Returns `3 of 172.16.8.0/22, now of h7, 1 lost to another container`. */
export const keptText = ({ prefix, holder, addresses, lost }: api.KeptUseMessage): string =>
  [
    `${addresses} of ${prefix}`,
    holder === '' ? 'which no node has now' : `which ${holder} has now`,
    ...(lost > 0 ? [`${lost} lost`] : []),
  ].join(', ')
