/** Tests what nodes tell each other about their Pods, while the API server is late or wrong. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { recordUnlessTombstone } from '../../../../../../src/core/records/record.ts'
import {
  createStateMachine,
  type KubernetesObjectChange,
} from '../../../../../../src/features/policy/core/identities/pods/pod-policy-source.ts'
import {
  convertNetworkPolicy,
  createPodFieldExtractor,
} from '../../../../../../src/features/policy/kubernetes-fields.ts'
import type { TestHost } from '../../../../../core/agent/harness.ts'
import { makeClaim, makeListHeader, makeRecord } from '../../../../../core/fixtures.ts'
import { c, isConnectionAllowed, runContainer, startHostPair, stopContainer } from '../../hosts.ts'

const selecting = (app: string) => ({ podSelector: { matchLabels: { app } } })
const nameOf = (host: TestHost): string => host.agent.view().own.name

/** The Pod `db` on `near` admits Pods with the label `web`. */
function cluster() {
  const [testCluster, near, far] = startHostPair({ stateMachines: [createStateMachine] })
  const deliver = (changeOf: (host: TestHost) => KubernetesObjectChange) => {
    for (const host of [near, far])
      host.push({ type: 'objects-changed', changes: [changeOf(host)] })
    testCluster.advance(100)
  }
  const put = (name: string, app: string, nodeName: string, { ip = '', day = 1 } = {}) => {
    const metadata = {
      namespace: 'shop',
      labels: { app },
      uid: name,
      creationTimestamp: `2026-01-0${day}`,
    }
    const pod = {
      metadata,
      spec: { nodeName, containers: [] },
      status: { podIPs: ip ? [{ ip }] : [] },
    }
    deliver((host) => ({
      kind: 'pod',
      key: `shop/${name}`,
      after: createPodFieldExtractor(nameOf(host))(pod),
    }))
  }
  const start = (host: TestHost, name: string, app = name): string => {
    put(name, app, nameOf(host))
    const address = runContainer([testCluster, host], name, {
      name: `shop/${name}`,
      naming: undefined,
      workload: { podUid: name },
    })
    testCluster.advance(100)
    return address
  }
  const spec = { ...selecting('db'), ingress: [{ from: [selecting('web')] }] }
  deliver(() => ({
    kind: 'policy',
    key: 'shop/db',
    after: convertNetworkPolicy({ metadata: { namespace: 'shop' }, spec }),
  }))
  start(near, 'db')
  return {
    cluster: testCluster,
    near,
    far,
    put,
    start,
    remove: (name: string) =>
      deliver(() => ({ kind: 'pod', key: `shop/${name}`, after: undefined })),
    isAdmitted: (address: string) => isConnectionAllowed(near, 'shop/db', address),
  }
}

test('another node admits a Pod before the API server has its address, and the record forgets it afterwards', () => {
  const { cluster: table, far, put, start, isAdmitted } = cluster()
  const web = start(far, 'web')
  const blog = start(far, 'blog')
  assert.deepEqual([web, blog].map(isAdmitted), [true, false])
  put('web', 'other', nameOf(far))
  assert.ok(!isAdmitted(web))
  put('web', 'web', nameOf(far), { ip: web })
  put('blog', 'blog', nameOf(far), { ip: blog })
  table.advance(31_000)
  assert.deepEqual(recordUnlessTombstone(far.effectsOfType('publish').at(-1)?.entry)?.lists, [])
  assert.ok(isAdmitted(web))
})

test('a Pod that ends before the API server has its address is refused again', () => {
  const { cluster: table, far, start, isAdmitted } = cluster()
  const web = start(far, 'web')
  stopContainer(far, 'web')
  table.advance(1_000)
  assert.ok(!isAdmitted(web))
})

test("a stale Pod neither locks out an address's holder, nor lends it its labels", () => {
  const { cluster: table, far, put, start, remove, isAdmitted } = cluster()
  const web = start(far, 'web')
  const blog = start(far, 'blog')
  put('web', 'web', nameOf(far), { ip: web })
  put('blog', 'blog', nameOf(far), { ip: blog })
  table.advance(60_000)
  put('stale', 'blog', 'dead', { ip: web, day: 2 })
  put('lender', 'web', 'dead', { ip: blog, day: 2 })
  table.advance(60_000)
  assert.deepEqual([web, blog].map(isAdmitted), [true, false])
  remove('stale')
  table.advance(60_000)
  assert.ok(isAdmitted(web))
})

test('an older Pod counts again once the stale one is deleted, although its node lists nothing', () => {
  const { put, remove, isAdmitted } = cluster()
  const ip = '172.20.0.2'
  put('web', 'web', 'earlier', { ip })
  put('stale', 'blog', 'dead', { ip, day: 2 })
  remove('stale')
  assert.ok(isAdmitted(ip))
})

test('a node can list only its own Pods, at its own addresses', () => {
  const { cluster: table, near, far, put, start, isAdmitted } = cluster()
  const blog = start(far, 'blog')
  const { name } = makeRecord(c, {})
  put('own', 'web', name)
  put('foreign', 'web', nameOf(far))
  const seconds = Date.parse('2026-01-01') / 1_000
  const lines = [
    `172.20.0.2 shop/own ${seconds}`,
    `172.20.0.3 shop/foreign ${seconds}`,
    '172.20.0.4 shop/own 7',
    `${blog} shop/own ${seconds}`,
  ]
  near.receive(
    c.signer(
      makeRecord(c, {
        claims: [makeClaim('172.20.0.0/22')],
        lists: [makeListHeader('pods', [...lines, 'junk'].join('\n'))],
      }),
    ),
  )
  table.advance(100)
  assert.deepEqual(
    lines.map((line) => isAdmitted(line.split(' ')[0] ?? '')),
    [true, false, false, false],
  )
})
