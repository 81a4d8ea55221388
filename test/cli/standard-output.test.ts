/** Tests that a command fails if its output is cut short. */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { projectRoot } from '../project-root.ts'

function runInShell(script: string) {
  using directory = mkdtempDisposableSync(join(tmpdir(), 'starling-output-'))
  const starling = [process.execPath, join(projectRoot, 'src/starling.ts')]
  const options = { cwd: directory.path, encoding: 'utf8' } as const
  const { status, stderr } = spawnSync('sh', ['-c', script, 'sh', ...starling], options)
  return {
    status,
    stderr,
    size: statSync(join(directory.path, 'out'), { throwIfNoEntry: false })?.size,
  }
}

test('a write that ends early fails the command', () => {
  const whole = runInShell('"$@" completion bash > out')
  assert.deepEqual([whole.status, Number(whole.size) > 512], [0, true])
  assert.deepEqual(runInShell('ulimit -f 1; "$@" completion bash > out'), {
    status: 1,
    stderr: 'starling: cannot write the output (EFBIG): check its disk\n',
    size: 512,
  })
})

test('a write that is refused fails the command in one line', () => {
  const { status, stderr } = runInShell('"$@" completion bash > /dev/full')
  assert.deepEqual(
    [status, stderr],
    [1, 'starling: cannot write the output (ENOSPC): check its disk\n'],
  )
})
