/**
 * Fetches the explanation of the selected address, prefix or node. The selection is kept in the URL fragment, so that
 * it can be shared.
 */

import { signal } from '@preact/signals'
import type { ExplainPrefixResponse, ExplainResponse } from '../../../wire/proto/starling.ts'
import { shownSnapshot } from './subscription.ts'

export type ExplanationState =
  | { readonly kind: 'nothing' }
  | { readonly kind: 'asking'; readonly of: string }
  | { readonly kind: 'problem'; readonly of: string; readonly problem: string }
  | { readonly kind: 'node'; readonly of: string; readonly nodes: readonly string[] }
  | LoadedExplanation<'prefix', ExplainPrefixResponse>
  | LoadedExplanation<'address', ExplainResponse>

interface LoadedExplanation<Kind, Answer> {
  readonly kind: Kind
  readonly of: string
  readonly at: number
  readonly answer: Answer
}

export const currentExplanation = signal<ExplanationState>({ kind: 'nothing' })

export function showExplanation(subject: string): void {
  const wanted = `#${encodeURIComponent(subject)}`
  if (location.hash === wanted) void loadExplanation(subject)
  else location.hash = wanted
}

export function watchUrlFragment(): void {
  const refresh = (): void => {
    const of = decodeUriOrEmpty(location.hash.slice(1))
    if (of !== '') void loadExplanation(of)
  }
  addEventListener('hashchange', refresh)
  // Handle the initial URL fragment only once the first snapshot of the agent's state has arrived. The fragment may
  // name a node, and nodes are looked up in the snapshot.
  const stop = shownSnapshot.subscribe(({ head }) => {
    if (!head) return
    queueMicrotask(() => stop())
    refresh()
  })
}

async function loadExplanation(subject: string): Promise<void> {
  const nodes = findNodesByIdOrName(subject)
  if (nodes.length > 0) {
    currentExplanation.value = { kind: 'node', of: subject, nodes }
    return
  }
  const asking: ExplanationState = { kind: 'asking', of: subject }
  currentExplanation.value = asking
  const answer = await fetchExplanation(subject)
  // Discard the answer if the user has selected something else in the meantime.
  if (currentExplanation.value === asking) currentExplanation.value = answer
}

async function fetchExplanation(subject: string): Promise<ExplanationState> {
  try {
    const response = await fetch(`api/explain?of=${encodeURIComponent(subject)}`)
    const answer = (await response.json()) as { problem?: string }
    if (answer.problem !== undefined)
      return { kind: 'problem', of: subject, problem: answer.problem }
    const at = Date.now()
    return subject.includes('/')
      ? { kind: 'prefix', of: subject, at, answer: answer as unknown as ExplainPrefixResponse }
      : { kind: 'address', of: subject, at, answer: answer as unknown as ExplainResponse }
  } catch {
    return { kind: 'problem', of: subject, problem: 'The agent does not answer.' }
  }
}

/** Searches by id, then by name. Several nodes may have the same name. */
function findNodesByIdOrName(idOrName: string): readonly string[] {
  const { nodes } = shownSnapshot.peek().lists
  if (nodes.has(idOrName)) return [idOrName]
  return [...nodes.values()].filter(({ name }) => name === idOrName).map(({ node }) => node)
}

function decodeUriOrEmpty(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return ''
  }
}
