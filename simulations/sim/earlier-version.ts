/**
 * Makes an agent behave like a version before 0.3.0. Those versions do not support `pages` messages, which carry the
 * nodes' container lists. They read and publish the lists only as strings inside node records. They forward other
 * nodes' records unchanged.
 */

import type { EntrySigner, RecordOrTombstone, SignedEntry } from '../../src/core/records/record.ts'
import type { Effect, StoredState } from '../../src/core/vocabulary/effect.ts'
import type { AgentEvent } from '../../src/core/vocabulary/event.ts'
import type { SignedEntryWithTtl } from '../../src/core/vocabulary/sync-message.ts'

const originals = new WeakMap<SignedEntry, SignedEntry>()

export const signerThatMimicsOlderAgent =
  (signer: EntrySigner): EntrySigner =>
  (body) =>
    signer(withoutLists(body))

export const toLegacyState = ({ own, known, leases }: StoredState): StoredState => ({
  own: { ...own, entry: own.entry && toLegacyEntry(own.entry) },
  known: mapEntries(known, toLegacyEntry),
  leases,
})

/** Processes an event, and returns the effects that an agent older than 0.3.0 would produce. */
export function handleEventAsLegacyAgent(
  event: AgentEvent,
  step: (event: AgentEvent) => Effect[],
): Effect[] {
  const understood = toLegacyEvent(event)
  return understood ? step(understood).flatMap((effect) => fromLegacyEffect(effect) ?? []) : []
}

function toLegacyEvent(event: AgentEvent): AgentEvent | undefined {
  if (event.type === 'gossip-received') return { ...event, entry: toLegacyEntry(event.entry) }
  if (event.type !== 'sync-received') return event
  const { message } = event
  if (message.type === 'want-pages' || message.type === 'pages') return undefined
  if (message.type !== 'delta') return event
  return { ...event, message: { ...message, carried: mapEntries(message.carried, toLegacyEntry) } }
}

function fromLegacyEffect(effect: Effect): Effect | undefined {
  if (effect.type === 'persist-lists') return undefined
  if (effect.type === 'publish') return { ...effect, entry: originalEntryOf(effect.entry) }
  if (effect.type === 'persist-known')
    return { ...effect, known: mapEntries(effect.known, originalEntryOf) }
  if (effect.type === 'persist-own') {
    const { entry } = effect.own
    return { ...effect, own: { ...effect.own, entry: entry && originalEntryOf(entry) } }
  }
  if (effect.type !== 'send' || effect.message.type !== 'delta') return effect
  const carried = mapEntries(effect.message.carried, originalEntryOf)
  return { ...effect, message: { ...effect.message, carried } }
}

function withoutLists<B extends RecordOrTombstone>(body: B): B {
  if (body.kind !== 'record') return body
  const { lists: _, ...rest } = body
  return rest as B
}

function toLegacyEntry(entry: SignedEntry): SignedEntry {
  const seen = { ...entry, body: withoutLists(entry.body) }
  originals.set(seen, entry)
  return seen
}

const originalEntryOf = (entry: SignedEntry): SignedEntry => originals.get(entry) ?? entry

const mapEntries = (
  all: readonly SignedEntryWithTtl[],
  change: (entry: SignedEntry) => SignedEntry,
): SignedEntryWithTtl[] => all.map((carried) => ({ ...carried, entry: change(carried.entry) }))
