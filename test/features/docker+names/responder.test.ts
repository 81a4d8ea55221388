/** Tests the answers to Docker's containers that have several networks. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { parseAddress } from '../../../src/core/ip/address.ts'
import { ContainerIndex } from '../../../src/features/docker/container-index.ts'
import { rcode } from '../../../src/features/names/message.ts'
import { createDnsResponderFixture, sampleDnsNameList } from '../names/responder-fixture.ts'

function withDocker(names: string) {
  const unnamed = new Set<string>()
  const index = new ContainerIndex({
    leasedAddressOf: ({ network, addresses: [text = ''] }) =>
      network === 'starling' ? parseAddress(text) : undefined,
    onChange: () => undefined,
  })
  /** `places`: its address on each network. */
  const inDocker = (name: string, places: Readonly<Record<string, string>>) => {
    const endpoints = Object.entries(places).map(([network, address]) => {
      return {
        network,
        networkName: network,
        addresses: [address],
        mac: '',
        aliases: [],
      }
    })
    index.set({
      id: name,
      name,
      image: '',
      labels: new Map(),
      networkOwner: '',
      endpoints,
      resolvers: [],
      ports: [],
      isRunning: true,
      isPaused: false,
      health: '',
      hasHealthCheck: false,
      startedAt: '',
      stop: { signal: 15, timeoutMs: 10_000 },
      hasRestartPolicy: false,
      error: '',
    })
  }
  const served = createDnsResponderFixture(names, {
    get containers() {
      return index.all
    },
    get pendingAddresses() {
      return [...unnamed]
    },
    get isPending() {
      return unnamed.size > 0
    },
    subscribe: () => undefined,
  })
  return { ...served, index, inDocker, unnamed }
}

it("answers from the asker's own networks first, at any of its addresses", async () => {
  const { ask, containerOf, inDocker, index } = withDocker('172.20.0.2 web db.shop cache')
  const web = 'web.starling.internal'
  const db = 'db.starling.internal'
  const leased = containerOf('shop', 'docker')
  const neighbour = containerOf('shop', 'cni')
  assert.deepEqual(await ask(web, 'A', { from: leased }), ['172.20.0.2'])
  inDocker('proxy', { backend: '192.0.2.2', starling: leased, bridge: '198.51.100.2' })
  inDocker('Web', { backend: '192.0.2.3' })
  inDocker('cache', { bridge: '198.51.100.3', other: '203.0.113.3' })
  for (const from of [leased, '192.0.2.2']) {
    assert.deepEqual(await ask(web, 'A', { from }), ['192.0.2.3'])
    assert.deepEqual(await ask(web, 'AAAA', { from }), [])
    assert.deepEqual(await ask(db, 'A', { from }), ['172.20.0.2'])
    assert.deepEqual(await ask('cache', 'A', { from }), ['172.20.0.2'])
  }
  assert.deepEqual(await ask('3.2.0.192.in-addr.arpa', 'PTR', { from: leased }), ['Web.backend'])
  assert.deepEqual(await ask(web, 'A', { from: neighbour }), ['172.20.0.2'])
  assert.equal(await ask(db, 'A', { from: '192.0.2.3' }), rcode.nxDomain)
  index.disconnect('Web', 'backend')
  assert.deepEqual(await ask(web, 'A', { from: leased }), ['172.20.0.2'])
  assert.equal(await ask(web, 'A', { from: '192.0.2.3' }), rcode.refused)
})

it('refuses no client about whom Docker may still tell', async () => {
  const { ask, inDocker, unnamed, clock, responder, files } = withDocker('')
  unnamed.add('192.0.2.2')
  const waiting = [
    ask('example.test', 'A', { from: '192.0.2.2' }),
    responder.isClientAllowed('192.0.2.2'),
  ]
  inDocker('app', { backend: '192.0.2.2' })
  unnamed.clear()
  files.update()
  await clock.advance(20)
  assert.deepEqual(await Promise.all(waiting), ['forwarded', true])
})

it("waits for a container's project, but not with names outside", async () => {
  const { ask, client, unnamed, clock, hear } = withDocker('')
  unnamed.add(client)
  const waiting = ask('db')
  assert.equal(await ask('example.test'), 'forwarded')
  await clock.advance(500)
  unnamed.clear()
  hear(sampleDnsNameList)
  await clock.advance(20)
  assert.deepEqual(await waiting, ['172.20.0.2'])
})
