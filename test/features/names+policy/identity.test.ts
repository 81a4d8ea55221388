/** Tests who a container is to other hosts: its exact project, and the names by which labels admit it. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Label } from '../../../src/core/addresses/workload.ts'
import { createPart as createNames } from '../../../src/features/names/core/names.ts'
import { dnsTable } from '../../../src/features/names/core/table.ts'
import {
  admits,
  c,
  container,
  type Described,
  job,
  listing,
  options,
  run,
  started,
  startedPair,
  stop,
} from '../policy/core/hosts.ts'

const compose = (project: string, service = 'web', more = {}): Described =>
  container({ name: `${project}-${service}-1`, aliases: [service], project, service, ...more })

const allowing = (value: string): Described =>
  container({ name: 'db', labels: [['starling.allow', value]] })

const withDns = { parts: [...options.parts, createNames], tables: [...options.tables, dnsTable] }

const strangers: readonly (readonly [Described, Described, dnsName?: string])[] = [
  [job('касса'), job('склад'), 'web'],
  [job('касса', { group: 'веб' }), job('склад', { group: 'веб' })],
  [job('Billing'), job('billing'), 'billing'],
  [job('shop', { namespace: 'prod' }), job('shop.prod'), 'shop.prod'],
  [job('shop', { namespace: 'prod' }), job('shop/prod')],
  [job('my job'), job('my%20;job')],
  [compose('shop'), compose('shop-'), 'shop'],
  [job(`${'x'.repeat(30_000)}a`), job(`${'x'.repeat(30_000)}b`), 'x'.repeat(63)],
  [job('backup/periodic-1'), job('backup/weekly')],
]

for (const [one, other, dnsName] of strangers) {
  const [first, second] = [one, other].map(({ workload }) =>
    [workload.name?.slice(-20), workload.namespace].join(' '),
  )
  test(`${first}and ${second}are two projects, and status says if DNS mixes them up`, () => {
    const [table, near, far] = startedPair(withDns)
    const servers = [run([table, near], 'one', one), run([table, near], 'other', other)]
    const clients = [run([table, far], 'one', one), run([table, far], 'other', other)]
    table.pass(2_000)
    const verdicts = servers.map((server) => clients.map((client) => admits(near, server, client)))
    assert.deepEqual(verdicts, [
      [true, false],
      [false, true],
    ])
    stop(near, 'other')
    stop(far, 'one')
    table.pass(2_000)
    const collisions = () =>
      [near, far].map((host) =>
        host.problems('names-collide').map((each) => 'name' in each && each.name),
      )
    assert.deepEqual(collisions(), dnsName ? [[dnsName], [dnsName]] : [[], []])
    stop(far, 'other')
    table.pass(2_000)
    assert.deepEqual(collisions(), [[], []])
  })
}

test('all launches of a job are its project, and labels call them by the job', () => {
  const [table, near, far] = startedPair()
  const server = run([table, near], 'x', job('backup/periodic-1798500000'))
  const db = run([table, near], 'db', allowing('web.backup'))
  const launches = [
    'periodic-1798500060',
    'dispatch-1798500000-0badcafe',
    'dispatch-late-1798500000-0badcafe',
  ]
  const clients = launches.map((launch) => run([table, far], launch, job(`backup/${launch}`)))
  table.pass(2_000)
  for (const client of clients) assert.ok(admits(near, server, client) && admits(near, db, client))
})

const callers: readonly (readonly [label: string, admitted: Described, refused: Described])[] = [
  ['касса', job('касса'), job('склад')],
  ['web.касса', job('касса'), job('касса', { group: 'db' })],
  ['web', container({ name: 'web' }), job('касса')],
  ['Billing', job('Billing'), job('billing')],
  ['web.billing', job('billing'), job('Billing')],
  ['BILLING', job('Billing'), job('shop')],
  ['web.shop', compose('shop'), compose('shop-')],
  ['shop', job('shop'), job('(shop)')],
  ['web.my-job', job('my-job'), job('my job')],
  ['shop-', compose('shop-'), compose('shop')],
  ['my-job.prod', job('my job', { namespace: 'prod' }), job('my job')],
  ['backup.ops', compose('ops', 'backup', { aliases: [] }), compose('ops')],
  ['sql.ops', compose('ops', 'db', { aliases: ['sql'] }), compose('ops', 'db')],
]

for (const [label, admitted, refused] of callers) {
  test(`the label ${label} admits whom it names`, () => {
    const [table, near, far] = startedPair()
    run([table, near], 'db', allowing(label))
    const clients = [run([table, far], 'refused', refused), run([table, far], 'admitted', admitted)]
    table.pass(2_000)
    assert.deepEqual(
      clients.map((client) => admits(near, 'db', client)),
      [false, true],
    )
  })
}

test('letter case in a label counts only while somebody is called exactly so', () => {
  const [table, near, far] = startedPair()
  run([table, near], 'db', allowing('billing'))
  const client = run([table, far], 'web.Billing')
  const verdicts = [
    () => {},
    () => run([table, near], 'web.billing'),
    () => stop(near, 'web.billing'),
  ].map((change) => {
    change()
    table.pass(1_000)
    return admits(near, 'db', client)
  })
  assert.deepEqual(verdicts, [true, false, true])
})

test('the list of 2a62183 counts for every project that it may mean', () => {
  const [table, host] = started()
  const servers = [
    run([table, host], 'db.Billing'),
    run([table, host], 'db.billing'),
    run([table, host], 'db', allowing('Billing')),
  ]
  const stranger = run([table, host], 'db.shop')
  host.receive(listing(c, '172.20.0.0/22', 'projects 172.20.0.2\n@billing 0'))
  table.pass(100)
  assert.deepEqual(
    [...servers, stranger].map((server) => admits(host, server, '172.20.0.2')),
    [true, true, true, false],
  )
})

test('a project that 2a62183 cannot name admits its containers without a project, until their host is upgraded', () => {
  const [table, host] = started()
  const db = run([table, host], 'db', job('касса'))
  const verdicts = ['projects', 'workloads'].map((format, at) => {
    host.receive(listing(c, '172.20.0.0/22', `${format} 172.20.0.2\n@blog 1\nweb 0`, at + 1))
    table.pass(100)
    return ['172.20.0.2', '172.20.0.3'].map((from) => admits(host, db, from))
  })
  assert.deepEqual(verdicts, [
    [true, false],
    [false, false],
  ])
})

test("an image's labels grant nothing, and open nothing that they would close", () => {
  const [table, host] = started()
  const imageLabels: Label[] = [
    ['starling.allow', 'ops'],
    ['starling.routes', '10.8.0.0/24'],
    ['starling.x', ''],
  ]
  const db = run([table, host], 'db', compose('shop', 'db', { imageLabels }))
  const alone = run([table, host], 'alone', container({ name: 'alone', imageLabels }))
  const ops = run([table, host], 'web.ops')
  const blog = run([table, host], 'web.blog')
  table.pass(100)
  assert.deepEqual([admits(host, db, ops), admits(host, alone, blog)], [false, false])
  assert.deepEqual(
    host.agent.view().policy?.written?.flatMap(({ routes }) => routes),
    [],
  )
  assert.partialDeepStrictEqual(host.agent.view().problems, [{ code: 'image-label-ignored' }])
  assert.deepEqual(host.problems('label-wrong'), [])
})
