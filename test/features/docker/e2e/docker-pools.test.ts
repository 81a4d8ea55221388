/** Lets a real dockerd choose networks from its default pools, which lie inside the pool of a plain agent. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LabDockerd, requireDocker } from '../../../../simulations/lab/dockerd.ts'
import { fetchProblems, subnetOf, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'

test("Docker gives no new network another host's addresses", async () => {
  await requireDocker()
  await withLab('docker-pools', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    // With subnets of this size, the second host gets what the 65th otherwise does.
    for (const host of [h1, h2]) {
      await host.startAgent(['--seed', h1.address, '--prefix-length', '16'])
      await waitUntilReady([host])
    }
    assert.equal(await subnetOf(h2), '172.17.0.0/16')
    const isReserved = async () => /unreachable 172\.17\./.test(await h1.ip('route'))
    await until('the subnet has its second route', isReserved)
    const dockerd = new LabDockerd(h1)
    try {
      await dockerd.createMountNamespace()
      await dockerd.start()
      await dockerd.docker.run('network', 'create', 'own')
      assert.match(await h1.ip('route'), /^172\.18\.0\.0\/16 dev br-/m)
      assert.match(await h1.ip('route get 172.17.0.2'), new RegExp(`via ${h2.address} `))
      await h1.waitForNote('excluded')
      assert.deepEqual(await fetchProblems(h1), new Map())
      await h2.cli('leave')
      await until('the second route goes', async () => !(await isReserved()))
    } finally {
      await dockerd.remove()
    }
  })
})
