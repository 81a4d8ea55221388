/**
 * Validates extra prefixes, which nodes announce in addition to their claimed subnets. This keeps a node from hijacking
 * another's addresses by announcing a more specific prefix.
 */

import type { Pool } from '../ip/pool.ts'
import { contains, overlaps, type Prefix } from '../ip/prefix.ts'
import type { NodeId } from '../records/record.ts'
import type { ResolvedClaim } from './prefix-ownership.ts'

/**
 * The lookups needed to validate a prefix that a node announces. Their results depend only on the replicated node
 * records.
 */
export interface PrefixOwnerLookup {
  holder(prefix: Prefix): ResolvedClaim | undefined
  /** Returns the announced prefixes that strictly contain `prefix`, with their announcers in ascending order. */
  enclosingAnnouncements(
    prefix: Prefix,
  ): Iterable<{ readonly prefix: Prefix; readonly nodes: readonly NodeId[] }>
}

export type ReasonToRejectAnnouncedPrefix =
  /** The prefix lies inside another node's subnet. */
  | { readonly why: 'inside-subnet'; readonly of: Prefix; readonly node: NodeId }
  /** The prefix is inside one of the cluster's address pools, but outside the subnet of the node that announces it. */
  | { readonly why: 'inside-pool'; readonly of: Prefix; readonly node: undefined }
  /** The prefix lies inside a broader prefix (`of`) that `node` announces. `node` wins because it has the lower id. */
  | { readonly why: 'inside-extra'; readonly of: Prefix; readonly node: NodeId }

/**
 * Returns the reason why the node `announcer` may not announce a route to the prefix `extra`, or undefined if it may.
 * For example, `extra` must not lie inside another node's subnet.
 */
export function validateAnnouncedPrefix(
  extra: Prefix,
  announcer: NodeId,
  { pools, accept }: { readonly pools: readonly Pool[]; readonly accept: readonly Prefix[] },
  deps: PrefixOwnerLookup,
): ReasonToRejectAnnouncedPrefix | undefined {
  const holder = deps.holder(extra)
  const claim = holder?.claim
  if (holder && claim && contains(claim.prefix, extra)) {
    if (holder.origin === announcer && claim.state === 'confirmed') return undefined
    return { why: 'inside-subnet', of: claim.prefix, node: holder.origin }
  }
  const pool = pools.find(({ prefix }) => overlaps(prefix, extra) && contains(prefix, extra))
  if (pool) return { why: 'inside-pool', of: pool.prefix, node: undefined }
  for (const { prefix, nodes } of deps.enclosingAnnouncements(extra)) {
    // Ignore a broader prefix that is not on this node's `accept` list. Otherwise an announcement that this node
    // rejects could block valid announcements inside it.
    if (!isPrefixOnAcceptList(prefix, accept)) continue
    const [first] = nodes
    if (first !== undefined && first < announcer) {
      return { why: 'inside-extra', of: prefix, node: first }
    }
  }
  return undefined
}

/** True if the prefix lies inside one of the `accept` prefixes, and is no broader than /8 (IPv6: /16). */
export function isPrefixOnAcceptList(prefix: Prefix, accept: readonly Prefix[]): boolean {
  if (prefix.length < (prefix.family === 4 ? 8 : 16)) return false
  return accept.some((allowed) => contains(allowed, prefix))
}

/** Formats the conflicting prefix and its owner, such as `172.16.8.0/22 of h3`. */
export function formatPrefixOwner(
  { of, node }: ReasonToRejectAnnouncedPrefix,
  nameOf: (node: NodeId) => string | undefined,
): string {
  return node === undefined ? of.text : `${of.text} of ${nameOf(node) ?? node}`
}
