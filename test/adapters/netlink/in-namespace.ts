/**
 * Runs a test file in its own Linux namespace. The namespace disappears with its last process, so nothing needs
 * cleaning up.
 */

import { spawn, spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'

const namespaceEnvVariable = 'TEST_NAMESPACE_OF'

/**
 * The `unshare` flags for each kind of namespace. `--pid` also mounts a new /proc, so that only the namespace's own
 * processes are visible.
 */
const unshareFlags = {
  '--net': ['--net'],
  '--mount': ['--mount'],
  '--pid': ['--pid', '--fork', '--kill-child', '--mount', '--mount-proc'],
} as const
type NamespaceKind = keyof typeof unshareFlags

/**
 * Returns true if this process is already inside the namespace. Otherwise reruns the file at `url` in a new namespace
 * and exits with its exit code. If no namespace can be created, the test fails instead of being skipped.
 */
export async function rerunInNamespace(
  url: string,
  kind: NamespaceKind = '--net',
): Promise<boolean> {
  if (process.env[namespaceEnvVariable] === url) return true
  const missing = missingRequirement(kind)
  if (missing !== undefined) {
    console.error(`tests in a namespace cannot run: ${missing}`)
    process.exit(1)
  }
  process.exit(
    await runUnderUnshare(kind, fileURLToPath(url), {
      ...process.env,
      [namespaceEnvVariable]: url,
    }),
  )
}

function missingRequirement(kind: NamespaceKind): string | undefined {
  if (process.getuid?.() !== 0) return 'they need root, to make namespaces'
  if (spawnSync('ip', ['-V']).status !== 0) return 'they need iproute2 (the command ip)'
  const probe = spawnSync('unshare', [...unshareFlags[kind], 'true'], { encoding: 'utf8' })
  if (probe.status === 0) return undefined
  return `unshare ${kind} fails: ${probe.error?.message ?? probe.stderr.trim()}`
}

/** Runs the file under `unshare`. The child inherits stdout, so the test runner counts its results as this file's. */
function runUnderUnshare(
  kind: NamespaceKind,
  file: string,
  env: NodeJS.ProcessEnv,
): Promise<number> {
  return new Promise((resolve, reject) => {
    const child = spawn(
      'unshare',
      [...unshareFlags[kind], process.execPath, ...process.execArgv, file],
      {
        stdio: 'inherit',
        env,
      },
    )
    for (const signal of ['SIGINT', 'SIGTERM'] as const) {
      process.on(signal, () => child.kill(signal))
    }
    child.on('error', reject)
    child.on('exit', (code) => resolve(code ?? 1))
  })
}
