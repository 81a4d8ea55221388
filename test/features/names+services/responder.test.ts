/** Tests the answers for the names of services. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { DockerContainer } from '../../../src/features/offers.ts'
import { createDnsResponderFixture } from '../names/responder-fixture.ts'
import {
  createStateMachine,
  runContainer,
  runWorkload,
  serviceAddressSeenBy,
  serviceProblemsOf,
} from '../services/core/hosts.ts'

const full = (name: string): string => `${name}.starling.internal`

test("a service's name gives its address, in its project even before the asker's other networks", async () => {
  const docker = {
    containers: [] as DockerContainer[],
    pendingAddresses: [],
    isPending: false,
    subscribe: () => undefined,
  }
  const { ask, containerOf, cluster, host } = createDnsResponderFixture(
    '172.20.0.2 api api.shop',
    docker,
    [createStateMachine],
  )
  const own = runContainer(cluster, host, 'api.shop')
  const address = serviceAddressSeenBy(host, 'api.shop') ?? ''
  const shop = { from: containerOf('shop', 'docker') }
  const blog = { from: containerOf('blog', 'docker') }
  const onOwnNetwork = (name: string, address: string, leased?: string): DockerContainer => ({
    name,
    leased,
    resolvers: [],
    endpoints: [
      { network: 'own', addresses: [address], names: [name] },
      { network: '', addresses: leased ? [leased] : [], names: [] },
    ],
  })
  docker.containers = [
    onOwnNetwork('api', '192.0.2.3'),
    onOwnNetwork('one', '192.0.2.4', shop.from),
    onOwnNetwork('two', '192.0.2.5', blog.from),
  ]
  for (const name of ['api', full('api'), full('API.shop')])
    assert.deepEqual(await ask(name, 'A', shop), [address])
  assert.deepEqual(await ask(full('api.shop'), 'A', blog), [address])
  assert.deepEqual(await ask('api', 'A', blog), ['192.0.2.3'])
  assert.match(`${await ask(full('api.shop'), 'AAAA')}`, /^fd00:10:ff:ffff::\w+$/)
  assert.deepEqual(await ask(full('shop-api-1')), [own.address.split(' ')[0]])
  assert.deepEqual(await ask(`${address.split('.').reverse().join('.')}.in-addr.arpa`, 'PTR'), [
    full('api.shop'),
  ])
  own.stop()
  assert.deepEqual(await ask('api', 'A', shop), ['192.0.2.3'])
})

test('running containers win over an empty service', async () => {
  const { ask, hear, containerOf, cluster, host } = createDnsResponderFixture('', undefined, [
    createStateMachine,
  ])
  const shop = { from: containerOf('shop') }
  runContainer(cluster, host, 'api.shop').stop()
  assert.deepEqual(await ask('api', 'A', shop), [serviceAddressSeenBy(host, 'api.shop')])
  hear('172.20.0.2 shop-api-1 api.shop')
  for (const name of ['api', full('api.shop')])
    assert.deepEqual(await ask(name, 'A', shop), ['172.20.0.2'])
})

test("a container that is called like a project's service does not get that name, which is reported", async () => {
  const { ask, hear, containerOf, cluster, host } = createDnsResponderFixture('', undefined, [
    createStateMachine,
  ])
  const shop = { from: containerOf('shop') }
  runWorkload(cluster, host, { name: 'db.shop', labels: [['starling.address', 'auto']] })
  assert.deepEqual(
    [await ask(full('db.shop')), serviceProblemsOf(host)],
    [[serviceAddressSeenBy(host, 'db.shop')], []],
  )
  hear('172.20.0.2 shop-db-1 db.shop')
  cluster.advance(100)
  for (const name of ['db', full('db.shop')])
    assert.deepEqual(await ask(name, 'A', shop), ['172.20.0.2'])
  assert.deepEqual(serviceProblemsOf(host), [
    { code: 'service-name-taken', container: 'db.shop', name: 'db.shop' },
  ])
})

test('tasks.NAME gives all containers of a service, unless a container has that very name', async () => {
  const { ask, hear, containerOf, cluster, host } = createDnsResponderFixture(
    '172.20.0.2 shop-api-1 api.shop',
    undefined,
    [createStateMachine],
  )
  const shop = { from: containerOf('shop') }
  const [unready] = runContainer(cluster, host, 'api.shop', { check: '80' }).address.split(' ')
  for (const name of ['tasks.api', full('tasks.api'), full('Tasks.api.shop')])
    assert.deepEqual([await ask(name, 'A', shop)].flat().sort(), [unready, '172.20.0.2'])
  assert.equal(await ask('tasks.org', 'A', shop), 'forwarded')
  hear('172.20.0.2 shop\n172.20.0.3 shop-tasks-1 tasks.shop')
  assert.deepEqual(await ask(full('tasks.shop')), ['172.20.0.3'])
})
