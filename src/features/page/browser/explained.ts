/**
 * Fetches the explanation of the selected address, prefix or node. The selection is kept in the URL fragment, so that
 * it can be shared.
 */

import { signal } from '@preact/signals'
import type { ExplainPrefixResponse, ExplainResponse } from '../../../wire/proto/starling.ts'
import { shownSnapshot } from './follow.ts'

export type ExplanationState =
  | { readonly kind: 'nothing' }
  | { readonly kind: 'asking'; readonly of: string }
  | { readonly kind: 'problem'; readonly of: string; readonly problem: string }
  | { readonly kind: 'node'; readonly of: string; readonly nodes: readonly string[] }
  | Answered<'prefix', ExplainPrefixResponse>
  | Answered<'address', ExplainResponse>

interface Answered<Kind, Answer> {
  readonly kind: Kind
  readonly of: string
  readonly at: number
  readonly answer: Answer
}

export const currentExplanation = signal<ExplanationState>({ kind: 'nothing' })

export function showExplanation(of: string): void {
  const wanted = `#${encodeURIComponent(of)}`
  if (location.hash === wanted) void ask(of)
  else location.hash = wanted
}

export function watchUrlFragment(): void {
  const refresh = (): void => {
    const of = decoded(location.hash.slice(1))
    if (of !== '') void ask(of)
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

async function ask(of: string): Promise<void> {
  const nodes = nodesNamed(of)
  if (nodes.length > 0) {
    currentExplanation.value = { kind: 'node', of, nodes }
    return
  }
  const asking: ExplanationState = { kind: 'asking', of }
  currentExplanation.value = asking
  const answer = await answerTo(of)
  // Discard the answer if the user has selected something else in the meantime.
  if (currentExplanation.value === asking) currentExplanation.value = answer
}

async function answerTo(of: string): Promise<ExplanationState> {
  try {
    const response = await fetch(`api/explain?of=${encodeURIComponent(of)}`)
    const answer = (await response.json()) as { problem?: string }
    if (answer.problem !== undefined) return { kind: 'problem', of, problem: answer.problem }
    const at = Date.now()
    return of.includes('/')
      ? { kind: 'prefix', of, at, answer: answer as unknown as ExplainPrefixResponse }
      : { kind: 'address', of, at, answer: answer as unknown as ExplainResponse }
  } catch {
    return { kind: 'problem', of, problem: 'The agent does not answer.' }
  }
}

/** Searches by id, then by name. Several nodes may have the same name. */
function nodesNamed(of: string): readonly string[] {
  const { nodes } = shownSnapshot.peek().lists
  if (nodes.has(of)) return [of]
  return [...nodes.values()].filter(({ name }) => name === of).map(({ node }) => node)
}

function decoded(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return ''
  }
}
