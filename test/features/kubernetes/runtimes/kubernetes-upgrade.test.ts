/** Upgrades an installation of the last open manifest with the unedited new one. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  checkOutEarlierVersion,
  lastReleaseWithoutEncryption,
} from '../../../../simulations/chaos/earlier-version.ts'
import { projectRoot } from '../../../project-root.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { starlingImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import {
  assertAllReachable,
  assertNoPacketLoss,
  deployWebServers,
  waitForStatus,
  waitUntilAllHealthy,
} from './kubernetes-checks.ts'
import { KubernetesCluster } from './kubernetes-cluster.ts'
import { kubectlApply, webIngressPolicy } from './kubernetes-policies.ts'

const guide = readCodeBlockFromGuide.bind(null, 'docs/guides/kubernetes.md')

test('an open installation keeps its pool, subnets and admission, and takes a key later', async (t) => {
  const cluster = new KubernetesCluster('upgrade', {
    proxyMode: 'iptables',
    podSubnet: '10.244.0.0/16',
  })
  t.after(() => cluster.down())
  const released = await checkOutEarlierVersion(lastReleaseWithoutEncryption)
  if (!released) return t.skip('the released version is not in the history of this clone')
  await cluster.up({ [starlingImage]: projectRoot, 'starling:released': released })
  // The released image brings no plugins.
  const plugins = 'cp /usr/lib/cni/{bridge,loopback,portmap,bandwidth} /opt/cni/bin'
  const n1 = await cluster.addWorker('n1', 1, plugins)
  await cluster.addWorker('n2', 2, plugins)
  const manifest = (await readFile(join(released, 'deploy/kubernetes/starling.yaml'), 'utf8'))
    .replace('10.0.1.70,10.0.1.71', n1.address)
    .replace('172.16.0.0/12', '10.244.0.0/16')
    .replace('starling:0.2.0', 'starling:released')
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
    before.map(({ admission, claims }) => [admission, claims[0]?.prefix.slice(-3)]),
    Array(2).fill(['open', '/26']),
  )

  await assertNoPacketLoss(cluster, () => cluster.controlPlane.sh(guide('Install')))
  assert.deepEqual(await check(), before)

  // Seeds and pool are needless now, even for a new node.
  await cluster.kubectl('-n starling delete configmap starling')
  await cluster.addWorker('n3', 1)
  await deployWebServers(cluster)
  await kubectlApply(cluster, [webIngressPolicy(n1)])
  await waitForStatus(n1, ({ problems }) =>
    problems.some(({ code }) => code === 'policies-ignored'),
  )
  await assertAllReachable(cluster)

  // The restart for the key serves the new setting too.
  const enforce = readCodeBlockFromGuide('docs/reference/policy.md', 'Kubernetes').replace(
    /.*rollout restart.*/,
    '',
  )
  const withKey = before.map((each) => ({ ...each, admission: 'key' }))
  // The commands must replace a key that exists.
  const storedKey = () => cluster.kubectl('-n starling get secret starling -o jsonpath={.data}')
  await cluster.controlPlane.sh(guide('Settings', 1).replace(/.*delete pods.*/, ''))
  const firstKey = await storedKey()
  await cluster.controlPlane.sh(`${enforce}\n${guide('Settings', 1)}`)
  assert.notEqual(await storedKey(), firstKey)
  await eventually(n1.machine, 'starling policy', /isolated.*NetworkPolicy default\/server/)
  assert.deepEqual((await check()).slice(0, 2), withKey)

  // That key goes with the namespace, while the nodes keep their state.
  await cluster.kubectl('delete -f deploy/kubernetes/starling.yaml')
  await cluster.controlPlane.sh(guide('Install'))
  assert.deepEqual((await check()).slice(0, 2), withKey)
})
