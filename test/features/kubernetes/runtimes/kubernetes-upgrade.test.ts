/** Upgrades an installation of the latest release with the unedited new manifest. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  checkOutEarlierVersion,
  latestReleaseCommit,
} from '../../../../simulations/chaos/earlier-version.ts'
import { projectRoot } from '../../../project-root.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { starlingImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import {
  assertAllReachable,
  assertNoPacketLoss,
  deployWebServers,
  waitUntilAllHealthy,
} from './kubernetes-checks.ts'
import { KubernetesCluster } from './kubernetes-cluster.ts'
import { kubectlApply, webIngressPolicy } from './kubernetes-policies.ts'

const guide = readCodeBlockFromGuide.bind(null, 'docs/guides/kubernetes.md')

test('an installation keeps its nodes, subnets and key, and takes another key later', async (t) => {
  const cluster = new KubernetesCluster('upgrade', {
    proxyMode: 'iptables',
    podSubnet: '10.244.0.0/16',
  })
  t.after(() => cluster.down())
  const released = await checkOutEarlierVersion(latestReleaseCommit)
  if (!released) return t.skip('the released version is not in the history of this clone')
  await cluster.up({ [starlingImage]: projectRoot, 'starling:released': released })
  const n1 = await cluster.addWorker('n1', 1)
  await cluster.addWorker('n2', 2)
  const manifest = (
    await readFile(join(released, 'deploy/kubernetes/starling.yaml'), 'utf8')
  ).replace(/(?<=&image )starling:\S+/, 'starling:released')
  await cluster.controlPlane.write('/srv/released.yaml', manifest)
  await cluster.kubectl('apply -f released.yaml')
  await deployWebServers(cluster)
  const check = async () =>
    (await waitUntilAllHealthy(cluster)).map(({ node, claims, admission }) => ({
      node,
      claims,
      admission,
    }))
  const before = await check()
  assert.deepEqual(
    before.map(({ admission }) => admission),
    ['key', 'key'],
  )
  const storedKey = () => cluster.kubectl('-n starling get secrets -o jsonpath={.items..data}')
  const releasedKey = await storedKey()
  assert.notEqual(releasedKey, '')

  await assertNoPacketLoss(cluster, () => cluster.controlPlane.sh(guide('Install')))
  assert.deepEqual(await check(), before)
  assert.equal(await storedKey(), releasedKey)

  await cluster.addWorker('n3', 1)
  await deployWebServers(cluster)
  await assertAllReachable(cluster)
  await kubectlApply(cluster, [webIngressPolicy(n1)])

  // The commands must replace a key that exists.
  await cluster.controlPlane.sh(guide('Settings', 1).replace(/.*delete pods.*/, ''))
  const firstKey = await storedKey()
  await cluster.controlPlane.sh(guide('Settings', 1))
  assert.notEqual(await storedKey(), firstKey)
  await eventually(n1.machine, 'starling policy', /isolated.*NetworkPolicy default\/server/)
  assert.deepEqual((await check()).slice(0, 2), before)

  // That key goes with the namespace, while the nodes keep their state.
  await cluster.kubectl('delete -f deploy/kubernetes/starling.yaml')
  await cluster.controlPlane.sh(guide('Install'))
  assert.deepEqual((await check()).slice(0, 2), before)
})
