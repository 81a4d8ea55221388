/** Formats subnet claims, leases, node details, times and durations for status output. */

import type { ClaimInfo, LeaseInfo } from '../../wire/proto/starling.ts'

/** Describes a node's claim to a subnet: its state, when it was confirmed, and why it lost, if it did. */
export function describeClaim(claim: ClaimInfo, formatTime: (time: string) => string): string {
  const { state, confirmedAt, standing, lostTo, lostBy, fence } = claim
  const facts = [
    confirmedAt === '' ? state : `confirmed ${formatTime(confirmedAt)}`,
    standing === 'winner'
      ? ''
      : `${standing}: ${describeLossReason(lostBy, lostTo || 'another node')}`,
    fence === 0 ? '' : `reclaimed ${fence === 1 ? 'once' : `${fence} times`} before`,
  ]
  return facts.filter((fact) => fact !== '').join(', ')
}

function describeLossReason(step: string, winner: string): string {
  const text = lossReasonTexts.get(step)
  return text ? text(winner) : `the claim of ${winner} comes first`
}

const lossReasonTexts: ReadonlyMap<string, (winner: string) => string> = new Map([
  ['pool', (winner) => `the subnet of ${winner} is in a pool of this node, and this one is not`],
  ['pinned', (winner) => `the operator gave it to ${winner}`],
  ['held', (winner) => `this node has routed it to ${winner} for longer`],
  ['witnesses', (winner) => `more nodes saw ${winner} hold it`],
  ['fence', (winner) => `it was reclaimed, and ${winner} claimed it after that`],
  ['confirmed', (winner) => `the claim of ${winner} is confirmed`],
  ['used', (winner) => `the claim of ${winner} has had leases`],
  ['earlier', (winner) => `the claim of ${winner} was confirmed earlier`],
  ['node-id', (winner) => `everything else is equal, and ${winner} has the lower id`],
  ['prefix', (winner) => `${winner} claims another prefix that comes first`],
])

/** Formats a lease's names, such as `shop-db-1, db.shop`. Empty if it has none. */
export const formatLeaseNames = ({ name, names }: LeaseInfo): string => names.join(', ') || name

export const formatLiveness = (liveness: string): string => livenessTexts.get(liveness) ?? liveness

const livenessTexts: ReadonlyMap<string, string> = new Map([
  ['agent-down', 'agent down'],
  ['host-down', 'host down'],
])

/** Formats a multiaddr such as `/ip4/10.0.1.71/tcp/7871` as `10.0.1.71:7871`. */
export function multiaddrToHostAndPort(multiaddr: string): string {
  const [, kind, host, port] = /^\/(ip4|ip6)\/([^/]+)\/tcp\/([0-9]+)/.exec(multiaddr) ?? []
  if (host === undefined) return multiaddr
  return kind === 'ip6' ? `[${host}]:${port}` : `${host}:${port}`
}

/** Formats a duration in its two largest units, such as `12 min 3 s`. */
export function formatDuration(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1_000))
  if (seconds < 60) return `${seconds} s`
  if (seconds < 3_600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`
  if (seconds < 86_400) {
    return `${Math.floor(seconds / 3_600)} h ${Math.floor((seconds % 3_600) / 60)} min`
  }
  return `${Math.floor(seconds / 86_400)} d ${Math.floor((seconds % 86_400) / 3_600)} h`
}

/** Drops the fractional seconds from an ISO timestamp, giving `2026-01-02T03:04:05Z`. */
export const truncateToSeconds = (time: string): string => time.replace(/[.][0-9]+Z$/, 'Z')
