/** Tests a state directory without a free block: the agent has reserved room for the most important state. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { LoopDeviceDisk } from './disk.ts'
import {
  fetchProblems,
  routeDestinations,
  startHosts,
  subnetOf,
  until,
  waitForConvergence,
  withLab,
} from './lab.ts'

test('an agent that keeps restarting on a full disk keeps its subnet, and gets routes to new nodes', () =>
  withLab('full-disk', async (lab) => {
    const [first] = (await startHosts(lab, 1)) as [LabHost]
    const host = await lab.addHost()
    const disk = await LoopDeviceDisk.mount(join(host.directory, 'state'))
    try {
      const options = ['--seed', first.address]
      await host.startAgent(options)
      await host.waitForNote('claim-confirmed')
      await waitForConvergence(first, host)
      const subnet = await subnetOf(host)
      for (let start = 0; start < 3; start += 1) {
        await host.stopAgent('SIGKILL')
        await disk.fill()
        await host.startAgent(options)
        const newcomer = await lab.addHost()
        await newcomer.startAgent(options)
        await newcomer.waitForNote('claim-confirmed')
        await waitForConvergence(first, newcomer)
        const theirs = await subnetOf(newcomer)
        await until('the newcomer has a route', async () =>
          (await routeDestinations(host)).includes(theirs),
        )
        assert.equal(await subnetOf(host), subnet)
        assert.match((await fetchProblems(host)).get('check-failed') ?? '', /state-space fails/)
        await disk.fill()
        const announced = await host.cli('announce', `10.70.${start}.0/24`)
        assert.equal(announced.exitCode, 0, announced.stderr)
        for (const other of [first, newcomer]) {
          assert.ok((await routeDestinations(other)).includes(subnet))
        }
      }
      await host.stopAgent('SIGKILL')
      await disk.freeSpace()
      await host.startAgent(options)
      await waitForConvergence(first, host)
      const announced = (await routeDestinations(first)).filter((prefix) =>
        prefix.startsWith('10.70.'),
      )
      assert.deepEqual(announced, ['10.70.0.0/24', '10.70.1.0/24', '10.70.2.0/24'])
      await host.stopAgent()
    } finally {
      await disk.unmount()
    }
  }))
