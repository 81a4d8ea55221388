/** Prints an agent's steps as text: one line per event, one indented line per effect. */

import type { RouteChange, RouteTarget } from '../../../src/core/kernel/route.ts'
import type { NodeId, RecordOrTombstone } from '../../../src/core/records/record.ts'
import type { Effect } from '../../../src/core/vocabulary/effect.ts'
import type { AgentEvent } from '../../../src/core/vocabulary/event.ts'
import type { SyncMessage } from '../../../src/core/vocabulary/sync-message.ts'
import type { RecordedStep } from './harness.ts'

/**
 * Formats each event that an agent handled, followed by the effects that it emitted. Node ids are replaced by names
 * for readability.
 */
export function formatTranscript(
  steps: readonly RecordedStep[],
  names: ReadonlyMap<NodeId, string>,
  startedAt: number,
): string {
  const lines = steps.flatMap(({ at, event, effects }) => [
    `${String(Math.round(at - startedAt)).padStart(6)} ms  ${formatEvent(event)}`,
    ...effects.map((effect) => `               ${formatEffect(effect)}`),
  ])
  let text = `${lines.join('\n')}\n`
  for (const [id, name] of names) text = text.replaceAll(id, name)
  return text
}

function formatEvent(event: AgentEvent): string {
  switch (event.type) {
    case 'gossip-received':
      return `gossip from ${event.from}: ${formatEntryBody(event.entry.body)}`
    case 'sync-received':
      return `${formatSyncMessage(event.message)} from ${event.peer}`
    case 'peer-connected':
      return `connected to ${event.peer}`
    case 'kernel-dumped': {
      const { routes, links, addresses } = event.dump
      return `kernel dumped: ${routes.length} routes, ${links.length} links, ${addresses.length} addresses`
    }
    case 'kernel-changed':
      return `kernel changed: ${event.changes.map(({ type }) => type).join(', ')}`
    case 'routes-applied':
      return `routes applied: ${event.results.map(({ outcome }) => outcome).join(', ')}`
    case 'next-hops-looked-up':
      return `looked up: ${event.answers.map((a) => `${a.question.nextHop.text} dev ${a.ifindex}`).join(', ')}`
    case 'reconciled':
      return `reconciled ${event.resource}`
    case 'uplink-located':
      return `uplink located: ${event.uplink.name}`
    default:
      return event.type
  }
}

function formatEffect(effect: Effect): string {
  switch (effect.type) {
    case 'persist-own':
      return `persist-own ${effect.own.entry ? formatEntryBody(effect.own.entry.body) : 'nothing'}`
    case 'persist-known':
      return `persist-known ${effect.known.map(({ entry }) => formatEntryBody(entry.body)).join(', ')}`
    case 'publish':
      return `publish ${formatEntryBody(effect.entry.body)}`
    case 'verdict':
      return `verdict ${effect.verdict}`
    case 'send':
      return `send ${formatSyncMessage(effect.message)} to ${effect.peer}`
    case 'connect':
      return `connect ${effect.peers.map(({ id }) => id).join(', ') || 'nobody'}`
    case 'apply-routes':
      return `apply-routes ${effect.changes.map(formatRouteChange).join(', ')}`
    case 'look-up-next-hops':
      return `look-up-next-hops ${effect.questions.map(({ nextHop }) => nextHop.text).join(', ')}`
    case 'reconcile': {
      if (effect.table || effect.resource !== 'bridge')
        return `reconcile ${effect.resource}${effect.desired ? '' : ' absent'}`
      const addresses = effect.desired.addresses.map(
        ({ address, length }) => `${address.text}/${length}`,
      )
      return `reconcile bridge ${effect.desired.name} ${addresses.join(', ')}`
    }
    case 'feature':
      return `feature ${effect.effect.type}`
    case 'note':
      return `note ${Object.values(effect.note).map(String).join(' ')}`
    default:
      return effect.type
  }
}

function formatEntryBody(body: RecordOrTombstone): string {
  const { origin, version } = body
  const at = `${origin} ${version.incarnation}.${version.seqno}`
  if (body.kind === 'tombstone') return `${at} ${body.reason}`
  const claims = body.claims.map(({ prefix, state }) => `${state} ${prefix.text}`)
  return `${at} ${claims.join(', ') || 'without a claim'}`
}

function formatSyncMessage(message: SyncMessage): string {
  switch (message.type) {
    case 'summary':
      return `summary of ${message.stamps.length}`
    case 'delta':
      return `delta of ${message.carried.length}, wants ${message.want.length}`
    default:
      return message.type
  }
}

function formatRouteChange(change: RouteChange): string {
  const { text } = change.key.prefix
  return change.type === 'add'
    ? `add ${text} ${formatRouteTarget(change.target)}`
    : `remove ${text}`
}

const formatRouteTarget = (target: RouteTarget): string =>
  target.type === 'via' ? `via ${target.nextHop.text} dev ${target.ifindex}` : target.type
