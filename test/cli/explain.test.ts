/** Tests `starling explain` with a fake agent. */

import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import {
  type FakeAgent,
  fakeContainerNamesView,
  healthyView,
  nodeA,
  nodeB,
  nodeC,
  parseAddressOrThrow,
  startFakeAgent,
  viewWithProblems,
} from './fake-agent.ts'
import { runCliProcess } from './run.ts'

let agent: FakeAgent
before(async () => {
  agent = await startFakeAgent()
})
after(() => agent.stop())

const explain = (...words: string[]) =>
  runCliProcess(['explain', ...words], { STARLING_SOCKET: agent.socket })

describe('explain', { concurrency: false }, () => {
  test('of an address shows who else claimed it, which step decided, and what the kernel does', async () => {
    const view = healthyView()
    const [first] = view.claims
    assert.ok(first)
    const rival = { ...first, name: 'b', origin: nodeB, own: false }
    const lost = { ...rival, standing: 'yielding', lost: { to: 'a', by: 'used' } } as const
    agent.view = { ...view, claims: [lost, ...view.claims] }
    const { code, out } = await explain('172.16.0.9')
    assert.equal(code, 0)
    assert.match(
      out,
      /^subnet +172\.16\.0\.0\/22 of a \(this node\), confirmed 2026-01-02T03:04:06Z$/m,
    )
    assert.match(
      out,
      /^also +172\.16\.0\.0\/22 of b, .*, yielding: the claim of a has had leases$/m,
    )
    assert.match(out, /^node +a: this node$/m)
    assert.match(out, /^kernel +takes 172\.16\.0\.0\/22 dev starling0 \(ours\)$/m)
  })

  test('of a prefix shows overlapping claims and announcements, and the routes', async () => {
    agent.view = viewWithProblems()
    const { code, out } = await explain('172.16.8.0/21')
    assert.equal(code, 0)
    assert.match(out, /^claimed +172\.16\.8\.0\/22 of c, confirmed/m)
    assert.match(out, /^route +172\.16\.12\.0\/22 via 10\.0\.1\.72 dev .*, not on-link: /m)
    assert.doesNotMatch(out, /172\.16\.4\.0/)
    assert.match((await explain('10.0.0.0/8')).out, /^announced +10\.9\.0\.0\/16 by c$/m)
  })

  test('of a node shows its state, who reports it, and what differs', async () => {
    const view = healthyView()
    const nodes = view.nodes.map((node) =>
      node.record.origin === nodeC
        ? { ...node, record: { ...node.record, software: '0.2.0' }, digestEqual: false }
        : node,
    )
    agent.view = { ...view, nodes }
    for (const named of ['c', nodeC]) {
      const { code, out } = await explain(named)
      assert.equal(code, 0)
      assert.match(out, /^node +c {2}12D3KooWC3/m)
      assert.match(out, /^state +host down .* \(b, d\), connected, differs, at 10\.0\.1\.72:7871/m)
      assert.match(out, /^subnet +172\.16\.8\.0\/22 of c/m)
      assert.match(out, /^announced +10\.9\.0\.0\/16$/m)
      assert.match(out, /^differs +it runs version 0\.2\.0, this node 0\.1\.0$/m)
    }
  })

  test('of a name that two nodes have lists their ids, and of an unknown word says what it could be', async () => {
    const view = healthyView()
    const nodes = view.nodes.map((node) => ({ ...node, record: { ...node.record, name: 'b' } }))
    agent.view = { ...view, nodes }
    const twice = await explain('b')
    assert.equal(twice.code, 1)
    for (const id of [nodeA, nodeB, nodeC]) assert.ok(twice.err.includes(id))
    const nobody = await explain('z')
    assert.equal(nobody.code, 1)
    assert.match(nobody.err, /^starling: no node is named z.*: starling peers lists the nodes\n$/)
    for (const [words, reports] of [
      [['172.16.0.9/22'], /has host bits set: write 172\.16\.0\.0\/22/],
      [['172.16.0.999'], /is not an address, prefix or name: starling peers/],
      [['172.16.0.9', '10.0.0.0/8'], /"10.0.0.0\/8" is not an address or name: a path needs/],
    ] as const) {
      const { code, err } = await explain(...words)
      assert.equal(code, 2)
      assert.match(err, reports)
      assert.equal(err.split('\n').length, 2)
    }
  })

  test('of two addresses follows the path there and back, and marks hosts that do not answer as unknown', async () => {
    agent.view = healthyView()
    const { code, out } = await explain('172.16.0.9', '172.16.4.7')
    assert.equal(code, 1)
    const lines = out.trimEnd().split('\n')
    assert.match(lines[0] ?? '', /^there +172\.16\.0\.9 -> 172\.16\.4\.7$/)
    assert.match(out, /^back +172\.16\.4\.7 -> 172\.16\.0\.9$/m)
    assert.match(out, /^ {4}unknown +node b.*does not answer: no answer$/m)
    assert.match(out, /^UNKNOWN {2}b: node b/m)
    assert.doesNotMatch(out, /^WRONG/m)
  })

  const containers = [
    { names: ['shop-web-1', 'web.shop'], addresses: ['172.16.0.9', 'fd00::9'], node: nodeA },
    { names: ['shop-db-1', 'db.shop', 'b'], addresses: ['172.16.4.7'], node: nodeB },
    { names: ['shop-db-2', 'db.shop'], addresses: ['172.16.8.7'], node: nodeC },
  ].map((each) => ({ ...each, addresses: each.addresses.map(parseAddressOrThrow) }))
  const withNames = () => ({
    ...healthyView(),
    names: { ...fakeContainerNamesView, all: () => containers },
  })

  test("of a container's name explains its address, unless a node has that name", async () => {
    agent.view = withNames()
    for (const [name, text] of [
      ['web.shop', /^name +web\.shop has 172\.16\.0\.9 and fd00::9\naddress +172\.16\.0\.9 /],
      ['Shop-DB-1.starling.internal.', /^address +172\.16\.4\.7 /m],
      ['b', /^node +b /],
      ['b.starling.internal', /^address +172\.16\.4\.7 /m],
    ] as const) {
      const { code, out, err } = await explain(name)
      assert.equal(code, 0, err)
      assert.match(out, text)
    }
    assert.equal(JSON.parse((await explain('web.shop', '--json')).out).address, '172.16.0.9')
  })

  test('of two names follows the path in a family that both have', async () => {
    agent.view = withNames()
    for (const [ends, path] of [
      [['web.shop', 'shop-db-1'], '172.16.0.9 -> 172.16.4.7'],
      [['b', 'web.shop'], '10.0.1.71 -> 172.16.0.9'],
    ] as const)
      assert.equal((await explain(...ends)).out.split('\n')[0], `there  ${path}`)
  })

  test('of a name that several containers have, or none, says what to give', async () => {
    agent.view = withNames()
    for (const [words, reports] of [
      [['web.shop', 'db.shop'], /2 containers are named db\.shop.*172\.16\.4\.7 on b.*8\.7 on c/],
      [['db'], /no node or container is named db: add the project, as in db\.shop$/m],
      [['z', 'web.shop'], /named z: starling peers and starling names list them/],
    ] as const) {
      const { code, err } = await explain(...words)
      assert.equal(code, 1)
      assert.match(err, reports)
    }
  })

  test('of two addresses outside the cluster says so', async () => {
    const { code, err } = await explain('8.8.8.8', '9.9.9.9')
    assert.equal(code, 1)
    assert.match(err, /neither 8\.8\.8\.8 nor 9\.9\.9\.9 belongs to a node of this cluster/)
  })
})
