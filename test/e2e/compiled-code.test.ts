/** Tests the compiled code that a running agent stores. test/packaging has the cases that need no kernel. */

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { globSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { labEnvironment } from '../../simulations/lab/agent-host.ts'
import { projectRoot } from '../project-root.ts'
import { until, withLab } from './lab.ts'

test('the next agent accepts the code that a running one has stored', () =>
  withLab('compiled', async (lab) => {
    const host = await lab.addHost()
    const cache = join(lab.directory, 'cache')
    const env = { ...labEnvironment, NODE_COMPILE_CACHE: cache }
    const words = ['netns', 'exec', host.namespace, join(projectRoot, 'dist/starling.js'), 'agent']
    const paths = ['--state-dir', join(host.directory, 'state'), '--socket', host.socket]
    const stored = () => globSync('*/agent.js{,-start}', { cwd: cache })
    const agent = spawn('ip', [...words, ...paths, '--admit-anyone'], { env, stdio: 'ignore' })
    const exited = once(agent, 'exit')
    try {
      await until('the agent has stored its code', async () => stored().length > 0)
    } finally {
      agent.kill()
      await exited
    }
    const before = stored()
    // This one ends at once. If it refused the stored code, it would store its own.
    assert.equal(spawnSync('ip', [...words, '--pool', 'none'], { env }).status, 2)
    assert.deepEqual(stored(), before)
  }))
