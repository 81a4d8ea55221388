/**
 * In the built package, this file takes the place of `agent-command.ts`. It runs the bundled agent with V8's code
 * cache from an earlier run, which saves a fifth of the start-up time. Node's own compile cache would save less,
 * because it omits the functions that V8 compiles only on their first call.
 */

import { readFileSync } from 'node:fs'
import { createRequire, getCompileCacheDir } from 'node:module'
import { join } from 'node:path'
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
  const filename = join(import.meta.dirname, bundleFileName)
  // The build emits only single-byte characters, so the script can be read as latin1.
  const source = readFileSync(filename, 'latin1')
  const directory = getCompileCacheDir()
  // Store V8's code cache in Node's compile cache directory, which is specific to the Node version and flags.
  const cacheFile = directory
    ? { path: join(directory, bundleFileName), checksum: crc32(source) }
    : undefined
  const startupCache = cacheFile && readCodeCache({ ...cacheFile, path: `${cacheFile.path}-start` })
  const cachedData = startupCache ?? (cacheFile && readCodeCache(cacheFile))
  const script = new Script(source, {
    filename,
    ...(cachedData ? { cachedData } : {}),
    importModuleDynamically: constants.USE_MAIN_CONTEXT_DEFAULT_LOADER,
  })
  const isCacheAccepted = cachedData && !script.cachedDataRejected
  const agent = runAsCommonJsModule(script, filename)
  if (!cacheFile || (isCacheAccepted && startupCache)) return agent.runAgentCommand(args, stop)

  let isStarted = false
  const start = setTimeout(() => {
    isStarted = true
    void saveCodeCache({ ...cacheFile, path: `${cacheFile.path}-start` }, script.createCachedData())
  }, saveCodeCacheDelayMs)
  const outcome = await agent.runAgentCommand(args, stop)
  clearTimeout(start)
  // Save the code cache now if the agent exited before the timer above could save it. This happens when the agent is
  // run during a container image build.
  if (!isCacheAccepted && !isStarted) await saveCodeCache(cacheFile, script.createCachedData())
  return outcome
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
