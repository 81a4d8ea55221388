/** Runs the CNI plugin directly, without a container runtime. */

import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { builtProgram } from '../../../native/programs.ts'

export interface PluginResult {
  readonly exitCode: number | null
  readonly stdout: string
  readonly stderr: string
  readonly ms: number
}

export class PluginFixture {
  readonly directory = mkdtempSync(join(tmpdir(), 'starling-plugin-'))
  readonly socket = join(this.directory, 'cni.sock')
  readonly deleteQueueDirectory = join(this.directory, 'del')
  readonly program = builtProgram('starling-ipam')

  /** Starts the plugin with no environment other than `env` and the socket path. */
  start(env: Readonly<Record<string, string>>, program = this.program): ChildProcess {
    return spawn(program, [], {
      env: { STARLING_CNI_SOCKET: this.socket, ...env },
      stdio: ['pipe', 'pipe', 'pipe'],
    })
  }

  async run(
    env: Readonly<Record<string, string>>,
    stdin: string | Buffer = '{}',
    program = this.program,
  ): Promise<PluginResult> {
    const child = this.start(env, program)
    child.stdin?.end(stdin)
    return waitForPluginToExit(child)
  }

  remove(): void {
    rmSync(this.directory, { recursive: true, force: true })
  }
}

export async function waitForPluginToExit(child: ChildProcess): Promise<PluginResult> {
  const began = performance.now()
  assert.ok(child.stdin && child.stdout && child.stderr)
  // Ignore write errors, because the plugin may exit before reading all its input.
  child.stdin.on('error', () => {})
  const closed = once(child, 'close')
  const [stdout, stderr] = await Promise.all([text(child.stdout), text(child.stderr)])
  const [exitCode] = (await closed) as [number | null]
  return { exitCode, stdout, stderr, ms: performance.now() - began }
}
