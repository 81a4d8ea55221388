/** Runs a real agent beside a played API server: changes of policies and Pods, and the time without a server. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeKubernetes } from '../../../../simulations/lab/fake-kubernetes.ts'
import {
  fetchProblems,
  runShellCommand,
  statusOf,
  until,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests, canConnect, eventually } from './containers.ts'

const metadata = (name: string) => ({ name, namespace: 'shop', uid: name, labels: { app: name } })
const podOf = (name: string) => ({ metadata: metadata(name), spec: { nodeName: 'h1' } })
const selector = (app: string) => ({ matchLabels: { app } })
const admitting = (app: string) => ({
  metadata: metadata('db'),
  spec: { podSelector: selector('db'), ingress: [{ from: [{ podSelector: selector(app) }] }] },
})

test('Pods', (t) =>
  withLab('pods', async (lab) => {
    const host = await lab.addHost()
    const settings = { pool: '172.16.0.0/12', prefixLength: '22' }
    await using api = await FakeKubernetes.start(host, settings)
    await api.put('pods', ['web', 'db', 'other'].map(podOf))
    await api.put('networkpolicies', [admitting('web')])
    await api.startAgent()
    await waitUntilReady([host])
    const runtime = await CniRuntimeForPolicyTests.installOn(host)
    const run = (name: string, uid = name) =>
      runtime.attach(`K8S_POD_NAMESPACE=shop;K8S_POD_NAME=${name};K8S_POD_UID=${uid}`)
    const web = await run('web')
    const db = await run('db')
    const other = await run('other')
    const problem = (code: string) => until(code, async () => (await fetchProblems(host)).get(code))
    const restart = async () => {
      await host.stopAgent()
      const after = host.logLines.length
      await api.startAgent(['--isolate', 'policies', '--metrics-listen', '127.0.0.1:7872'])
      await host.waitForNote('in-sync', { after })
      await until('the agent listens', () => statusOf(host))
    }
    const readiness = () =>
      runShellCommand(host, 'busybox wget -qO- http://127.0.0.1:7872/readyz 2>&1 || true')

    await t.test('are isolated without any setting', async () => {
      await Promise.all([assertOpenPorts(web, db, 'all'), assertOpenPorts(other, db, 'none')])
    })

    await t.test(
      'do not start while a kind is not listed, and the agent is not ready',
      async () => {
        await api.holdRequests('namespaces')
        await restart()
        const { convergence, problems: found } = await host.callApi('Status')
        assert.ok(!convergence.converged || found.some(({ code }) => code === 'policy-unlisted'))
        assert.match(await problem('policy-unlisted'), /no Pod can start .* list its namespaces$/)
        assert.match(await readiness(), /503/)
        await api.put('pods', [podOf('late')])
        await api.releaseRequests('namespaces')
        await waitUntilReady([host])
        assert.equal(await readiness(), 'ok\n')
        assert.ok(!(await fetchProblems(host)).has('policy-unlisted'))
        await run('late')
      },
    )

    await t.test('are isolated from the start, and explained by their names', async () => {
      await Promise.all([assertOpenPorts(web, db, 'all'), assertOpenPorts(other, db, 'none')])
      await api.put(
        'pods',
        Object.entries({ web, db }).map(([name, { addresses }]) => ({
          ...podOf(name),
          status: { podIPs: addresses.map((ip) => ({ ip })) },
        })),
      )
      await eventually(async () => {
        const { stdout } = await host.cli('explain', 'shop/web', 'db', '--port', '5432')
        assert.match(stdout, /ok +NetworkPolicy shop\/db lets shop\/db admit/)
      })
    })

    await t.test('lose their connections with the permission', async () => {
      const kept = { to: db.addresses[0] ?? '', port: 80, protocol: 'tcp', kept: 'one' } as const
      assert.ok(await canConnect(web, kept, true))
      await api.put('networkpolicies', [admitting('other')])
      await assertOpenPorts(other, db, 'all')
      assert.equal(await canConnect(web, kept, false), false)
    })

    await t.test('do not start under the rules of a namesake', async () => {
      await assert.rejects(run('other', 'a-later-one'), /API server has not reported its Pod/)
    })

    await t.test('start only if they are open, while the host cannot isolate', async () => {
      await host.ip('link add kube-ipvs0 type bridge')
      await api.put('pods', [
        podOf('open'),
        { ...podOf('db2'), metadata: { ...metadata('db2'), labels: { app: 'db' } } },
      ])
      await run('open')
      assert.match(await problem('policy-unenforced'), /IPVS/)
      await assert.rejects(run('db2'), /cannot isolate the container, because kube-proxy uses IPVS/)
      await host.ip('link delete kube-ipvs0')
    })

    await t.test('are closed once the API server has lost them', async () => {
      await api.delete('pods', [podOf('web')])
      assert.match(await problem('container-unknown'), /shop\/web/)
      await Promise.all([assertOpenPorts(other, web, 'none'), assertOpenPorts(web, other, 'none')])
    })

    await t.test('keep their rules when the agent starts without the API server', async () => {
      await api[Symbol.asyncDispose]()
      const before = await runShellCommand(host, 'nft -s list table inet starling-policy')
      await restart()
      await assert.rejects(run('open'), /rules of network policy are not written yet/)
      assert.equal(await runShellCommand(host, 'nft -s list table inet starling-policy'), before)
      await Promise.all([assertOpenPorts(other, db, 'all'), assertOpenPorts(web, db, 'none')])
    })
  }))
