/** The messages that the agent sends to the browser. */

import type * as api from '../../wire/proto/starling.ts'
import type { MapCellRange, PoolMapLayout } from './pool-map.ts'

export interface WebPageStatus extends Omit<api.StatusResponse, 'uptimeMs'> {
  readonly bootedAtMs: number
  readonly pools: readonly PoolMapLayout[]
  /** The total number of rows in each of the snapshot's lists. Long lists are truncated before they are sent. */
  readonly totals: Readonly<Record<Exclude<keyof WebPageTables, 'names'>, number>>
  readonly problemsTotal: number
  /** The cluster's DNS domain, or an empty string if DNS is off. */
  readonly domain: string
  /** True if the list of container names is truncated. There is no total, because counting all names would be slow. */
  readonly hasMoreNames: boolean
}

export type ClaimOnPoolMap = api.ClaimInfo & MapCellRange

/** A part of a pool that is excluded because hosts use it for other networks. */
export interface ExcludedPrefixInfo extends MapCellRange {
  readonly prefix: string
  /** The names of the first few nodes that have a conflicting local network in this prefix. */
  readonly by: readonly string[]
  readonly nodes: number
}

/** One container with all of its names. */
export interface NamedContainerRow {
  readonly names: readonly string[]
  readonly addresses: readonly string[]
  readonly node: string
}

export interface ServiceRow {
  readonly name: string
  readonly addresses: readonly string[]
  readonly containers: readonly (Readonly<Record<'name' | 'nodeName' | 'reason', string>> & {
    readonly ready: boolean
  })[]
  readonly lan: readonly { readonly address: string; readonly holders: readonly string[] }[]
}

export type WebPageTables = {
  readonly nodes: ReadonlyMap<string, api.PeerInfo>
  readonly claims: ReadonlyMap<string, ClaimOnPoolMap>
  readonly excluded: ReadonlyMap<string, ExcludedPrefixInfo>
  readonly routes: ReadonlyMap<string, api.RouteInfo>
  readonly leases: ReadonlyMap<string, api.LeaseInfo>
  readonly names: ReadonlyMap<string, NamedContainerRow>
  readonly services: ReadonlyMap<string, ServiceRow>
}

export interface WebPageSnapshot {
  readonly head: WebPageStatus
  readonly lists: WebPageTables
}

export type WebPageExplanation =
  | { readonly rows: readonly (readonly [label: string, text: string])[] }
  | { readonly problem: string }

export type WebPageLogEvent = Omit<api.EventInfo, 'fields' | 'dropped'>
