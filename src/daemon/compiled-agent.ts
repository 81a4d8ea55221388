/**
 * Replaces `agent-command.ts` in dist/, where the agent is a single script. Runs it with the code that V8 compiled in
 * an earlier run. Node's own cache lacks the functions that a start calls, and compiling them takes a fifth of the
 * start.
 */

import { readFileSync } from 'node:fs'
import { createRequire, getCompileCacheDir } from 'node:module'
import { join } from 'node:path'
import { constants, Script } from 'node:vm'
import { crc32 } from 'node:zlib'
import { replaceFile } from '../adapters/host/whole-file.ts'
import type { Outcome } from './hooks.ts'

const name = 'agent.js'
/** By then the start is complete, and V8 has not yet discarded functions that are no longer called. */
const startedMs = 5_000
const headerBytes = 8

/** The script has its own list of features. */
interface Agent {
  agentCommand(args: readonly string[], stop: AbortSignal): Promise<Outcome>
}

export const agentCommand: Agent['agentCommand'] = async (args, stop) => {
  const filename = join(import.meta.dirname, name)
  // The build writes one byte per character.
  const source = readFileSync(filename, 'latin1')
  const directory = getCompileCacheDir()
  // Next to Node's own cache, in a folder for this version of Node and its options.
  const kept = directory ? { path: join(directory, name), checksum: crc32(source) } : undefined
  const ofStart = kept && read({ ...kept, path: `${kept.path}-start` })
  const cachedData = ofStart ?? (kept && read(kept))
  const script = new Script(source, {
    filename,
    ...(cachedData ? { cachedData } : {}),
    importModuleDynamically: constants.USE_MAIN_CONTEXT_DEFAULT_LOADER,
  })
  const isKnown = cachedData && !script.cachedDataRejected
  const agent = exportsOf(script, filename)
  if (!kept || (isKnown && ofStart)) return agent.agentCommand(args, stop)

  let isStarted = false
  const start = setTimeout(() => {
    isStarted = true
    void keep({ ...kept, path: `${kept.path}-start` }, script.createCachedData())
  }, startedMs)
  const outcome = await agent.agentCommand(args, stop)
  clearTimeout(start)
  // When an image is built, the agent only runs its first lines.
  if (!isKnown && !isStarted) await keep(kept, script.createCachedData())
  return outcome
}

/** Runs the script as a function with the parameters of a CommonJS module. */
function exportsOf(script: Script, filename: string): Agent {
  const module = { exports: {} as Agent }
  const run = script.runInThisContext() as (...words: unknown[]) => void
  run(module.exports, createRequire(filename), module, filename, import.meta.dirname)
  return module.exports
}

interface Kept {
  readonly path: string
  /** Checksum of the source. V8 itself compares only the length. */
  readonly checksum: number
}

function read({ path, checksum }: Kept): Buffer | undefined {
  try {
    const bytes = readFileSync(path)
    const data = bytes.subarray(headerBytes)
    // V8 does not verify the data, and a crash of the host may have truncated it.
    return bytes.subarray(0, headerBytes).equals(headerOf(checksum, data)) ? data : undefined
  } catch {
    return undefined
  }
}

/** The cache is optional, so errors are ignored. */
const keep = ({ path, checksum }: Kept, data: Buffer): Promise<void> =>
  replaceFile(path, Buffer.concat([headerOf(checksum, data), data]), 0o644).catch(() => undefined)

function headerOf(checksum: number, data: Buffer): Buffer {
  const header = Buffer.alloc(headerBytes)
  header.writeUInt32BE(checksum)
  header.writeUInt32BE(crc32(data), 4)
  return header
}
