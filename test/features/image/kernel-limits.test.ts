import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { raiseKernelLimits } from '../../../src/features/image/kernel-limits.ts'
import { projectRoot } from '../../project-root.ts'

// These sysctls are not namespaced, so a test must not write the real ones.
test("raises the package's limits, but lowers none, and goes on after one that is hidden", async () => {
  const values = new Map([
    ['net/ipv4/neigh/default/gc_thresh2', '512'],
    ['net/ipv4/neigh/default/gc_thresh3', '100000'],
    ['net/ipv6/neigh/default/gc_thresh3', '1024'],
  ])
  const file = await readFile(join(projectRoot, 'deploy/systemd/50-starling.conf'), 'utf8')
  await raiseKernelLimits(file, {
    read: async (path) => values.get(path) ?? Promise.reject(new Error('ENOENT')),
    write: async (path, value) => void values.set(path, value),
  })
  assert.deepEqual([...values.values()], ['8192', '100000', '16384'])
})
