/** Applies messages from the agent to the page's copy of the snapshot. */

import type { WebPageLogEvent, WebPageStatus, WebPageTables } from '../messages.ts'

export interface ClientSnapshot {
  /** The agent's status. Undefined until the first message from the agent arrives. */
  readonly head: WebPageStatus | undefined
  readonly lists: WebPageTables
  /** The name of each subnet's former owner, by prefix. Covers only subnets given up while the page was open. */
  readonly former: ReadonlyMap<string, string>
}

/**
 * An update to the browser's copy of the agent's state. For each table, `set` holds the new or changed rows, and
 * `gone` holds the keys of the removed rows.
 */
export interface SnapshotChange {
  readonly head?: WebPageStatus
  readonly lists: {
    readonly [name in keyof WebPageTables]?: {
      readonly set: readonly (readonly [string, ValueOf<WebPageTables[name]>])[]
      readonly gone: readonly string[]
    }
  }
}

type ValueOf<M> = M extends ReadonlyMap<string, infer V> ? V : never

export interface EventBatch {
  readonly events: readonly WebPageLogEvent[]
  readonly missed: number
}

export const emptySnapshot: ClientSnapshot = {
  head: undefined,
  lists: {
    nodes: new Map(),
    claims: new Map(),
    excluded: new Map(),
    routes: new Map(),
    leases: new Map(),
    names: new Map(),
    services: new Map(),
  },
  former: new Map(),
}

/** Applies a change to the snapshot. Unchanged lists keep their identity. */
export function applySnapshotChange(
  before: ClientSnapshot,
  { head = before.head, lists }: SnapshotChange,
): ClientSnapshot {
  const { nodes, claims, excluded, routes, leases, names, services } = before.lists
  const after: WebPageTables = {
    nodes: merged(nodes, lists.nodes),
    claims: merged(claims, lists.claims),
    excluded: merged(excluded, lists.excluded),
    routes: merged(routes, lists.routes),
    leases: merged(leases, lists.leases),
    names: merged(names, lists.names),
    services: merged(services, lists.services),
  }
  return { head, lists: after, former: formerAfter(before, lists.claims?.gone ?? [], after) }
}

function merged<V>(
  before: ReadonlyMap<string, V>,
  change: { set: readonly (readonly [string, V])[]; gone: readonly string[] } | undefined,
): ReadonlyMap<string, V> {
  if (!change) return before
  const after = new Map(before)
  for (const key of change.gone) after.delete(key)
  for (const [key, row] of change.set) after.set(key, row)
  return after
}

function formerAfter(
  { former, lists }: ClientSnapshot,
  gone: readonly string[],
  after: WebPageTables,
): ReadonlyMap<string, string> {
  if (after.claims === lists.claims) return former
  const next = new Map(former)
  for (const key of gone) {
    const claim = lists.claims.get(key)
    if (claim) next.set(claim.prefix, claim.name)
  }
  for (const { prefix } of after.claims.values()) next.delete(prefix)
  for (const prefix of next.keys()) if (next.size > formerMax) next.delete(prefix)
  return next
}

const formerMax = 256
