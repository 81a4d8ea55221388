/** Tests the fast path between a Pod of a Kubernetes node and a container of a full host. */

import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { FakeKubernetes, fakeKubernetesKey } from '../../../../simulations/lab/fake-kubernetes.ts'
import { runInNamespace } from '../../../../simulations/lab/iproute.ts'
import type { Lab } from '../../../../simulations/lab/lab.ts'
import { run } from '../../../../simulations/lab/programs.ts'
import { runShellCommand, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { connect, inJob, startContainer } from '../containers.ts'
import { addObserver, assertEndWithinTwoSeconds, nft, waitUntilOffloaded } from '../observer.ts'

const metadata = { name: 'db', namespace: 'shop', uid: 'db' }
const admitting = (cidr: string) => ({
  metadata,
  spec: { podSelector: {}, ingress: [{ from: [{ ipBlock: { cidr } }] }] },
})

test('a Pod on the fast path', (t) => withLab('fast-path-pods', (lab) => testPods(t, lab)))

async function testPods(t: TestContext, lab: Lab): Promise<void> {
  await run(['modprobe', 'br_netfilter'])
  const node = await lab.addHost()
  const other = await lab.addHost()
  const hosts = [node, other]
  for (const host of hosts) await addObserver(host)
  await using api = await FakeKubernetes.start(node, { pool: '172.16.0.0/12', prefixLength: '22' })
  const addresses = [{ type: 'InternalIP', address: other.address }]
  await api.put('nodes', [{ metadata: { name: other.name }, status: { addresses } }])
  await api.put('pods', [{ metadata, spec: { nodeName: node.name } }])
  await api.put('networkpolicies', [admitting('172.16.0.0/12')])
  await api.startAgent(['--fast-path', '--isolate', 'policies'])
  await other.startAgent([
    '--fast-path',
    '--seed',
    node.address,
    '--cluster-key',
    fakeKubernetesKey,
  ])
  await waitUntilReady(hosts)
  const pod = await startContainer(node, 'K8S_POD_NAMESPACE=shop;K8S_POD_NAME=db;K8S_POD_UID=db')

  const client = await startContainer(other, inJob('shop'))
  const twoWay = await connect(client, pod, ['tcp', 'udp'])
  // A stream whose few answers pass before the fast path has its rules never gets onto it.
  await waitUntilOffloaded(hosts, twoWay)
  const connections = [...twoWay, ...(await connect(client, pod, ['one-way']))]

  await t.test('it works on a host with 1,021 ports, and nft can list them', async () => {
    // Ports without a container behind them cost the emulator least.
    const ports = Array.from(
      { length: 1_020 },
      (_, at) => `link add veth${1e7 + at} master starling0 type veth peer name peer${at}`,
    )
    await runInNamespace(other.namespace, 'sh', '-c', `ip -batch - <<END\n${ports.join('\n')}\nEND`)
    const countPorts = async () =>
      (await nft(other, 'list ruleset')).match(/\bveth\w{8}\b/g)?.length
    await until('all ports are listed', async () => (await countPorts()) === 1_021)
    await waitUntilOffloaded(hosts, connections)
    // If the agent lost a notification of its own write, it would take that for a foreign change, and write again.
    const readHandle = () =>
      runShellCommand(other, 'nft --handle list table inet starling-fast | head -n 1')
    await until('the table is left alone', async () => {
      const before = await readHandle()
      await sleep(2_500)
      return before.includes('handle') && before === (await readHandle())
    })
  })

  await t.test('a revoked NetworkPolicy ends the connections that it has admitted', async () => {
    await waitUntilOffloaded(hosts, connections)
    await api.put('networkpolicies', [admitting('192.0.2.0/24')])
    await assertEndWithinTwoSeconds(connections)
  })

  await Promise.all([pod.talker.stop(), client.talker.stop()])
}
