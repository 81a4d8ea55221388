/** Follows docs/reference/by-hand.md: two hosts, a network namespace on each, and traffic between them. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { projectRoot } from '../project-root.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { eventually } from './machine.ts'
import { runOnBothMachines, withTwoMachines } from './pair.ts'

const page = 'docs/reference/by-hand.md'

test('two containers reach each other without a runtime', () =>
  withTwoMachines('byhand', {}, async (pair) => {
    const [first, second] = pair
    const text = await readFile(join(projectRoot, page), 'utf8')
    const [, keyFile] = /--cluster-key-file (\S+)/.exec(text) ?? []
    const key = await first.sh(`${readCodeBlockFromGuide(page, 'Make a key')}; cat ${keyFile}`)
    await second.sh(`echo ${key} | install -D -m 644 /dev/stdin ${keyFile}`)
    await runOnBothMachines(pair, async (machine) => {
      await machine.installStarling()
      await machine.startDaemon('agent', readCodeBlockFromGuide(page, 'Run'))
      const [, gateway = ''] =
        /gateway (\S+),/.exec(await machine.sh(readCodeBlockFromGuide(page, 'Run', 1))) ?? []
      await machine.sh(
        readCodeBlockFromGuide(page, 'Connect containers', 0, { '172.16.0.1': gateway }),
      )
    })
    const [, address] = /^(\S+) +manual/m.exec(await second.sh('starling ip list')) ?? []
    await eventually(first, `ip netns exec web busybox ping -c 1 -W 2 ${address}`)
    const warned = await runOnBothMachines(pair, async (each) =>
      (await each.readDaemonLog('agent')).includes(`chmod 600 ${keyFile}`),
    )
    assert.deepEqual(warned, [false, true])
  }))
