/** Tests an agent that is the main process of a container, whose other processes end when it does. */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { executable } from '../../simulations/lab/host.ts'
import { childPidsOf } from '../../simulations/lab/processes.ts'
import { withLab } from './lab.ts'

for (const hasOwnPids of [true, false]) {
  test(`an agent ${hasOwnPids ? 'that is PID 1' : "among the host's processes"} lets the leave command end first`, () =>
    withLab('contained', async (lab) => {
      const host = await lab.addHost()
      const program = join(lab.directory, 'contained')
      await mkdir(lab.directory, { recursive: true })
      const container = `unshare ${hasOwnPids ? '--pid --fork --kill-child --mount-proc' : '--mount'}`
      await writeFile(program, `#!/bin/sh\nexec ${container} ${executable} "$@"\n`, { mode: 0o755 })
      await host.startAgent([], program)
      await host.waitForNote('claim-confirmed')
      const [agent] = hasOwnPids ? childPidsOf(host.agentPid ?? 0) : [host.agentPid]
      // Works like `docker exec`. The sleep stands for a client that ends slowly.
      const isRunning = `test -e /proc/${hasOwnPids ? 1 : agent}/ns/mnt`
      const leave = `${process.execPath} ${executable} leave --socket ${host.socket} && sleep 0.5 && ${isRunning}`
      const inside = ['--target', `${agent}`, '--pid', '--mount', 'sh', '-c', leave]
      const { status, signal, stderr } = spawnSync('nsenter', inside, { encoding: 'utf8' })
      assert.deepEqual([status, signal, stderr], [0, null, ''])
      assert.equal(await host.waitForAgentExit(), 0)
    }))
}
