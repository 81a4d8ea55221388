/**
 * Fetches the explanation of the selected address, prefix or name. The selection is kept in the URL fragment, so that
 * it can be shared.
 */

import { signal } from '@preact/signals'
import type { WebPageExplanation } from '../messages.ts'

export interface ExplanationState {
  readonly of: string
  /** Absent until the agent has answered. */
  readonly answer?: WebPageExplanation & { readonly at: number }
}

export const currentExplanation = signal<ExplanationState>({ of: '' })

const timeoutMs = 25_000
let pending = new AbortController()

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
  refresh()
}

async function loadExplanation(of: string): Promise<void> {
  pending.abort()
  pending = new AbortController()
  const asking = { of }
  currentExplanation.value = asking
  const signal = AbortSignal.any([pending.signal, AbortSignal.timeout(timeoutMs)])
  const answer: WebPageExplanation = await fetch(`api/explain?of=${encodeURIComponent(of)}`, {
    signal,
  })
    .then((response) => response.json())
    .catch(() => ({ problem: 'The agent does not answer.' }))
  // The user may have selected something else in the meantime.
  if (currentExplanation.value === asking)
    currentExplanation.value = { of, answer: { ...answer, at: Date.now() } }
}

function decodeUriOrEmpty(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return ''
  }
}
