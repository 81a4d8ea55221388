/** Follows docs/guides/kubernetes.md on a cluster as kubeadm sets it up, from installation to removal. */

import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import type { StatusResponse } from '../../../../src/wire/proto/starling.ts'
import { projectRoot } from '../../../project-root.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { starlingImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { assertOpenAsDocumented } from '../../../runtimes/open-by-default.ts'
import {
  assertAllReachable,
  assertNoPacketLoss,
  deployWebServers,
  podAddresses,
  runInPod,
  waitForStatus,
  waitUntilAllHealthy,
} from './kubernetes-checks.ts'
import { KubernetesCluster, type KubernetesWorker } from './kubernetes-cluster.ts'
import {
  assertNetworkPoliciesAreEnforced,
  kubectlApply,
  webIngressPolicy,
} from './kubernetes-policies.ts'

const guide = readCodeBlockFromGuide.bind(null, 'docs/guides/kubernetes.md')

describe('Kubernetes with node CIDRs in both families, and kube-proxy with iptables', () => {
  const cluster = new KubernetesCluster('kubeadm', {
    proxyMode: 'iptables',
    podSubnet: '10.244.0.0/16,fd00:244::/56',
  })
  let n1: KubernetesWorker
  let n2: KubernetesWorker
  let n3: KubernetesWorker
  const has = (code: string) => (status: StatusResponse) =>
    status.problems.some((each) => each.code === code)
  const agentPid = '$(pgrep -f "^node .*starling agent")'

  before(async () => {
    await cluster.up({ [starlingImage]: projectRoot })
    const drop = 'iptables -P FORWARD DROP; ip6tables -P FORWARD DROP'
    const legacy =
      'for each in ip{,6}tables{,-save,-restore}; do ln -s /usr/sbin/xtables-legacy-multi /usr/local/bin/$each; done'
    // As in kind, some plugins exist. The link dangles in the agent's container. The other nodes have none.
    const plugins = 'cp /usr/lib/cni/loopback /opt/cni/bin; ln -s /usr/lib/cni/portmap /opt/cni/bin'
    n1 = await cluster.addWorker('n1', 1, `${drop}; ${plugins}`)
    // kubespray gives the directories to another user.
    n2 = await cluster.addWorker('n2', 1, 'chown 1000:1000 /opt/cni/bin /etc/cni/net.d')
    n3 = await cluster.addWorker(`n3${'.a-long-domain'.repeat(6)}`, 2, `${legacy}; ${drop}`)
    const conditions = [{ type: 'NetworkUnavailable', status: 'True', reason: 'NoRouteCreated' }]
    await cluster.kubectl(
      `patch node n2 --subresource status -p '${JSON.stringify({ status: { conditions } })}'`,
    )
  })
  after(() => cluster.down())

  it("is installed by the unedited manifest, with a key, the cluster's pools and each Node's podCIDRs", async () => {
    await cluster.controlPlane.sh(guide('Install'))
    for (const [at, { admission, claims }] of (await waitUntilAllHealthy(cluster)).entries()) {
      const { spec } = await cluster.node(cluster.workers[at] as KubernetesWorker)
      assert.equal(admission, 'key')
      assert.deepEqual(
        claims.map(({ prefix }) => prefix),
        spec?.podCIDRs,
      )
      assert.deepEqual(
        claims.map(({ pool }) => pool.split(' ')[0]),
        ['10.244.0.0/16', 'fd00:244::/56'],
      )
    }
    assert.match(
      await cluster.controlPlane.sh(guide('Check a node', 0, { POD: 'daemonset/starling' })),
      /^OK /,
    )
    assert.match(await n1.machine.sh(`starling explain ${n3.name}`), new RegExp(n3.address))
  })

  it('carries traffic to Pods, ClusterIPs, NodePorts and hostPorts', async () => {
    await deployWebServers(cluster)
    assert.equal(await assertAllReachable(cluster), 120)
  })

  it("explains a packet through kube-proxy's rules", async () => {
    const [from] = await podAddresses(cluster, n1)
    const [to] = await podAddresses(cluster, n3)
    assert.doesNotMatch(await n1.machine.sh(`starling explain ${from} ${to}`), /unknown/i)
  })

  it('enforces NetworkPolicies from the first moment of a Pod, also through Services', () =>
    assertNetworkPoliciesAreEnforced(cluster, { server: n1, remote: n3 }))

  it('is as open as the threat model says', async () => {
    const stranger = await cluster.lab.addHost('stranger')
    await cluster.lab.moveToLan(stranger, 1)
    await kubectlApply(cluster, [webIngressPolicy(n1)])
    await eventually(n1.machine, 'starling policy', /NetworkPolicy default\/server/)
    const [guarded] = await podAddresses(cluster, n1)
    const [container = ''] = await podAddresses(cluster, n2)
    const call = `timeout 2 wget -qO- http://${guarded}/cgi-bin/who`
    await assertOpenAsDocumented('Kubernetes', {
      address: n2.address,
      stranger,
      container,
      callGuarded: () => runInPod(cluster, n2, call).then(Boolean, () => false),
    })
    await cluster.kubectl('delete networkpolicies -l check=policy')
    await eventually(n1.machine, 'starling policy', /^(?!.*isolated)/s)
  })

  it('lets kube-proxy refuse a Service without Pods, although forwarding is opened', async () => {
    await cluster.kubectl('create service clusterip empty --tcp 80 --clusterip 10.96.9.9')
    for (const worker of [n1, n3]) {
      await eventually(worker.machine, 'iptables-save | grep -cF 10.96.9.9')
      assert.match(
        await runInPod(cluster, worker, 'timeout 20 wget 10.96.9.9 2>&1 || true'),
        /Connection refused/,
      )
    }
  })

  it('gives the agent few rights', async () => {
    const status = await n1.machine.sh(`cat /proc/${agentPid}/status`)
    // DAC_OVERRIDE, NET_ADMIN, NET_RAW and SYS_PTRACE.
    assert.match(status, /^CapBnd:\s*0*83002$/m)
    assert.match(status, /^NoNewPrivs:\s*1\nSeccomp:\s*2$/m)
    const asAgent = (words: string) =>
      cluster.kubectl(`-n starling --as system:serviceaccount:starling:starling ${words}`)
    for (const words of ['get secrets', 'create configmap starling', 'delete node n2'])
      await assert.rejects(asAgent(words), /is forbidden/)
    await assert.rejects(
      asAgent(`patch secret starling-cluster -p '{"data":{"clusterKey":null}}'`),
      /immutable/,
    )
  })

  it('loses no packet in a second apply and a rolling restart with a new setting', () =>
    assertNoPacketLoss(cluster, async () => {
      await cluster.controlPlane.sh(`${guide('Settings')}\n${guide('Install')}`)
      await waitUntilAllHealthy(cluster)
      assert.match(await n2.machine.sh('starling config'), /^logLevel +debug/m)
    }))

  it('routes and restarts an agent without the API server', () =>
    assertNoPacketLoss(cluster, async () => {
      const { incarnation } = await waitForStatus(n3, () => true)
      await cluster.controlPlane.stopDaemon('api', 'SIGKILL')
      await n3.machine.sh(`kill -9 ${agentPid}`)
      await waitForStatus(
        n3,
        (now) =>
          now.incarnation > incarnation && now.convergence.converged && now.peersConnected === 2,
      )
      await waitForStatus(n1, has('kubernetes-failed'))
      await cluster.startApiServer()
      await waitUntilAllHealthy(cluster)
    }))

  it('reports that bridged packets bypass kube-proxy', async () => {
    await n2.machine.sh('sysctl -w net.bridge.bridge-nf-call-iptables=0')
    const { problems } = await waitForStatus(n2, has('bridge-netfilter-off'))
    await n2.machine.sh(problems[0]?.mend.split('&&')[1] ?? 'false')
    await waitUntilAllHealthy(cluster)
  })

  it('brings the Pods of a node back after a power cut', async () => {
    await cluster.reboot(n2)
    const service = await cluster.kubectl('get service web-n2 -o jsonpath={.spec.clusterIP}')
    await eventually(
      cluster.controlPlane,
      `kubectl exec deployment/web-n3 -- timeout 3 wget -qO- ${service}/cgi-bin/who`,
    )
    await waitUntilAllHealthy(cluster)
  })

  it('is removed, and leaves no Pod on a node, and nothing of its own', async () => {
    await cluster.controlPlane.sh(guide('Remove starling'))
    // The Deployments have made new Pods, which wait for a network, and must be able to end.
    await cluster.kubectl('delete -f web.json --cascade=foreground --timeout 120s')
    assert.deepEqual(await cluster.pods('--all-namespaces'), [])
    for (const { machine } of cluster.workers) {
      await machine.sh(guide('Remove starling', 1))
      assert.deepEqual([await machine.host.routes(4), await machine.host.routes(6)], [[], []])
      const left = await machine.sh(
        'ip -br link; nft list ruleset; iptables-save; ls /opt/cni/bin /etc/cni/net.d',
      )
      assert.doesNotMatch(left, /starling|bandwidth/i)
    }
    const own = 'cd /opt/cni/bin; cmp loopback /usr/lib/cni/loopback; readlink portmap; ls'
    assert.equal(await n1.machine.sh(own), '/usr/lib/cni/portmap\nloopback\nportmap')
  })
})
