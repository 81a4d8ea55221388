/** Explains why this host installs no route to a prefix. */

import { unreachable } from '../invariant.ts'
import type { Refusal } from '../note.ts'

export function refusalText(why: Refusal, by = ''): string {
  switch (why) {
    case 'accept-list':
      return 'it is not on the accept list'
    case 'other-pool':
      return "it is not a subnet of this node's pool"
    case 'own-address':
      return by
        ? `it overlaps a network of this host: ${by}`
        : "it would take this host's own addresses or next hops"
    case 'local-network':
      return `it lies in a network of this host${by && `: ${by}`}`
    case 'no-next-hop':
      return 'its node announces no next hop of this family'
    case 'inside-subnet':
      return `it would take a part of subnet ${by}`
    case 'inside-pool':
      return `it lies in pool ${by}, and not in the subnet of its node`
    case 'inside-extra':
      return `it would take a part of ${by}, which goes before`
    case 'inside-network':
      return "it would take a part of a network of this host's interfaces"
    case 'no-room':
      return 'routes lead to as many announced prefixes as routesMax allows'
    default:
      return unreachable(why)
  }
}
