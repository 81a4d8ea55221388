/** Tests the majority rule for reclaiming subnets. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { isHealthy, startHosts, until, waitUntilReady, withLab } from './lab.ts'

test('status says that half of a cluster reclaims nothing, and its advice frees the subnet', () =>
  withLab('reclaim', async (lab) => {
    const options = ['--reclaim-after', '5s', '--displaced-after', '5s', '--tenure-ms', '3000']
    const [host, gone] = (await waitUntilReady(await startHosts(lab, 2, options))) as [
      LabHost,
      LabHost,
    ]
    await gone.disconnect()
    await host.waitForNote('reclaim-held')
    const { stdout } = await host.cli('status')
    const advice = /h2 are not reclaimed.*1 of 2.*starling evict (\S+) for h2/
    const [, node = ''] = advice.exec(stdout.replace(/\s+/g, ' ')) ?? assert.fail(stdout)
    await host.cli('evict', node)
    await until('all is well', () => isHealthy(host))
    assert.deepEqual(await host.routes(), [])
  }))
