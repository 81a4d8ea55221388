/** Provides a host's settings and key in a temporary directory, for the commands that change them. */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { clusterKeyFromHex } from '../../src/wire/cluster-key.ts'
import type { SettingInfo } from '../../src/wire/proto/starling.ts'
import { type FakeAgent, healthyView, startFakeAgent } from './fake-agent.ts'
import { type CliResult, runCliProcess } from './run.ts'

export const initialClusterKey = '12'.repeat(32)

export class SettingsFixture {
  readonly directory = mkdtempSync(join(tmpdir(), 'starling-settings-'))
  readonly file = join(this.directory, 'starling.yaml')
  readonly keyFile = join(this.directory, 'cluster.key')
  readonly #t: Pick<TestContext, 'after'>

  constructor(t: Pick<TestContext, 'after'>, extraYaml = '') {
    this.#t = t
    writeFileSync(this.keyFile, `${initialClusterKey}\n`, { mode: 0o600 })
    const text = `clusterKeyFile: ${this.keyFile}\nstateDir: ${this.directory}\n${extraYaml}`
    writeFileSync(this.file, text, { mode: 0o640 })
    t.after(() => rmSync(this.directory, { recursive: true, force: true }))
  }

  get text(): string {
    return readFileSync(this.file, 'utf8')
  }

  get key(): string {
    return readFileSync(this.keyFile, 'utf8').trim()
  }

  /** Starts a fake agent that reports having loaded the settings file, plus the settings in `extraSettings`. */
  async startAgent(extraSettings: readonly SettingInfo[] = []): Promise<FakeAgent> {
    const read = { key: 'clusterKeyFile', values: [this.keyFile], from: 'file' }
    const settings = [{ ...read, where: `${this.file}:1` }, ...extraSettings]
    const view = { ...healthyView(), keyIds: [clusterKeyFromHex(this.key).id] }
    const agent = await startFakeAgent(view, this.directory, () => [], settings)
    this.#t.after(() => agent.stop())
    return agent
  }

  run(args: readonly string[], env: Record<string, string> = {}): Promise<CliResult> {
    const socket = join(this.directory, 'starling.sock')
    return runCliProcess(args, { STARLING_CONFIG: this.file, STARLING_SOCKET: socket, ...env })
  }
}
