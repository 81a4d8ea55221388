/** Applies messages from the agent to the page's copy of the snapshot. */

import type { ClusterHealthResponse } from '../../../wire/proto/starling.ts'
import type { WebPageLogEvent, WebPageStatus, WebPageTables } from '../messages.ts'

export interface ClientSnapshot {
  /** The agent's status. Undefined until the first message from the agent arrives. */
  readonly head: WebPageStatus | undefined
  readonly lists: WebPageTables
  /** The name of each subnet's former owner, by prefix. Covers only subnets given up while the page was open. */
  readonly formerHolders: ReadonlyMap<string, string>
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

export interface WebPageUpdates {
  /** Names the state after these updates, for the next request. */
  readonly version: string
  readonly nowMs: number
  /** True if the updates replace all that the page has. */
  readonly isWhole: boolean
  readonly updates: readonly {
    readonly change: SnapshotChange
    readonly events: readonly WebPageLogEvent[]
    readonly missed: number
    /** Null if the hosts have not answered yet, or cannot be asked. Absent if it is unchanged. */
    readonly health?: ClusterHealthResponse | null
  }[]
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
  formerHolders: new Map(),
}

/** Applies a change to the snapshot. Unchanged lists keep their identity. */
export function applySnapshotChange(
  before: ClientSnapshot,
  { head = before.head, lists }: SnapshotChange,
): ClientSnapshot {
  const { nodes, claims, excluded, routes, leases, names, services } = before.lists
  const after: WebPageTables = {
    nodes: applyTableChange(nodes, lists.nodes),
    claims: applyTableChange(claims, lists.claims),
    excluded: applyTableChange(excluded, lists.excluded),
    routes: applyTableChange(routes, lists.routes),
    leases: applyTableChange(leases, lists.leases),
    names: applyTableChange(names, lists.names),
    services: applyTableChange(services, lists.services),
  }
  return {
    head,
    lists: after,
    formerHolders: updateFormerHolders(before, lists.claims?.gone ?? [], after),
  }
}

function applyTableChange<V>(
  before: ReadonlyMap<string, V>,
  change: { set: readonly (readonly [string, V])[]; gone: readonly string[] } | undefined,
): ReadonlyMap<string, V> {
  if (!change) return before
  const after = new Map(before)
  for (const key of change.gone) after.delete(key)
  for (const [key, row] of change.set) after.set(key, row)
  return after
}

function updateFormerHolders(
  { formerHolders, lists }: ClientSnapshot,
  gone: readonly string[],
  after: WebPageTables,
): ReadonlyMap<string, string> {
  if (after.claims === lists.claims) return formerHolders
  const next = new Map(formerHolders)
  for (const key of gone) {
    const claim = lists.claims.get(key)
    if (claim) next.set(claim.prefix, claim.name)
  }
  for (const { prefix } of after.claims.values()) next.delete(prefix)
  for (const prefix of next.keys()) if (next.size > maxFormerHolders) next.delete(prefix)
  return next
}

const maxFormerHolders = 256
