/** Follows docs/guides/kubernetes.md on a cluster without node CIDRs, whose nodes come and go. */

import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { projectRoot } from '../../../project-root.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { starlingImage } from '../../../runtimes/images.ts'
import {
  assertAllReachable,
  assertNoPacketLoss,
  deployWebServers,
  waitForStatus,
  waitUntilAllHealthy,
} from './kubernetes-checks.ts'
import { KubernetesCluster, type KubernetesWorker } from './kubernetes-cluster.ts'
import { assertNetworkPoliciesAreEnforced } from './kubernetes-policies.ts'

const guide = readCodeBlockFromGuide.bind(null, 'docs/guides/kubernetes.md')

describe('Kubernetes without node CIDRs, and kube-proxy with nftables', () => {
  const cluster = new KubernetesCluster('nodes', { proxyMode: 'nftables' })
  let n1: KubernetesWorker
  let n2: KubernetesWorker
  let n3: KubernetesWorker

  before(async () => {
    await cluster.up({ [starlingImage]: projectRoot })
    n1 = await cluster.addWorker('n1', 1)
  })
  after(() => cluster.down())

  it('is installed on its only node, and takes in others', async () => {
    // With the defaults, the last two tests would wait for a minute and a half.
    await cluster.kubectl('create namespace starling')
    await cluster.kubectl(
      '-n starling create configmap starling --from-literal=STARLING_{TENURE,JOIN_TIMEOUT}_MS=10s',
    )
    await cluster.controlPlane.sh(guide('Install'))
    const [alone] = await waitUntilAllHealthy(cluster)
    assert.deepEqual([alone?.admission, alone?.claims[0]?.prefix], ['key', '172.16.0.0/22'])
    n2 = await cluster.addWorker('n2', 1)
    n3 = await cluster.addWorker('n3', 2)
    await waitUntilAllHealthy(cluster)
  })

  it('carries traffic to Pods, ClusterIPs, NodePorts and hostPorts', async () => {
    await deployWebServers(cluster)
    assert.equal(await assertAllReachable(cluster), 120)
  })

  it('enforces NetworkPolicies from the first moment of a Pod, also through Services', () =>
    assertNetworkPoliciesAreEnforced(cluster, { server: n1, remote: n3 }))

  it('loses no packet while the pool is widened', () =>
    assertNoPacketLoss(cluster, async () => {
      await cluster.controlPlane.sh(
        readCodeBlockFromGuide('docs/reference/kubernetes.md', 'Widen the pool', 0, {
          '"POOL"': '"172.0.0.0/11"',
        }),
      )
      for (const { claims } of await waitUntilAllHealthy(cluster))
        assert.deepEqual([claims[0]?.pool, claims[0]?.prefix.slice(-3)], ['172.0.0.0/11', '/22'])
    }))

  it('keeps a new node from becoming an island after the first ones are gone', async () => {
    for (const worker of [n1, n2]) {
      await cluster.controlPlane.sh(guide('Remove a node', 0, { NODE: worker.name }))
      await cluster.powerOff(worker)
    }
    const block = 'OUTPUT -p tcp -m multiport --ports 7871 -j DROP'
    const n4 = await cluster.addWorker('n4', 1, `iptables -A ${block}`)
    const held = await waitForStatus(n4, ({ problems }) =>
      problems.some(({ code }) => code === 'join-held'),
    )
    assert.deepEqual(held.claims, [])
    assert.match(await cluster.kubectl('get node n4'), / NotReady /)
    await n4.machine.sh(`iptables -D ${block}`)
    await deployWebServers(cluster)
    await assertAllReachable(cluster)
    const { claims } = await waitForStatus(n4, () => true)
    assert.equal(claims[0]?.prefix, '172.0.0.0/22', 'a subnet in the added part of the pool')
  })

  it('evicts the deleted Nodes, although they were the majority', async () => {
    await waitUntilAllHealthy(cluster)
    assert.equal((await n3.machine.host.routes()).length, 1)
  })
})
