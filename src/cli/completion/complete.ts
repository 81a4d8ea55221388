/**
 * Implements `starling complete`, which fetches completions such as node names from the agent. Prints nothing if no
 * agent is running.
 */

import { type ApiClient, ApiError, withApiClient } from '../../api/client.ts'
import { socketPathFromEnvironment } from '../../config/socket-path.ts'
import { exitCode } from '../session.ts'
import type { DynamicCompletionKind } from './grammar.ts'

/** The timeout is short, because the user has pressed Tab and is waiting. */
const completionTimeoutMs = 1_000

export async function printCompletions(
  kind: DynamicCompletionKind,
  typedWords: readonly string[],
): Promise<number> {
  const words = await fetchCompletions(kind, typedWords, completionTimeoutMs)
  if (words.length > 0) console.log(words.join('\n'))
  return exitCode.success
}

/** Fetches completions from the agent. `typedWords` holds the words typed so far, which may include `--socket`. */
export async function fetchCompletions(
  kind: DynamicCompletionKind,
  typedWords: readonly string[],
  timeoutMs: number,
): Promise<readonly string[]> {
  const words = await withApiClient(socketFromCommandLine(typedWords), (agent) =>
    completionQueries[kind](agent, timeoutMs),
  )
  return words instanceof ApiError
    ? []
    : [...new Set(words)].filter(isShellSafe).slice(0, maxCompletions)
}

type CompletionQuery = (agent: ApiClient, timeoutMs: number) => Promise<readonly string[]>

const completionQueries: Readonly<Record<DynamicCompletionKind, CompletionQuery>> = {
  nodes: async (agent, timeoutMs) => {
    const { peers } = await agent.call('Peers', {}, timeoutMs)
    return peers.filter(({ self }) => !self).map(({ name }) => name)
  },
  announced: async (agent, timeoutMs) =>
    (await agent.call('Status', { wait: false, timeoutMs: 0 }, timeoutMs)).announced,
  places: async (agent, timeoutMs) => {
    const { peers } = await agent.call('Peers', {}, timeoutMs)
    return peers.flatMap(({ name, subnets, announced }) => [name, ...subnets, ...announced])
  },
}

/**
 * True if a completion is safe to insert into a shell's command line. Names come from other machines, so they could
 * contain shell metacharacters.
 */
const isShellSafe = (word: string): boolean => /^[A-Za-z0-9][A-Za-z0-9._:/-]*$/.test(word)

const maxCompletions = 5_000

function socketFromCommandLine(line: readonly string[]): string {
  const at = line.findIndex((word) => word === '--socket' || word.startsWith('--socket='))
  const word = line[at] ?? ''
  const given = word.includes('=') ? word.slice(word.indexOf('=') + 1) : line[at + 1]
  return (at >= 0 && given) || socketPathFromEnvironment()
}
