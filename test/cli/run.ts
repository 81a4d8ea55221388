/** Runs the `starling` CLI as a child process. */

import { type ChildProcessByStdio, spawn } from 'node:child_process'
import type { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'

export interface CliResult {
  readonly code: number | null
  readonly out: string
  readonly err: string
}

export type CliProcess = ChildProcessByStdio<null, Readable, Readable>

/** The program under test: the TypeScript sources, unless LAB_PROGRAM points to a build. */
export const programUnderTest =
  process.env.LAB_PROGRAM ?? fileURLToPath(new URL('../../src/starling.ts', import.meta.url))

/**
 * Pass on the compile cache that `npm test` sets. Tests start hundreds of these processes, which would otherwise spend
 * most of their time compiling.
 */
const { PATH, NODE_COMPILE_CACHE } = process.env
const inheritedEnv = { PATH, ...(NODE_COMPILE_CACHE === undefined ? {} : { NODE_COMPILE_CACHE }) }

export function startCli(args: readonly string[], env: Record<string, string> = {}): CliProcess {
  return spawn(process.execPath, [programUnderTest, ...args], {
    env: { ...inheritedEnv, ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
}

export async function runCliProcess(
  args: readonly string[],
  env: Record<string, string> = {},
): Promise<CliResult> {
  const child = startCli(args, env)
  const code = new Promise<number | null>((resolve) => child.once('close', resolve))
  const [out, err] = await Promise.all([text(child.stdout), text(child.stderr)])
  return { code: await code, out, err }
}
