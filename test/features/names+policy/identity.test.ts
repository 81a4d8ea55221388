/** Tests who a container is to other hosts: its exact project, and the names by which labels admit it. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Label } from '../../../src/core/addresses/workload.ts'
import { createStateMachine as createNames } from '../../../src/features/names/core/names.ts'
import { dnsRedirectTable } from '../../../src/features/names/core/table.ts'
import {
  hostOptionsWithPolicyFeature,
  isConnectionAllowed,
  makeNomadWorkload,
  runContainer,
  startHost,
  startHostPair,
  stopContainer,
  type WorkloadWithDnsNames,
  withContainerDnsNames,
} from '../policy/core/hosts.ts'

const compose = (project: string, service = 'web', more = {}): WorkloadWithDnsNames =>
  withContainerDnsNames({
    name: `${project}-${service}-1`,
    aliases: [service],
    project,
    service,
    ...more,
  })

const allowing = (value: string): WorkloadWithDnsNames =>
  withContainerDnsNames({ name: 'db', labels: [['starling.allow', value]] })

const withDns = {
  stateMachines: [...hostOptionsWithPolicyFeature.stateMachines, createNames],
  featureTables: [...hostOptionsWithPolicyFeature.featureTables, dnsRedirectTable],
}

const strangers: readonly (readonly [
  WorkloadWithDnsNames,
  WorkloadWithDnsNames,
  dnsName?: string,
])[] = [
  [makeNomadWorkload('касса'), makeNomadWorkload('склад'), 'web'],
  [makeNomadWorkload('касса', { group: 'веб' }), makeNomadWorkload('склад', { group: 'веб' })],
  [makeNomadWorkload('Billing'), makeNomadWorkload('billing'), 'billing'],
  [makeNomadWorkload('shop', { namespace: 'prod' }), makeNomadWorkload('shop.prod'), 'shop.prod'],
  [makeNomadWorkload('shop', { namespace: 'prod' }), makeNomadWorkload('shop/prod')],
  [makeNomadWorkload('my job'), makeNomadWorkload('my%20;job')],
  [compose('shop'), compose('shop-'), 'shop'],
  [
    makeNomadWorkload(`${'x'.repeat(30_000)}a`),
    makeNomadWorkload(`${'x'.repeat(30_000)}b`),
    'x'.repeat(63),
  ],
  [makeNomadWorkload('backup/periodic-1'), makeNomadWorkload('backup/weekly')],
]

for (const [one, other, dnsName] of strangers) {
  const [first, second] = [one, other].map(({ workload }) =>
    [workload.name?.slice(-20), workload.namespace].join(' '),
  )
  test(`${first}and ${second}are two projects, and status says if DNS mixes them up`, () => {
    const [cluster, near, far] = startHostPair(withDns)
    const servers = [
      runContainer([cluster, near], 'one', one),
      runContainer([cluster, near], 'other', other),
    ]
    const clients = [
      runContainer([cluster, far], 'one', one),
      runContainer([cluster, far], 'other', other),
    ]
    cluster.advance(2_000)
    const verdicts = servers.map((server) =>
      clients.map((client) => isConnectionAllowed(near, server, client)),
    )
    assert.deepEqual(verdicts, [
      [true, false],
      [false, true],
    ])
    stopContainer(near, 'other')
    stopContainer(far, 'one')
    cluster.advance(2_000)
    const collisions = () =>
      [near, far].map((host) =>
        host.problems('names-collide').map((each) => 'name' in each && each.name),
      )
    assert.deepEqual(collisions(), dnsName ? [[dnsName], [dnsName]] : [[], []])
    stopContainer(far, 'other')
    cluster.advance(2_000)
    assert.deepEqual(collisions(), [[], []])
  })
}

test('all launches of a job are its project, and labels call them by the job', () => {
  const [cluster, near, far] = startHostPair()
  const server = runContainer([cluster, near], 'x', makeNomadWorkload('backup/periodic-1798500000'))
  const db = runContainer([cluster, near], 'db', allowing('web.backup'))
  const launches = [
    'periodic-1798500060',
    'dispatch-1798500000-0badcafe',
    'dispatch-late-1798500000-0badcafe',
  ]
  const clients = launches.map((launch) =>
    runContainer([cluster, far], launch, makeNomadWorkload(`backup/${launch}`)),
  )
  cluster.advance(2_000)
  for (const client of clients)
    assert.ok(isConnectionAllowed(near, server, client) && isConnectionAllowed(near, db, client))
})

const callers: readonly (readonly [
  label: string,
  admitted: WorkloadWithDnsNames,
  refused: WorkloadWithDnsNames,
])[] = [
  ['касса', makeNomadWorkload('касса'), makeNomadWorkload('склад')],
  ['web.касса', makeNomadWorkload('касса'), makeNomadWorkload('касса', { group: 'db' })],
  ['web', withContainerDnsNames({ name: 'web' }), makeNomadWorkload('касса')],
  ['Billing', makeNomadWorkload('Billing'), makeNomadWorkload('billing')],
  ['web.billing', makeNomadWorkload('billing'), makeNomadWorkload('Billing')],
  ['BILLING', makeNomadWorkload('Billing'), makeNomadWorkload('shop')],
  ['web.shop', compose('shop'), compose('shop-')],
  ['shop', makeNomadWorkload('shop'), makeNomadWorkload('(shop)')],
  ['web.my-job', makeNomadWorkload('my-job'), makeNomadWorkload('my job')],
  ['shop-', compose('shop-'), compose('shop')],
  ['my-job.prod', makeNomadWorkload('my job', { namespace: 'prod' }), makeNomadWorkload('my job')],
  ['backup.ops', compose('ops', 'backup', { aliases: [] }), compose('ops')],
  ['sql.ops', compose('ops', 'db', { aliases: ['sql'] }), compose('ops', 'db')],
]

for (const [label, admitted, refused] of callers) {
  test(`the label ${label} admits whom it names`, () => {
    const [cluster, near, far] = startHostPair()
    runContainer([cluster, near], 'db', allowing(label))
    const clients = [
      runContainer([cluster, far], 'refused', refused),
      runContainer([cluster, far], 'admitted', admitted),
    ]
    cluster.advance(2_000)
    assert.deepEqual(
      clients.map((client) => isConnectionAllowed(near, 'db', client)),
      [false, true],
    )
  })
}

test('letter case in a label counts only while somebody is called exactly so', () => {
  const [cluster, near, far] = startHostPair()
  runContainer([cluster, near], 'db', allowing('billing'))
  const client = runContainer([cluster, far], 'web.Billing')
  const verdicts = [
    () => {},
    () => runContainer([cluster, near], 'web.billing'),
    () => stopContainer(near, 'web.billing'),
  ].map((change) => {
    change()
    cluster.advance(1_000)
    return isConnectionAllowed(near, 'db', client)
  })
  assert.deepEqual(verdicts, [true, false, true])
})

test("an image's starling.allow opens no project, and closes other containers to all whom it does not name", () => {
  const [cluster, host] = startHost()
  const imageLabels: Label[] = [
    ['starling.allow', 'ops'],
    ['starling.routes', '10.8.0.0/24'],
    ['starling.x', ''],
  ]
  const db = runContainer([cluster, host], 'db', compose('shop', 'db', { imageLabels }))
  const alone = runContainer(
    [cluster, host],
    'alone',
    withContainerDnsNames({ name: 'alone', imageLabels }),
  )
  const ops = runContainer([cluster, host], 'web.ops')
  const blog = runContainer([cluster, host], 'web.blog')
  cluster.advance(100)
  assert.deepEqual(
    [db, alone].map((to) => [ops, blog].map((from) => isConnectionAllowed(host, to, from))),
    [
      [false, false],
      [true, false],
    ],
  )
  assert.deepEqual(
    host.agent.view().policy?.containersInKernel?.flatMap(({ routes }) => routes),
    [],
  )
  assert.partialDeepStrictEqual(host.agent.view().problems, [{ code: 'image-label-ignored' }])
  assert.deepEqual(host.problems('label-wrong'), [])
})
