/** Runs Pods on two real nodes behind a router, each with a played API server that knows no Pod's address. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConnectivityTester } from '../../../../simulations/lab/connectivity-tester.ts'
import {
  FakeKubernetes,
  type KubernetesApiObject,
  type KubernetesResourcePlural,
} from '../../../../simulations/lab/fake-kubernetes.ts'
import { fetchProblems, runShellCommand, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { manyIpBlocks, manyPorts } from '../large-policies.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests, eventually } from './containers.ts'

const metadata = (name: string) => ({ name, namespace: 'shop', uid: name, labels: { app: name } })
const selecting = (app: string) => ({ podSelector: { matchLabels: { app } } })
const policyOf = (name: string, rule: object) => ({
  metadata: metadata(name),
  spec: { ...selecting(name), ingress: [rule] },
})

test('Pods of two nodes', (t) =>
  withLab('nodes', async (lab) => {
    for (const lan of [1, 2]) await lab.addLan(lan)
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const addresses = [await lab.moveToLan(h1, 1), await lab.moveToLan(h2, 2)]
    const settings = { pool: '172.16.0.0/12', prefixLength: '22', isolate: 'policies' }
    await using first = await FakeKubernetes.start(h1, settings)
    await using second = await FakeKubernetes.start(h2, settings)
    const put = <T extends KubernetesApiObject>(
      plural: KubernetesResourcePlural,
      objects: readonly T[],
    ) => Promise.all([first, second].map((api) => api.put(plural, objects)))
    await put(
      'nodes',
      addresses.map((address, at) => ({
        metadata: { name: `h${at + 1}` },
        status: { addresses: [{ type: 'InternalIP', address }] },
      })),
    )
    const places = { db: 'h1', api: 'h1', web: 'h2', other: 'h2' }
    await put(
      'pods',
      Object.entries(places).map(([name, nodeName]) => ({
        metadata: metadata(name),
        spec: { nodeName },
      })),
    )
    await put('networkpolicies', [policyOf('db', { from: [selecting('web')] })])
    for (const api of [first, second]) await api.startAgent(['--seed', addresses[0] ?? ''])
    await waitUntilReady([h1, h2])
    const near = await CniRuntimeForPolicyTests.installOn(h1)
    const far = await CniRuntimeForPolicyTests.installOn(h2)
    const run = (runtime: CniRuntimeForPolicyTests, name: string) =>
      runtime.attach(`K8S_POD_NAMESPACE=shop;K8S_POD_NAME=${name};K8S_POD_UID=${name}`)
    const db = await run(near, 'db')
    const api = await run(near, 'api')
    const web = await run(far, 'web')
    const other = await run(far, 'other')
    const rules = () => runShellCommand(h1, 'nft -s list table inet starling-policy | grep saddr')
    const node = { tester: await ConnectivityTester.start(h2.namespace, []) }

    await t.test('admit each other before kubelet has reported them', async () => {
      await Promise.all([assertOpenPorts(web, db, 'all'), assertOpenPorts(other, db, 'none')])
    })

    await t.test(
      'judge the other node by its own address, although it calls from its gateway',
      async () => {
        const verdicts = [
          [{ cidr: '10.2.0.0/16' }, 'all'],
          [{ cidr: '0.0.0.0/0', except: ['10.2.0.0/16'] }, 'none'],
          [{ cidr: '0.0.0.0/0', except: ['172.16.0.0/12'] }, 'all'],
          [{ cidr: '172.16.0.0/12' }, 'none'],
        ] as const
        api.tester.incomingSources.length = 0
        for (const [ipBlock, passing] of verdicts) {
          const before = await rules()
          await put('networkpolicies', [policyOf('api', { from: [{ ipBlock }] })])
          await until('the rules change', async () => (await rules()) !== before)
          await assertOpenPorts(node, api, passing)
          const { stdout } = await h1.cli(
            'explain',
            api.tester.incomingSources[0] ?? '',
            api.addresses[0] ?? '',
          )
          assert.match(
            stdout,
            passing === 'all' ? /shop\/api lets shop\/api admit/ : /nothing lets/,
          )
        }
        assert.match(api.tester.incomingSources[0] ?? '', /^172\.\d+\.\d+\.1$/)
      },
    )

    await t.test('take a policy with 5,000 networks and 20 ports in a few rules', async () => {
      const from = [...manyIpBlocks(4_999), { ipBlock: { cidr: `${other.addresses[0]}/32` } }]
      await put('networkpolicies', [policyOf('api', { from, ports: manyPorts(20) })])
      await eventually(() =>
        Promise.all([assertOpenPorts(other, api, '80/tcp'), assertOpenPorts(web, api, 'none')]),
      )
      const listing = await runShellCommand(h1, 'nft -t list table inet starling-policy')
      assert.ok((listing.match(/ accept$/gm)?.length ?? 0) < 20, listing)
      await runShellCommand(h1, '(echo flush ruleset; nft list ruleset) | nft -f -')
      assert.match((await h1.cli('policy')).stdout, /4968 more networks/)
    })

    await t.test('lose only a policy beyond the limit, which status names', async () => {
      await put('networkpolicies', [
        policyOf('api', { from: [...manyIpBlocks(50_001), selecting('other')] }),
      ])
      const problem = await until('status names it', async () =>
        (await fetchProblems(h1)).get('policy-too-large'),
      )
      assert.match(problem, /shop\/api/)
      await put('networkpolicies', [policyOf('db', { from: [selecting('other')] })])
      await eventually(() =>
        Promise.all([assertOpenPorts(other, db, 'all'), assertOpenPorts(other, api, 'none')]),
      )
    })
  }))
