import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findFreePort } from '../free-port.ts'
import { keyPairsInIdOrder, publishUntilGossipArrives, startTestNode } from './test-nodes.ts'

test('a node finds another through its seed, and each is told once', async (t) => {
  const [low, high] = keyPairsInIdOrder(2)
  const a = await startTestNode(t, low!)
  const b = await startTestNode(t, high!, { seeds: [`127.0.0.1:${a.port}`] })
  const [atA, atB] = await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
  assert.equal(atB.address, `127.0.0.1:${a.port}`)
  assert.match(atA.address, /^127\.0\.0\.1:[0-9]+$/)
  assert.equal(a.eventsOfType('peer-connected').length, 1)
  assert.equal(b.eventsOfType('peer-connected').length, 1)
})

test('the lower of two wanted peers dials, whichever asks', async (t) => {
  const [low, middle, high] = keyPairsInIdOrder(3)
  const b = await startTestNode(t, middle!)
  const a = await startTestNode(t, low!, { seeds: [`127.0.0.1:${b.port}`] })
  const c = await startTestNode(t, high!, { seeds: [`127.0.0.1:${b.port}`] })
  await Promise.all([a.waitForConnect(b), c.waitForConnect(b)])
  assert.equal(c.eventsOfType('peer-connected').length, 1)
  c.transport.setWantedPeers([a.asWantedPeer])
  a.transport.setWantedPeers([c.asWantedPeer, b.asWantedPeer])
  const { address } = await a.waitForConnect(c)
  await c.waitForConnect(a)
  assert.equal(address, `127.0.0.1:${c.port}`)
})

test('a wanted peer must have the wanted identity', async (t) => {
  const [low, middle, high] = keyPairsInIdOrder(3)
  const a = await startTestNode(t, low!)
  const b = await startTestNode(t, middle!)
  const c = await startTestNode(t, high!)
  a.transport.setWantedPeers([{ ...c.asWantedPeer, addresses: b.asWantedPeer.addresses }])
  a.transport.setWantedPeers([
    {
      ...c.asWantedPeer,
      addresses: [...b.asWantedPeer.addresses, '/nonsense', ...c.asWantedPeer.addresses],
    },
  ])
  await a.waitForConnect(c)
  assert.deepEqual(
    a.eventsOfType('peer-connected').map(({ peer }) => peer),
    [c.id],
  )
})

test("two nodes that are each other's seeds and start together connect once", async (t) => {
  const [low, high] = keyPairsInIdOrder(2)
  const ports = [await findFreePort(), await findFreePort()]
  const [a, b] = await Promise.all([
    startTestNode(t, low!, { port: ports[0]!, seeds: [`127.0.0.1:${ports[1]}`] }),
    startTestNode(t, high!, { port: ports[1]!, seeds: [`127.0.0.1:${ports[0]}`] }),
  ])
  await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
  await Promise.all([publishUntilGossipArrives(a, b), publishUntilGossipArrives(b, a)])
  assert.equal(a.eventsOfType('peer-connected').length, 1)
  assert.equal(b.eventsOfType('peer-connected').length, 1)
  assert.deepEqual(
    [...a.eventsOfType('peer-disconnected'), ...b.eventsOfType('peer-disconnected')],
    [],
  )
})

test("a seed's name that stands for many hosts connects to all of them", async (t) => {
  const port = await findFreePort()
  const [low, middle, high] = keyPairsInIdOrder(3)
  const a = await startTestNode(t, low!, { port, listen: ['127.0.0.2'] })
  const b = await startTestNode(t, middle!, { port, listen: ['127.0.0.3'] })
  const c = await startTestNode(t, high!, {
    port,
    seeds: [`hosts:${port}`],
    lookUp: async () => ['127.0.0.2', '127.0.0.3', '127.0.0.4'],
  })
  await Promise.all([c.waitForConnect(a), c.waitForConnect(b)])
})

test('a peer that stops and returns on its port is redialled', async (t) => {
  const [low, high] = keyPairsInIdOrder(2)
  const a = await startTestNode(t, low!)
  const b = await startTestNode(t, high!)
  a.transport.setWantedPeers([b.asWantedPeer])
  await a.waitForConnect(b)
  await b.transport.stop()
  await a.waitForDisconnect(b)
  const again = await startTestNode(t, high!, { port: b.port })
  await a.waitForConnect(again, 2)
  await again.waitForConnect(a)
  await publishUntilGossipArrives(again, a)
  assert.equal(a.eventsOfType('peer-disconnected').length, 1)
})

test('a seed that stops and returns on its port is redialled by the higher node too', async (t) => {
  const [low, high] = keyPairsInIdOrder(2)
  const a = await startTestNode(t, low!)
  const b = await startTestNode(t, high!, { seeds: [`127.0.0.1:${a.port}`] })
  await b.waitForConnect(a)
  await a.transport.stop()
  await b.waitForDisconnect(a)
  const again = await startTestNode(t, low!, { port: a.port })
  await Promise.all([b.waitForConnect(again, 2), again.waitForConnect(b)])
})

test('a seed that is known as a member is left to its watchers once another peer is connected', async (t) => {
  const [own, seedKeys, otherKeys] = keyPairsInIdOrder(3)
  const port = await findFreePort()
  const other = await startTestNode(t, otherKeys!)
  const a = await startTestNode(t, own!, {
    seeds: [`127.0.0.1:${port}`],
    isDialableMember: () => true,
    memberAt: (address) => (address === `/ip4/127.0.0.1/tcp/${port}` ? seedKeys?.id : undefined),
  })
  await a.waitForEvent('problem-reported', ({ report }) => report.active)
  a.transport.setWantedPeers([other.asWantedPeer])
  await a.waitForEvent('problem-reported', ({ report }) => !report.active)
})

test('sixteen nodes on one address form a full mesh that gossip reaches', async (t) => {
  const keys = keyPairsInIdOrder(16)
  const first = await startTestNode(t, keys[0]!)
  const nodes = [first]
  for (const pair of keys.slice(1)) {
    nodes.push(await startTestNode(t, pair, { seeds: [`127.0.0.1:${first.port}`] }))
  }
  for (const each of nodes)
    each.transport.setWantedPeers(nodes.map(({ asWantedPeer }) => asWantedPeer))
  await Promise.all(
    nodes.map((each) =>
      each.until(
        () => each.eventsOfType('peer-connected').length === 15,
        'fifteen connected peers',
      ),
    ),
  )
  await publishUntilGossipArrives(nodes[7]!, ...nodes.filter((each) => each !== nodes[7]))
  for (const each of nodes) assert.deepEqual(each.eventsOfType('peer-disconnected'), [])
})
