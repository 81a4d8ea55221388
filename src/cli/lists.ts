/** Implements `starling claims`, `routes` and `peers`, which print tables. */

import { pathText } from '../core/text/path.ts'
import { dialText, secondText } from '../messages/status/facts.ts'
import { answerText, pathStateText, rttText } from '../messages/status/path.ts'
import { fullPeerText, isMissed } from '../messages/status/peer.ts'
import { kernelRouteText, routeStateText, wantedText } from '../messages/status/route.ts'
import type {
  ClaimMessage,
  PathMessage,
  PeerMessage,
  RouteMessage,
} from '../wire/proto/starling.ts'
import { type Column, table, wrap } from './layout.ts'
import { ask, type Shared } from './session.ts'

export const claims = (shared: Shared): Promise<number> =>
  ask(shared, 'Claims', {}, ({ claims: all }) =>
    listText(table(all, claimColumns), 'nobody claims a subnet'),
  )

export const routes = (shared: Shared): Promise<number> =>
  ask(shared, 'Routes', {}, ({ routes: all }) =>
    listText(
      [
        ...table(all, routeColumns),
        ...pathLines(
          all.map(({ name, node, path }) => ({ name, node, paths: path ? [path] : [] })),
        ),
        ...reasons(all),
      ],
      'no routes: no other node announces any',
    ),
  )

export const peers = (shared: Shared): Promise<number> =>
  ask(shared, 'Peers', {}, ({ peers: all }) =>
    listText([...table(all, peerColumns), ...pathLines(all)], 'no nodes are known'),
  )

/** Joins the lines of a table, or returns `none` if the table has only its header. */
export const listText = (lines: readonly string[], none: string): string =>
  lines.length > 1 ? lines.join('\n') : none

const name = { to: 12, keep: 'start' } as const

const claimColumns: readonly Column<ClaimMessage>[] = [
  { title: 'SUBNET', text: ({ prefix }) => prefix },
  {
    title: 'NODE',
    text: (claim) => (claim.own ? `${claim.name} (this node)` : claim.name),
    shorten: name,
  },
  { title: 'STATE', text: ({ state }) => state },
  {
    title: 'STANDING',
    text: ({ standing }) => standing,
    format: ({ standing }) => (standing === 'winner' ? undefined : 'yellow'),
  },
  { title: 'FENCE', text: ({ fence }) => String(fence) },
  { title: 'USED', text: ({ used }) => (used ? 'yes' : 'no') },
  { title: 'CONFIRMED', text: ({ confirmedAt }) => secondText(confirmedAt) || '-' },
]

const routeColumns: readonly Column<RouteMessage>[] = [
  { title: 'PREFIX', text: ({ prefix }) => prefix },
  { title: 'NODE', text: (route) => route.name || '-', shorten: name },
  {
    title: 'WANTED',
    text: (route) => wantedText(route) || '-',
    shorten: { to: 16, keep: 'start' },
  },
  {
    title: 'KERNEL',
    text: ({ kernel }) => (kernel ? kernelRouteText(kernel) : '-'),
    shorten: { to: 16, keep: 'start' },
  },
  {
    title: 'STATE',
    text: ({ state }) => routeStateText(state),
    format: ({ state }) =>
      state === 'installed' ? 'green' : state === 'missing' ? 'yellow' : 'red',
  },
]

const peerColumns: readonly Column<PeerMessage>[] = [
  { title: 'NAME', text: (peer) => peer.name, shorten: name },
  {
    title: 'STATUS',
    text: (peer) => fullPeerText(peer, Date.now()),
    format: (peer) =>
      isMissed(peer)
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
    text: ({ address }) => dialText(address) || '-',
    shorten: { to: 12, keep: 'start' },
  },
  { title: 'NODE ID', text: ({ node }) => node, shorten: { to: 10, keep: 'end' } },
]

/** Formats the table of paths, with one row per node and address family. */
function pathLines(hosts: readonly Pick<PeerMessage, 'name' | 'node' | 'paths'>[]): string[] {
  const rows = new Map(
    hosts.flatMap(({ name, node, paths }) =>
      paths.map((path) => [node + path.family, { name, ...path }]),
    ),
  )
  return rows.size === 0 ? [] : ['', ...table([...rows.values()], pathColumns)]
}

const pathColumns: readonly Column<PathMessage & { readonly name: string }>[] = [
  { title: 'TO', text: (path) => path.name, shorten: name },
  { title: 'FAMILY', text: ({ family }) => `IPv${family}` },
  { title: 'PATH', text: pathText, shorten: { to: 16, keep: 'start' } },
  { title: 'MTU', text: ({ mtu }) => String(mtu) },
  { title: 'RTT', text: (path) => rttText(path) || '-' },
  { title: 'LAST ANSWER', text: (path) => answerText(path, Date.now()) || '-' },
  {
    title: 'STATE',
    text: pathStateText,
    format: ({ state }) => (state === 'works' ? 'green' : state === 'silent' ? 'red' : 'dim'),
  },
]

/** Explains why routes are not in the kernel, limited to one screen. */
function reasons(all: readonly RouteMessage[]): string[] {
  const wrong = all.filter(({ reason }) => reason !== '')
  if (wrong.length === 0) return []
  const lines = wrong
    .slice(0, reasonsMax)
    .flatMap(({ reason, mend: fix }) => wrap('  ', fix === '' ? reason : `${reason} -> ${fix}`))
  const more = wrong.length - reasonsMax
  if (more > 0) lines.push(`  and ${more} more: starling routes --json shows all`)
  return ['', ...lines]
}

const reasonsMax = 10
