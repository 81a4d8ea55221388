/** Tests hosts whose disk is a copy of another one's, and what happens to the node that both claim to be. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { recordLimits } from '../../../src/core/records/record.ts'
import { parseAddressOrThrow, testNode } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const a = testNode(1)
const b = testNode(2)
const c = testNode(3)
const home = a.nextHop
const away = parseAddressOrThrow('10.0.9.9')

/** Two nodes that know each other. Each of two agents with one identity is connected to one of them. */
function witnesses(cluster: TestCluster): [TestHost, TestHost] {
  const one = cluster.startHost(b)
  const other = cluster.startHost(c)
  cluster.connect(one, other)
  cluster.advance(3_000)
  return [one, other]
}

/** Returns `a`, which other nodes route to, and a host at another address with a copy of its disk. */
function cloned(more: { isStarted?: boolean } = {}) {
  const cluster = new TestCluster()
  const [witness, other] = witnesses(cluster)
  const original = cluster.startHost(a, { hasSeeds: true })
  cluster.connect(witness, original)
  cluster.advance(5_000)
  const copy = cluster.addHost(a, { hasSeeds: true, snapshot: original.stored, address: away })
  if (more.isStarted ?? true) copy.start()
  return { cluster, witness, other, original, copy }
}

/** Returns where the host routes the subnet of `a` to. */
const gatewayOf = (host: TestHost): string | undefined => {
  const { claims, routes } = host.agent.view()
  const claim = claims.find(({ origin }) => origin === a.id)?.claim
  const target = routes.find(({ prefix }) => prefix.text === claim?.prefix.text)?.kernel?.target
  return target?.type === 'via' ? target.nextHop.text : target?.type
}
const isOnline = (host: TestHost): boolean =>
  host.effectsOfType('go-online').at(-1)?.isOnline === true

it('a host with more clones than its record can list does not keep republishing it', () => {
  const cluster = new TestCluster()
  const [original] = witnesses(cluster)
  const meetClones = () => {
    for (let clone = 1; clone <= recordLimits.copies + 1; clone += 1)
      original.push({ type: 'self-met', address: parseAddressOrThrow(`10.0.9.${clone}`) })
    cluster.advance(10_000)
    return original.effectsOfType('publish').length
  }
  const published = meetClones()
  assert.equal(meetClones(), published)
})

describe('a cloned host', () => {
  it("stays out while the original runs, and both name the other's address", () => {
    const { cluster, witness, original, copy } = cloned()
    const { claims } = original
    cluster.advance(60_000)
    assert.deepEqual(copy.effectsOfType('publish'), [])
    assert.equal(isOnline(copy), false)
    assert.equal(copy.exitCode, undefined)
    assert.deepEqual(original.claims, claims)
    assert.equal(gatewayOf(witness), home.text)
    const facts = { code: 'duplicate-identity', name: a.name }
    assert.deepEqual(copy.problems('duplicate-identity'), [
      { ...facts, at: home.text, here: away.text, yielding: true },
    ])
    assert.deepEqual(original.problems('duplicate-identity'), [
      { ...facts, at: away.text, here: home.text, yielding: false },
    ])
    const [twice] = witness.problems('node-twice')
    assert.ok(twice?.code === 'node-twice')
    assert.equal(twice.at, `${home.text} and ${away.text}`)
    copy.kill()
    cluster.advance(60_000)
    assert.deepEqual(original.problems('duplicate-identity'), [])
    assert.deepEqual(witness.problems('node-twice'), [])
  })

  it('that started while the original was down gives way to it', () => {
    const { cluster, witness, other, original, copy } = cloned({ isStarted: false })
    const { claims } = original
    original.kill()
    copy.start()
    cluster.advance(10_000)
    assert.equal(isOnline(copy), true)
    cluster.connect(other, copy)
    cluster.advance(10_000)
    assert.equal(gatewayOf(witness), away.text, 'nobody else has the identity')
    original.restart()
    cluster.connect(witness, original)
    cluster.advance(30_000)
    assert.equal(isOnline(copy), false)
    assert.deepEqual(original.claims, claims)
    assert.equal(gatewayOf(witness), home.text)
    assert.equal(copy.problems('duplicate-identity').length, 1)
    assert.equal(original.problems('duplicate-identity').length, 1)
  })

  it('gains no right by running alone for an hour', () => {
    const { cluster, witness, other, original, copy } = cloned()
    cluster.cutLink(original, copy)
    cluster.advance(3_600_000)
    cluster.connect(original, copy)
    cluster.disconnect(original, copy)
    cluster.connect(other, copy)
    cluster.advance(60_000)
    assert.deepEqual([isOnline(original), gatewayOf(witness)], [true, home.text])
  })

  it("does not take the identity while the original's agent restarts", () => {
    const { cluster, original, copy } = cloned()
    cluster.advance(15_000)
    original.kill()
    cluster.advance(30_000)
    original.restart()
    cluster.advance(60_000)
    assert.deepEqual(copy.effectsOfType('publish'), [])
  })

  it('continues as the node once the original has been gone for a minute', () => {
    const { cluster, witness, original, copy } = cloned()
    cluster.advance(15_000)
    original.kill()
    cluster.advance(80_000)
    assert.equal(isOnline(copy), true)
    cluster.connect(witness, copy)
    cluster.advance(10_000)
    assert.deepEqual(copy.problems('duplicate-identity'), [])
    assert.equal(gatewayOf(witness), away.text)
  })
})

describe('a template whose clone has been the node for hours', () => {
  function settled() {
    const scene = cloned({ isStarted: false })
    const { cluster, other, original, copy } = scene
    original.kill()
    for (let starts = 0; starts < 3; starts += 1) {
      copy.restart()
      cluster.advance(10_000)
      cluster.connect(other, copy)
      cluster.advance(3_600_000)
    }
    return scene
  }

  it('stays out when it boots, even if its clock says that it started first', () => {
    const { cluster, witness, original, copy } = settled()
    const { routeWrites } = witness.kernel
    original.restart({ wallOffsetMs: 1_600_000_000_000 })
    cluster.connect(witness, original)
    cluster.advance(3_600_000)
    assert.deepEqual([isOnline(copy), isOnline(original)], [true, false])
    assert.equal(witness.kernel.routeWrites, routeWrites)
    assert.equal(gatewayOf(witness), away.text)
  })

  for (const [absentMs, place] of [
    [60_000, away],
    [3_600_000, home],
  ] as const) {
    it(`and was then down for ${absentMs} ms leaves the node at ${place.text}`, () => {
      const { cluster, witness, other, original, copy } = settled()
      copy.kill()
      cluster.connect(witness, original.restart())
      cluster.advance(absentMs)
      assert.equal(gatewayOf(witness), home.text)
      cluster.connect(other, copy.restart())
      cluster.advance(60_000)
      assert.equal(gatewayOf(witness), place.text)
      assert.notEqual(isOnline(copy), isOnline(original))
    })
  }
})

describe('a host with a new address', () => {
  it('continues at once if somebody else has the old one', () => {
    const { cluster, original, copy } = cloned({ isStarted: false })
    original.kill()
    cluster.startHost(testNode(4), { address: home })
    copy.start()
    cluster.advance(100)
    assert.equal(isOnline(copy), true)
  })
})

describe('two agents with one identity that meet while they run', () => {
  for (const first of ['one', 'other'] as const) {
    it(`the one that started first keeps it: ${first}`, () => {
      const cluster = new TestCluster()
      const [witness, farther] = witnesses(cluster)
      const start = (address: typeof home, clockMs: number) =>
        cluster.startHost(a, { address, wallOffsetMs: 1_700_000_000_000 + clockMs })
      const one = start(home, 0)
      const other = start(away, first === 'one' ? 60_000 : -60_000)
      cluster.connect(witness, one)
      cluster.advance(5_000)
      cluster.connect(farther, other)
      cluster.advance(60_000)
      const [stayed, gave] = first === 'one' ? [one, other] : [other, one]
      assert.equal(isOnline(stayed), true)
      assert.equal(isOnline(gave), false)
      assert.equal(gatewayOf(witness), stayed.address.text)
    })
  }
})
