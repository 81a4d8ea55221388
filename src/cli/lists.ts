/** Implements `starling claims`, `routes` and `peers`, which print tables. */

import { describePath } from '../core/text/path.ts'
import { multiaddrToHostAndPort, truncateToSeconds } from '../messages/status/format.ts'
import { formatPathState, formatRtt, formatTimeSinceLastReply } from '../messages/status/path.ts'
import { formatPeerStateInDetail, isUnresponsive } from '../messages/status/peer.ts'
import { formatKernelRoute, formatRouteState, formatWantedRoute } from '../messages/status/route.ts'
import type { ClaimInfo, PathInfo, PeerInfo, RouteInfo } from '../wire/proto/starling.ts'
import { formatTable, type TableColumn, wrapText } from './layout.ts'
import { type CommonOptions, callAndPrint } from './session.ts'

export const listClaims = (options: CommonOptions): Promise<number> =>
  callAndPrint(options, 'Claims', {}, ({ claims: all }) =>
    formatTableOrPlaceholder(formatTable(all, claimColumns), 'nobody claims a subnet'),
  )

export const listRoutes = (options: CommonOptions): Promise<number> =>
  callAndPrint(options, 'Routes', {}, ({ routes: all }) =>
    formatTableOrPlaceholder(
      [
        ...formatTable(all, routeColumns),
        ...formatPathTable(
          all.map(({ name, node, path }) => ({ name, node, paths: path ? [path] : [] })),
        ),
        ...formatMissingRouteReasons(all),
      ],
      'no routes: no other node announces any',
    ),
  )

export const listPeers = (options: CommonOptions): Promise<number> =>
  callAndPrint(options, 'Peers', {}, ({ peers: all }) =>
    formatTableOrPlaceholder(
      [...formatTable(all, peerColumns), ...formatPathTable(all)],
      'no nodes are known',
    ),
  )

/** Joins the lines of a table. If the table has only its header, returns the placeholder text `placeholder` instead. */
export const formatTableOrPlaceholder = (lines: readonly string[], placeholder: string): string =>
  lines.length > 1 ? lines.join('\n') : placeholder

const nameTruncation = { to: 12, keep: 'start' } as const

const claimColumns: readonly TableColumn<ClaimInfo>[] = [
  { title: 'SUBNET', text: ({ prefix }) => prefix },
  {
    title: 'NODE',
    text: (claim) => (claim.own ? `${claim.name} (this node)` : claim.name),
    shorten: nameTruncation,
  },
  { title: 'STATE', text: ({ state }) => state },
  {
    title: 'STANDING',
    text: ({ standing }) => standing,
    format: ({ standing }) => (standing === 'winner' ? undefined : 'yellow'),
  },
  { title: 'FENCE', text: ({ fence }) => String(fence) },
  { title: 'USED', text: ({ used }) => (used ? 'yes' : 'no') },
  { title: 'CONFIRMED', text: ({ confirmedAt }) => truncateToSeconds(confirmedAt) || '-' },
]

const routeColumns: readonly TableColumn<RouteInfo>[] = [
  { title: 'PREFIX', text: ({ prefix }) => prefix },
  { title: 'NODE', text: (route) => route.name || '-', shorten: nameTruncation },
  {
    title: 'WANTED',
    text: (route) => formatWantedRoute(route) || '-',
    shorten: { to: 16, keep: 'start' },
  },
  {
    title: 'KERNEL',
    text: ({ kernel }) => (kernel ? formatKernelRoute(kernel) : '-'),
    shorten: { to: 16, keep: 'start' },
  },
  {
    title: 'STATE',
    text: ({ state }) => formatRouteState(state),
    format: ({ state }) =>
      state === 'installed' ? 'green' : state === 'missing' ? 'yellow' : 'red',
  },
]

const peerColumns: readonly TableColumn<PeerInfo>[] = [
  { title: 'NAME', text: (peer) => peer.name, shorten: nameTruncation },
  {
    title: 'STATUS',
    text: (peer) => formatPeerStateInDetail(peer, Date.now()),
    format: (peer) =>
      isUnresponsive(peer)
        ? 'red'
        : peer.connected || peer.self
          ? peer.digest === 'different'
            ? 'yellow'
            : undefined
          : 'dim',
  },
  { title: 'SUBNET', text: ({ subnets }) => subnets.join(' ') || '-' },
  {
    title: 'ADDRESS',
    text: ({ address }) => multiaddrToHostAndPort(address) || '-',
    shorten: { to: 12, keep: 'start' },
  },
  { title: 'NODE ID', text: ({ node }) => node, shorten: { to: 10, keep: 'end' } },
]

/** Formats the table of network paths to other nodes, with one row per node and address family. */
function formatPathTable(hosts: readonly Pick<PeerInfo, 'name' | 'node' | 'paths'>[]): string[] {
  const rows = new Map(
    hosts.flatMap(({ name, node, paths }) =>
      paths.map((path) => [node + path.family, { name, ...path }]),
    ),
  )
  return rows.size === 0 ? [] : ['', ...formatTable([...rows.values()], pathColumns)]
}

const pathColumns: readonly TableColumn<PathInfo & { readonly name: string }>[] = [
  { title: 'TO', text: (path) => path.name, shorten: nameTruncation },
  { title: 'FAMILY', text: ({ family }) => `IPv${family}` },
  { title: 'PATH', text: describePath, shorten: { to: 16, keep: 'start' } },
  { title: 'MTU', text: ({ mtu }) => String(mtu) },
  { title: 'RTT', text: (path) => formatRtt(path) || '-' },
  { title: 'LAST ANSWER', text: (path) => formatTimeSinceLastReply(path, Date.now()) || '-' },
  {
    title: 'STATE',
    text: formatPathState,
    format: ({ state }) => (state === 'works' ? 'green' : state === 'silent' ? 'red' : 'dim'),
  },
]

/**
 * Explains why routes are missing from the kernel. Lists at most `maxReasonsShown`, so that the output fits one
 * screen.
 */
function formatMissingRouteReasons(all: readonly RouteInfo[]): string[] {
  const wrong = all.filter(({ reason }) => reason !== '')
  if (wrong.length === 0) return []
  const lines = wrong
    .slice(0, maxReasonsShown)
    .flatMap(({ reason, mend: fix }) => wrapText('  ', fix === '' ? reason : `${reason} -> ${fix}`))
  const more = wrong.length - maxReasonsShown
  if (more > 0) lines.push(`  and ${more} more: starling routes --json shows all`)
  return ['', ...lines]
}

const maxReasonsShown = 10
