/** Types for the observed state of a real host: the output of starling's commands, and the kernel's routes. */

import type { IpRouteEntry } from './iproute.ts'

/** The fields of `starling status --json` that are used here. */
export interface ObservedAgentStatus {
  readonly node: string
  readonly name: string
  readonly digest: string
  readonly encryption?: object | null
  readonly claims: readonly { readonly prefix: string; readonly state: string }[]
}

/** The fields of `starling routes --json` that are used here. */
export interface RouteReportedByAgent {
  readonly prefix: string
  readonly state: string
}

/** The observed state of one host, which the cluster checks take as input. */
export interface ObservedHost {
  readonly name: string
  readonly address: string
  readonly status: ObservedAgentStatus
  /** starling's routes according to `ip -j route`. */
  readonly kernel: readonly IpRouteEntry[]
  /** The routes according to `starling routes --json`. */
  readonly reported: readonly RouteReportedByAgent[]
}
