/** Shared plumbing for commands: calls the agent, prints the result and determines the exit code. */

import { readFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ApiClient } from '../api/client.ts'
import { toPrintable } from '../core/text/printable.ts'
import type { FailureCode } from '../core/vocabulary/note.ts'
import { CodedError, errorCodeOf } from '../ports/errors.ts'
import type { RpcMethods } from '../wire/proto/starling.ts'
import { type CliFeatures, loadFeatureProtos } from './feature.ts'

/** The exit codes of all commands, as documented in docs/reference/cli.md. */
export const exitCode = {
  success: 0,
  /** The agent refused, or reports a problem. */
  failed: 1,
  /** The command line or the configuration is invalid. starling.ts also uses this code if Node is too old. */
  usage: 2,
  /** No agent answered. */
  unreachable: 3,
} as const

/** An expected failure of a command. Like any CodedError, it is printed as one line without a stack trace. */
export class CommandError extends CodedError<FailureCode> {}

export const wrapWriteErrors = (path: string, write: () => Promise<void>): Promise<void> =>
  write().catch((thrown) => {
    const fix = process.getuid?.() === 0 ? 'check its disk and directory' : 'run it as root'
    throw new CommandError('unwritable', `cannot write ${path} (${errorCodeOf(thrown)}): ${fix}`)
  })

/** Returns no text if the file is missing, or if another user runs an agent of their own. */
export const readRootsFile = (path: string): Promise<string> =>
  readFile(path, 'utf8').catch((thrown) => {
    const code = errorCodeOf(thrown)
    if (code === 'ENOENT' || process.getuid?.() !== 0) return ''
    throw new CommandError('unreadable', `cannot read ${path} (${code}): check its disk`)
  })

export interface CommonOptions {
  readonly socket: string
  readonly json?: true
  readonly features: CliFeatures
  /** Takes the result or the failure in place of the console, for a command that runs within another. */
  readonly output?: Pick<Console, 'log' | 'error'>
}

/** Looks for `--json` in the raw command-line arguments. Used by commands that parse their flags themselves. */
export const parseJsonFlag = (args: readonly string[]): Pick<CommonOptions, 'json'> =>
  args.includes('--json') ? { json: true } : {}

/**
 * Connects to the agent and calls `useClient`, printing any failure as one line or as JSON. If no agent is running,
 * retries for up to `waitMs`. `useClient` receives the remaining time.
 */
export async function withAgentClient(
  options: CommonOptions,
  useClient: (agent: ApiClient, leftMs: number) => Promise<number>,
  waitMs = 0,
): Promise<number> {
  // Import the client lazily, because only some commands need gRPC.
  const { ApiError, withApiClient } = await import('../api/client.ts')
  const protos = await loadFeatureProtos(options.features)
  const deadline = performance.now() + waitMs
  for (;;) {
    const outcome = await withApiClient(
      options.socket,
      (agent) => useClient(agent, deadline - performance.now()),
      protos,
    )
    if (!(outcome instanceof ApiError)) return outcome
    const shouldRetry = waitMs > 0 && outcome.isAgentNotRunning
    const leftMs = deadline - performance.now()
    if (shouldRetry && leftMs > 0) await sleep(Math.min(retryIntervalMs, leftMs))
    else {
      const waited = shouldRetry ? `waited ${waitMs / 1_000} s: ` : ''
      return reportFailure(options, outcome.code, `${waited}${outcome.message}`)
    }
  }
}

/** Makes one API call and prints the response, either as JSON or formatted by `format`. */
export const callAndPrint = <Name extends keyof RpcMethods>(
  options: CommonOptions,
  name: Name,
  request: RpcMethods[Name][0],
  format: (answer: RpcMethods[Name][1]) => string,
): Promise<number> =>
  withAgentClient(options, async (agent) =>
    printResult(
      options,
      await agent.call(
        name,
        request,
        inMemoryCalls.has(name) ? queryTimeoutMs : mutatingCallTimeoutMs,
      ),
      format,
    ),
  )

/**
 * Calls that the agent answers from memory, which get the shorter timeout. Other calls change state, or query the
 * kernel or other hosts.
 */
const inMemoryCalls: ReadonlySet<keyof RpcMethods> = new Set([
  'Claims',
  'Routes',
  'Peers',
  'Leases',
])

/** Fetches the agent's status without waiting for convergence. */
export const fetchStatus = (agent: ApiClient): Promise<RpcMethods['Status'][1]> =>
  agent.call('Status', { wait: false, timeoutMs: 0 }, queryTimeoutMs)

export function reportFailure(
  { json, output = console }: Pick<CommonOptions, 'json' | 'output'>,
  code: FailureCode,
  message: string,
): number {
  if (json)
    printJson({
      error: {
        /** Stable name of the failure. */
        code,
        /** What is wrong. */
        message,
      },
    })
  output.error(`starling: ${toPrintable(message)}`)
  if (code === 'unreachable') return exitCode.unreachable
  return code === 'usage' ? exitCode.usage : exitCode.failed
}

/** Prints a command's result: as JSON with `--json`, and otherwise using `text`. Returns the exit code for success. */
export function printResult<Answer>(
  { json, output = console }: Pick<CommonOptions, 'json' | 'output'>,
  answer: Answer,
  text: string | ((answer: Answer) => string),
): number {
  if (json) printJson(answer)
  else output.log(typeof text === 'string' ? text : text(answer))
  return exitCode.success
}

/** Returns the `message` field of an agent's response, made safe for printing to a terminal. */
export const printableMessageOf = ({ message }: { readonly message: string }): string =>
  toPrintable(message)

export const printJson = (value: unknown): void => console.log(JSON.stringify(value, null, 2))

/** Timeouts for queries and for calls that change state. */
export const queryTimeoutMs = 5_000
export const mutatingCallTimeoutMs = 20_000
/** Interval between attempts to reach an agent. */
const retryIntervalMs = 50
