/**
 * Summarises an event or effect as one trace line, with enough detail that runs which differ produce different traces.
 */

import type { KernelChange, RouteChange } from '../../src/core/kernel/route.ts'
import type { SignedEntry } from '../../src/core/records/record.ts'
import type { Effect } from '../../src/core/vocabulary/effect.ts'
import type { AgentEvent } from '../../src/core/vocabulary/event.ts'
import type { SyncMessage } from '../../src/core/vocabulary/sync-message.ts'

export function summariseForTrace(item: AgentEvent | Effect): string {
  switch (item.type) {
    case 'gossip-received':
      return `${item.type} ${item.id} ${formatEntry(item.entry)} from ${item.from.slice(-6)}`
    case 'sync-received':
      return `${item.type} ${formatSyncMessage(item.message)} from ${item.peer.slice(-6)}`
    case 'send':
      return `${item.type} ${formatSyncMessage(item.message)} to ${item.peer.slice(-6)}`
    case 'publish':
      return `${item.type} ${formatEntry(item.entry)}`
    case 'persist-own':
      return `${item.type} ${item.own.incarnation} ${item.own.entry ? formatEntry(item.own.entry) : ''}`
    case 'persist-known':
      return `${item.type} ${item.known.length}`
    case 'verdict':
      return `${item.type} ${item.id} ${item.verdict}`
    case 'peer-connected':
    case 'peer-disconnected':
      return `${item.type} ${item.peer.slice(-6)}`
    case 'connect':
      return `${item.type} ${item.peers.map(({ id }) => id.slice(-6)).join(' ')}`
    case 'apply-routes':
      return `${item.type} ${item.changes.map(formatRouteChange).join(' ')}`
    case 'routes-applied':
      return `${item.type} ${item.results.map(({ change, outcome }) => `${formatRouteChange(change)}:${outcome}`).join(' ')}`
    case 'kernel-dumped':
      return `${item.type} ${item.dump.routes.map(({ prefix, owned }) => `${owned ? '' : '!'}${prefix.text}`).join(' ')}`
    case 'kernel-changed':
      return `${item.type} ${item.changes.map(formatKernelChange).join(' ')}`
    case 'command':
      return `${item.type} ${item.id} ${item.command.type}`
    case 'reply':
      return `${item.type} ${item.id} ${item.result.ok ? 'ok' : item.result.code}`
    case 'note':
      return `${item.type} ${Object.values(item.note).map(String).join(' ')}`
    case 'stop':
      return `${item.type} ${item.exitCode}`
    case 'reconcile':
      return `${item.type} ${item.resource} ${item.desired ? 'present' : 'absent'}`
    case 'reconciled':
      return `${item.type} ${item.resource} ${item.outcome.error}`
    default:
      return item.type
  }
}

const formatEntry = ({ body, hash }: SignedEntry): string =>
  `${body.kind} ${body.origin.slice(-6)} ${body.version.incarnation}.${body.version.seqno} ${hash.slice(0, 8)}`

function formatSyncMessage(message: SyncMessage): string {
  switch (message.type) {
    case 'summary':
      return `${message.type} ${message.stamps.length}`
    case 'delta':
      return `${message.type} ${message.carried.map(({ entry }) => entry.hash.slice(0, 8)).join(' ')} want ${message.want.length}`
    case 'clock':
      return `${message.type} ${message.wallMs}`
    case 'path':
      return `${message.type} ${message.step} ${message.candidate}`
    case 'trust':
      return `${message.type} ${message.digest}`
    case 'nat':
      return `${message.type} ${message.outside?.text}`
    case 'welcome':
      return `${message.type} ${message.subnets.map(({ text }) => text)}`
    case 'survey':
      return `${message.type} ${message.query}`
    case 'health':
      return `${message.type} ${message.query} ${message.reports.length}`
    case 'want-pages':
    case 'pages':
      return `${message.type} ${message.id} ${message.lists.length}`
    case 'papers':
      return `${message.type} ${message.credentials.length}`
    default:
      return `${message.type} ${message.root}`
  }
}

const formatRouteChange = (change: RouteChange): string =>
  `${change.type === 'add' ? '+' : '-'}${change.key.prefix.text}`

function formatKernelChange(change: KernelChange): string {
  switch (change.type) {
    case 'route-added':
    case 'route-removed':
      return `${change.type} ${change.route.prefix.text}`
    case 'link-changed':
      return `${change.type} ${change.link.name} ${change.link.up ? 'up' : 'down'}`
    case 'link-removed':
      return `${change.type} ${change.name}`
    case 'address-added':
    case 'address-removed':
      return `${change.type} ${change.address.address.text}`
    default:
      return change.type
  }
}
