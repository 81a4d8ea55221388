/** Tests what whole agents publish and list. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Label } from '../../../../src/core/addresses/workload.ts'
import type { FeatureStateMachineFactory } from '../../../../src/core/agent/feature-state-machine.ts'
import { recordUnlessTombstone } from '../../../../src/core/records/record.ts'
import { labelListName } from '../../../../src/features/labels/core/list.ts'
import { makeLeaseRequest } from '../../../core/addresses/allocator-fixture.ts'
import { TestCluster, type TestHost, type TestHostOptions } from '../../../core/agent/harness.ts'
import { nodesInIdOrder, testNode } from '../../../core/fixtures.ts'
import { describeContainer, labelsOf, namesListedBy, sharing, site } from './hosts.ts'

const withTraefik = { stateMachines: [sharing('traefik')] }

function startCluster(second: TestHostOptions = withTraefik) {
  const cluster = new TestCluster()
  const [h1, h2] = nodesInIdOrder(2).map((node, at) =>
    cluster.startHost(node, at === 0 ? withTraefik : { ...second, hasSeeds: true }),
  ) as [TestHost, TestHost]
  cluster.connectAll()
  cluster.advance(10_000)
  return { cluster, h1, h2, describe: describeContainer.bind(null, cluster) }
}

const isPagesMessage: TestHost['shouldDropEvent'] = (event) =>
  event.type === 'sync-received' && event.message.type === 'pages'

test('a container is listed everywhere within a second, with its health, until its stop signal', () => {
  const { cluster, h1, h2, describe } = startCluster()
  for (const health of ['starting', 'healthy', 'unhealthy'] as const) {
    describe(h2, site('web', { health, ...(health !== 'healthy' && { state: health }) }))
    cluster.advance(1_000)
    for (const host of [h1, h2])
      assert.deepEqual(
        labelsOf(host).containers.map((each) => each.health),
        [health],
      )
  }
  for (const state of ['stopping', 'paused', 'one-off'] as const) {
    describe(h2, site('web'))
    cluster.advance(1_000)
    describe(h2, site('web', { state }))
    cluster.advance(20)
    assert.deepEqual([namesListedBy(h1), namesListedBy(h2)], [[], []], state)
  }
})

test('a stop does not wait behind many starts', () => {
  const { cluster, h1, h2, describe } = startCluster()
  for (let at = 0; at < 8; at += 1) {
    describe(h2, site(`web-${at}`))
    cluster.advance(15)
  }
  assert.ok(!namesListedBy(h1).includes('web-7') && namesListedBy(h1).includes('web-0'))
  describe(h2, site('web-0', { state: 'stopping' }))
  cluster.advance(15)
  assert.ok(!namesListedBy(h1).includes('web-0'))
})

test('a change sends only its own line', () => {
  const { cluster, h1, h2, describe } = startCluster()
  for (let at = 0; at < 10; at += 1) describe(h2, site(`web-${at}`))
  cluster.advance(5_000)
  const from = h1.effects.length
  describe(h2, site('last'))
  cluster.advance(1_000)
  const [header] = recordUnlessTombstone(h2.effectsOfType('publish').at(-1)?.entry)?.lists ?? []
  assert.match(header?.added ?? '', /^\S+ \{"name":"last"[^\n]*$/)
  assert.equal(namesListedBy(h1).length, 11)
  assert.ok(
    !h1.effects
      .slice(from)
      .some((each) => each.type === 'send' && each.message.type === 'want-pages'),
  )
})

test('a host shares and lists only the labels under its own prefixes', () => {
  const { cluster, h1, h2, describe } = startCluster({
    stateMachines: [sharing('traefik', 'homepage')],
  })
  const keys = [
    'Traefik.enable',
    'traefik',
    'traefik/x',
    'homepage.key',
    'traefikee.key',
    'traefik_key',
  ]
  describe(h2, site('web', { sharedLabels: keys.map((key): Label => [key, '']) }))
  describe(h2, site('board', { sharedLabels: [['homepage.key', '']] }))
  cluster.advance(1_000)
  const keysOn = (host: TestHost) =>
    labelsOf(host)
      .containers.flatMap(({ labels }) => labels.map(([key]) => key))
      .sort()
  assert.deepEqual(keysOn(h1), keys.slice(0, 3).sort())
  assert.deepEqual(keysOn(h2), [...keys.slice(0, 4), 'homepage.key'].sort())
})

test('a container whose labels are too long, or find no room, is left out whole and named', () => {
  const { cluster, h1, h2, describe } = startCluster()
  const ofLength = (length: number): Label[] => [
    ['traefik.x', 'x'.repeat(length - '[["traefik.x",""]]'.length)],
  ]
  describe(h2, site('fits', { sharedLabels: ofLength(8_192) }))
  describe(h2, site('long', { sharedLabels: ofLength(8_193) }))
  cluster.advance(1_000)
  assert.deepEqual(namesListedBy(h1), ['fits'])
  assert.deepEqual(h2.problems('labels-left-out'), [
    { code: 'labels-left-out', containers: ['long'], why: 'too-long' },
  ])
  for (let at = 0; at < 200; at += 1)
    describe(h2, site(`web-${at}`, { sharedLabels: ofLength(8_192) }))
  cluster.advance(10_000)
  const named = h2
    .problems('labels-left-out')
    .flatMap((each) => (each.code === 'labels-left-out' ? each.containers : []))
  assert.ok(named.length > 1)
  assert.equal(new Set([...named, ...namesListedBy(h1)]).size, 202)
  assert.equal(named.length + namesListedBy(h1).length, 202)
})

test("no line of a peer spoils the list, or names another host's address", () => {
  let publish = (_lines: readonly string[]): void => {}
  const forger: FeatureStateMachineFactory = (_, { lists }) => {
    const list = lists.openOwnList(labelListName)
    publish = (lines) => {
      list.set(lines)
      list.publish('normal')
    }
    const ignore = () => undefined
    return {
      view: {},
      handle: ignore,
      handleRecordChange: ignore,
      handleTopologyChange: ignore,
      flush: ignore,
    }
  }
  const { cluster, h1, h2, describe } = startCluster({ stateMachines: [forger] })
  const foreign = describe(h1, site('honest'))
  const own = (at: number) => describe(h2, { name: `${at}` })
  const good = { name: 'good', labels: [['traefik.enable', 'true']], ports: ['80/tcp'], later: 1 }
  const flaws = [
    ...['', 'a b', '\u001b[2J', 7, null].map((name) => ({ name })),
    ...[null, {}, 'x', [['traefik.x']], [['traefik.x', 1]], [null]].map((labels) => ({ labels })),
    ...[null, ['80'], ['0/tcp'], ['65536/tcp'], ['80/icmp'], [80]].map((ports) => ({ ports })),
    { health: 'fine' },
    { project: {} },
  ]
  const texts = [
    ...flaws.map((flaw) => JSON.stringify({ ...good, ...flaw })),
    '',
    '{',
    'null',
    '[]',
  ]
  publish([
    ...texts.map((text, at) => `${own(at)} ${text}`),
    ...[
      foreign,
      `${own(100)},${foreign}`,
      '192.0.2.1',
      '127.0.0.1',
      '300.1.1.1',
      '~reader,',
      '~refusal,',
    ].map((key) => `${key} ${JSON.stringify({ ...good, name: 'forged' })}`),
    `${own(101)} ${JSON.stringify(good)}`,
  ])
  h2.push({ type: 'deadline' })
  cluster.advance(5_000)
  assert.deepEqual(namesListedBy(h1), ['good', 'honest'])
})

test("a stopped agent's containers stay, and a dead host's leave with its routes", () => {
  const { cluster, h1, h2, describe } = startCluster()
  describe(h2, site('web'))
  cluster.advance(1_000)
  const isUnreachable = () => h1.routes.some((route) => !route.includes('via'))
  cluster.cutLink(h1, h2)
  for (let step = 0; step < 200; step += 1) {
    cluster.advance(100)
    assert.deepEqual(namesListedBy(h1), isUnreachable() ? [] : ['web'])
  }
  assert.ok(isUnreachable())
  cluster.connect(h1, h2)
  cluster.advance(10_000)
  h2.kill()
  cluster.advance(60_000)
  assert.deepEqual(namesListedBy(h1), ['web'])
})

test('a restarted agent keeps its containers in all lists, and a rebooted one does not', () => {
  const { cluster, h1, h2, describe } = startCluster()
  describe(h2, site('web'))
  cluster.advance(1_000)
  h2.restart()
  cluster.connect(h1, h2)
  for (let step = 0; step < 500; step += 1) {
    cluster.advance(10)
    assert.deepEqual([namesListedBy(h1), namesListedBy(h2)], [['web'], ['web']])
  }
  h2.restart({ bootId: 'next' })
  cluster.connect(h1, h2)
  cluster.advance(1_000)
  assert.deepEqual(namesListedBy(h1), [])
})

for (const [ending, isSent] of [
  ['it arrives', true],
  ['half a minute has passed', false],
] as const)
  test(`a new host's list is incomplete without another's, until ${ending}`, () => {
    const { cluster, h1, h2, describe } = startCluster()
    // The record has only the latest change, so the rest must be fetched.
    for (const name of ['db', 'web']) {
      describe(h2, site(name))
      cluster.advance(5_000)
    }
    const h3 = cluster.startHost(testNode(50), { ...withTraefik, hasSeeds: true })
    h3.shouldDropEvent = isPagesMessage
    cluster.connectAll()
    cluster.advance(20_000)
    assert.deepEqual([labelsOf(h1).isComplete, labelsOf(h3).isComplete], [true, false])
    if (isSent) h3.shouldDropEvent = () => false
    cluster.advance(20_000)
    assert.deepEqual(
      [labelsOf(h3).isComplete, namesListedBy(h3)],
      [true, isSent ? ['db', 'web'] : []],
    )
  })

test('after a start, the list waits for Docker if that has containers here', () => {
  const { cluster, h1, h2 } = startCluster()
  const request = makeLeaseRequest('web', {})
  h2.command({
    type: 'allocate',
    request: { ...request, attachment: { ...request.attachment, door: 'docker' } },
  })
  cluster.advance(1_000)
  h2.restart()
  cluster.connect(h1, h2)
  cluster.advance(10_000)
  assert.equal(labelsOf(h2).isComplete, false)
  const answer = { type: 'label-users-read', containers: [] } as const
  h2.push(answer)
  cluster.settle()
  assert.equal(labelsOf(h2).isComplete, true)

  h2.restart()
  cluster.connect(h1, h2)
  cluster.advance(40_000)
  assert.deepEqual([labelsOf(h2).isComplete, h2.problems('labels-left-out').length], [true, 1])
  h2.push(answer)
  cluster.advance(3_000)
  assert.deepEqual(h2.problems('labels-left-out'), [])
})

test('the nodes that do not share labels are known', () => {
  const { h1, h2 } = startCluster({})
  assert.deepEqual(labelsOf(h1).nodesNotSharing, [h2.agent.view().name])
  assert.deepEqual(labelsOf(startCluster().h1).nodesNotSharing, [])
})

test('one label of the image keeps back all labels under its prefix, and no others', () => {
  const { cluster, h2, describe } = startCluster({
    stateMachines: [sharing('traefik', 'prometheus')],
  })
  const sharedLabels: Label[] = [
    ['traefik.enable', 'true'],
    ['prometheus.job', 'web'],
  ]
  describe(
    h2,
    site('web', { sharedLabels, unsharedLabelKeys: ['traefik.http.routers.web.middlewares'] }),
  )
  cluster.advance(1_000)
  assert.deepEqual(labelsOf(h2).containers[0]?.labels, sharedLabels.slice(1))
  assert.equal(h2.problems('labels-from-image').length, 1)
})

for (const hasSeeds of [false, true])
  for (const own of [0, 1])
    test(`after a crash ${hasSeeds ? 'with' : 'without'} seeds, node ${own} lists neither a replaced container nor a dead host's`, () => {
      const cluster = new TestCluster()
      const hosts = nodesInIdOrder(3).map((node, at) =>
        cluster.startHost(node, { ...withTraefik, hasSeeds: at !== own }),
      )
      const [proxy, other, dead] = [own, 1 - own, 2].map((at) => hosts[at]) as [
        TestHost,
        TestHost,
        TestHost,
      ]
      cluster.connectAll()
      cluster.advance(40_000)
      describeContainer(cluster, dead, site('dead'))
      describeContainer(cluster, other, site('old'))
      cluster.advance(130_000)
      for (const host of [proxy, other]) cluster.cutLink(host, dead)
      cluster.advance(130_000)
      describeContainer(cluster, other, site('new'))
      describeContainer(cluster, other, site('old', { state: 'stopping' }))
      cluster.advance(5_000)

      proxy.restart({ hasSeeds })
      const served = new Set<string>()
      for (let ms = 0; ms < 40_000; ms += 10) {
        if (ms === 500) cluster.connect(proxy, other)
        cluster.advance(10)
        if (labelsOf(proxy).isComplete || ms > (hasSeeds ? 2_000 : 600))
          served.add(`${labelsOf(proxy).isComplete} ${namesListedBy(proxy)}`)
      }
      assert.deepEqual([...served], ['true new'])

      proxy.restart({ hasSeeds })
      cluster.advance(100)
      cluster.connectAll()
      cluster.advance(2_000)
      assert.deepEqual(namesListedBy(proxy), ['dead', 'new'])
    })
