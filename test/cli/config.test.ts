import assert from 'node:assert/strict'
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { runCliProcess } from './run.ts'

const directory = mkdtempSync(join(tmpdir(), 'starling-config-'))
after(() => rmSync(directory, { recursive: true }))
const key = 'ab'.repeat(32)

function file(name: string, text: string, mode = 0o600): string {
  const path = join(directory, name)
  writeFileSync(path, text)
  chmodSync(path, mode)
  return path
}

test('config prints whole values into a pipe', async () => {
  const seeds = Array.from({ length: 20 }, (_, at) => `host-${at}.example`).join(', ')
  assert.ok((await runCliProcess(['config', '--seed', seeds])).out.includes(seeds))
})

test('config warns about each file with a key that everyone can read', async () => {
  for (const [flag, text, mode, warns] of [
    ['--cluster-key-file', key, 0o644, true],
    ['--cluster-key-file', key, 0o640, false],
    ['--config', `clusterKey: ${key}`, 0o644, true],
    ['--config', 'port: 7000', 0o644, false],
  ] as const) {
    const { code, err } = await runCliProcess(['config', flag, file('given', text, mode)])
    assert.deepEqual([code, err.includes('chmod 600')], [0, warns], `${flag} ${text}`)
  }
})

test("the settings of a Kubernetes installation yield to the operator's", async () => {
  file('kubernetes.yaml', `clusterKey: ${key}\npool: [10.244.0.0/16]\nprefixLength: [24]\n`)
  const shown = async (...args: string[]) =>
    (await runCliProcess(['config', '--state-dir', directory, ...args])).out
  assert.match(await shown(), /^pool +172/m)
  assert.match(await shown('--kubernetes', '--pool', '10.244.0.0/16'), /^prefixLength +24 +file/m)
  assert.match(await shown('--kubernetes', '--pool', '10.0.0.0/9'), /^prefixLength +19 +default/m)
  assert.match(await shown('--kubernetes', '--pool', '10.0.0.0/8'), /^prefixLength +24 +default/m)
  assert.match(
    await shown('--kubernetes', '--cluster-key-file', file('key', key)),
    /^clusterKey +- /m,
  )
})
