/**
 * In the built package, this file takes the place of `agent-command.ts`. It runs the bundled agent with V8's code
 * cache from an earlier run, which saves a fifth of the start-up time. Node's own compile cache would save less,
 * because it omits the functions that V8 compiles only on their first call.
 */

import { readFileSync } from 'node:fs'
import { createRequire, getCompileCacheDir } from 'node:module'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { constants, Script } from 'node:vm'
import { crc32 } from 'node:zlib'
import { replaceFileAtomically } from '../adapters/host/atomic-file.ts'
import type { AgentExitCodeOrSignal } from './hooks.ts'

const bundleFileName = 'agent.js'
/**
 * Delay before the code cache is saved. By then start-up is complete, but V8 has not yet discarded the compiled
 * start-up code.
 */
const saveCodeCacheDelayMs = 5_000
const headerBytes = 8

/**
 * The exports of the bundled agent script. The list of features is built into the bundle, so `runAgentCommand` does not
 * take it as an argument.
 */
interface AgentBundleExports {
  runAgentCommand(args: readonly string[], stop: AbortSignal): Promise<AgentExitCodeOrSignal>
}

export const runAgentCommand: AgentBundleExports['runAgentCommand'] = async (args, stop) => {
  const { script, filename, missing } = compileBundle()
  let isStarted = false
  const start = setTimeout(() => {
    isStarted = true
    if (missing.afterStart) void saveCodeCache(missing.afterStart, script.createCachedData())
    // By default, garbage may take three times as much as live data. The flag comes last, because V8 refuses code
    // that was cached under other flags.
    setFlagsFromString('--heap-growing-percent=50')
  }, saveCodeCacheDelayMs)
  const outcome = await runAsCommonJsModule(script, filename).runAgentCommand(args, stop)
  clearTimeout(start)
  // Save the code cache now if the agent exited before the timer above could save it. This happens when the agent is
  // run during a container image build.
  if (missing.atExit && !isStarted) await saveCodeCache(missing.atExit, script.createCachedData())
  return outcome
}

/** Also returns the cache files that are still to be written. The cached code takes 4 MB, so it must not outlive this call. */
function compileBundle(): {
  script: Script
  filename: string
  missing: Record<'afterStart' | 'atExit', CodeCacheFile | undefined>
} {
  const filename = join(import.meta.dirname, bundleFileName)
  // The build emits only single-byte characters, so the script can be read as latin1.
  const source = readFileSync(filename, 'latin1')
  const directory = getCompileCacheDir()
  // Store V8's code cache in Node's compile cache directory, which is specific to the Node version and flags.
  const atExit = directory
    ? { path: join(directory, bundleFileName), checksum: crc32(source) }
    : undefined
  const afterStart = atExit && { ...atExit, path: `${atExit.path}-start` }
  const startupCache = afterStart && readCodeCache(afterStart)
  const cachedData = startupCache ?? (atExit && readCodeCache(atExit))
  const script = new Script(source, {
    filename,
    ...(cachedData ? { cachedData } : {}),
    importModuleDynamically: constants.USE_MAIN_CONTEXT_DEFAULT_LOADER,
  })
  const isAccepted = cachedData && !script.cachedDataRejected
  const missing = {
    afterStart: isAccepted && startupCache ? undefined : afterStart,
    atExit: isAccepted ? undefined : atExit,
  }
  return { script, filename, missing }
}

/** Runs the agent's compiled script as a CommonJS module, and returns its exports. */
function runAsCommonJsModule(script: Script, filename: string): AgentBundleExports {
  const module = { exports: {} as AgentBundleExports }
  const run = script.runInThisContext() as (...words: unknown[]) => void
  run(module.exports, createRequire(filename), module, filename, import.meta.dirname)
  return module.exports
}

interface CodeCacheFile {
  readonly path: string
  /** The checksum of the script's source, to detect a stale cache. V8 itself compares only the source's length. */
  readonly checksum: number
}

function readCodeCache({ path, checksum }: CodeCacheFile): Buffer | undefined {
  try {
    const bytes = readFileSync(path)
    const data = bytes.subarray(headerBytes)
    // Verify the checksum of the cached code, because a host crash may have truncated the file. V8 does not check this
    // itself.
    return bytes.subarray(0, headerBytes).equals(buildCacheHeader(checksum, data))
      ? data
      : undefined
  } catch {
    return undefined
  }
}

/** Saves V8's code cache to disk. Ignores errors, because the agent also works without the cache. */
const saveCodeCache = ({ path, checksum }: CodeCacheFile, data: Buffer): Promise<void> =>
  replaceFileAtomically(path, Buffer.concat([buildCacheHeader(checksum, data), data]), 0o644).catch(
    () => undefined,
  )

function buildCacheHeader(checksum: number, data: Buffer): Buffer {
  const header = Buffer.alloc(headerBytes)
  header.writeUInt32BE(checksum)
  header.writeUInt32BE(crc32(data), 4)
  return header
}
