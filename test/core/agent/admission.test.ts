/** Tests agents whose operator decides who is a member. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { createTombstoneFor as endOf, isRecord } from '../../../src/core/records/record.ts'
import type { AgentCommand } from '../../../src/core/vocabulary/event.ts'
import {
  certificateFor,
  certificateFromToken,
  configRequiringCertificates,
  makeJoinToken,
  makeRevocation,
  untrustedOperatorKeyPair,
  verifyTestCredential,
} from '../admission/operator.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]
const day = 24 * 3_600_000
/** The harness starts at this time. */
const wallMs = 1_700_000_000_000

function cluster(
  nodes: readonly NodeFixture[],
  certify: (node: NodeFixture) => Uint8Array | undefined = (node) => certificateFor(node),
  options: TestHostOptions = {},
): { cluster: TestCluster; hosts: TestHost[] } {
  const testCluster = new TestCluster()
  const hosts: TestHost[] = []
  for (const node of nodes) {
    const hasSeeds = hosts.length > 0
    hosts.push(
      testCluster.startHost(node, {
        hasSeeds,
        ...configRequiringCertificates(certify(node)),
        ...options,
      }),
    )
    testCluster.connectAll()
    testCluster.advance(3_000)
  }
  return { cluster: testCluster, hosts }
}

function asked(testCluster: TestCluster, host: TestHost, command: AgentCommand): string {
  const id = host.command(command)
  testCluster.settle()
  const result = host.replies.get(id)
  return result === undefined ? 'no answer' : result.ok ? result.message : result.code
}

const codes = (host: TestHost) => host.agent.view().problems.map(({ code }) => code)
const names = (host: TestHost) =>
  host.agent
    .view()
    .nodes.map(({ record }) => record.name)
    .sort()

describe('a cluster of certified nodes', () => {
  it('works like any other', () => {
    const { hosts } = cluster([a, b, c])
    for (const host of hosts) {
      assert.equal(host.routes.length, 2)
      assert.deepEqual(codes(host), [])
      assert.ok(host.agent.view().convergence.converged)
    }
  })

  it('gives the seeds their full time when a certificate arrives just before the timeout', () => {
    const { cluster: table, hosts } = cluster([a])
    const late = table.startHost(b, { hasSeeds: true, ...configRequiringCertificates(undefined) })
    table.advance(29_990)
    late.command({ type: 'install', credentials: [certificateFor(b)] })
    table.advance(10_000)
    assert.deepEqual(late.claims, [])
    table.connectAll()
    table.advance(3_000)
    assert.deepEqual(
      [...hosts, late].map(({ claims }) => claims),
      [['172.16.0.0/22'], ['172.16.4.0/22']],
    )
  })

  it('accepts no record from a node without a certificate, or with a contradicting one', () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    const claims = [makeClaim('172.16.8.0/22')]
    const plain = makeRecord(b, { claims })
    for (const [why, record] of [
      ['no-certificate', plain],
      ['forged', { ...plain, certificate: tampered(certificateFor(b)) }],
      [
        'foreign-operator',
        { ...plain, certificate: certificateFor(b, {}, untrustedOperatorKeyPair) },
      ],
      ['foreign-cluster', { ...plain, certificate: certificateFor(b, { cluster: 'other' }) }],
      ['other-node', { ...plain, certificate: certificateFor(c) }],
      ['malformed', { ...plain, certificate: new Uint8Array([1, 2, 3]) }],
      ['malformed', { ...plain, certificate: makeRevocation(b) }],
      ['expired', { ...plain, certificate: certificateFor(b, { notAfterMs: wallMs - 2 * day }) }],
      ['wrong-name', { ...plain, certificate: certificateFor(b, { name: 'else' }) }],
      [
        'wrong-prefix',
        {
          ...plain,
          certificate: certificateFor(b, { pinned: [parsePrefixOrThrow('172.16.4.0/22')] }),
        },
      ],
      [
        'wrong-announce',
        {
          ...plain,
          extras: [parsePrefixOrThrow('192.168.0.0/16')],
          certificate: certificateFor(b, { announce: [parsePrefixOrThrow('192.168.7.0/24')] }),
        },
      ],
    ] as const) {
      host.receive(b.signer(record))
      table.settle()
      assert.deepEqual(host.routes, [], why)
      assert.deepEqual(host.notes('record-refused').at(-1)?.why, why)
      assert.deepEqual(host.effectsOfType('verdict').at(-1)?.verdict, 'ignore', why)
    }
    assert.deepEqual(names(host), [a.name])
  })

  it('reports a refused record for ten minutes after it last heard it', () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    for (let round = 0; round < 2; round += 1) {
      host.receive(b.signer(makeRecord(b)))
      table.advance(590_000)
      assert.equal(host.problems('record-refused').length, 1)
    }
    table.advance(20_000)
    assert.deepEqual(host.problems('record-refused'), [])
  })

  it('does not report a refused record that an admitted one has replaced', () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    const version = { incarnation: 9, seqno: 1 }
    host.receive(b.signer(makeRecord(b, { version, certificate: certificateFor(b) })))
    host.receive(b.signer(makeRecord(b)))
    table.settle()
    assert.deepEqual([names(host).length, host.problems('record-refused')], [2, []])
  })

  it('accepts what a certificate allows, and certificates that ended within the last day', () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    const certificate = certificateFor(b, {
      pinned: [parsePrefixOrThrow('172.16.8.0/22')],
      announce: [parsePrefixOrThrow('192.168.0.0/16')],
      notAfterMs: wallMs - day / 2,
    })
    const claims = [makeClaim('172.16.8.0/22')]
    host.receive(
      b.signer(
        makeRecord(b, { claims, extras: [parsePrefixOrThrow('192.168.7.0/24')], certificate }),
      ),
    )
    table.advance(1_000)
    assert.deepEqual(host.routes, [
      `172.16.8.0/22 via ${b.nextHop.text}`,
      `192.168.7.0/24 via ${b.nextHop.text}`,
    ])
  })

  it('removes a node one day after its certificate has expired', () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    const certificate = certificateFor(b, { notAfterMs: wallMs - day + 120_000 })
    host.receive(b.signer(makeRecord(b, { claims: [makeClaim('172.16.8.0/22')], certificate })))
    table.advance(60_000)
    assert.equal(host.routes.length, 1)
    table.advance(180_000)
    assert.deepEqual(host.routes, [])
    assert.equal(host.notes('node-expelled')[0]?.why, 'expired')
  })

  it('has room for another node once one is removed', () => {
    const { cluster: table, hosts } = cluster([a], undefined, { limits: { nodes: 2, routes: 4 } })
    const [host] = hosts as [TestHost]
    const isFull = () => host.agent.view().problems.some(({ code }) => code === 'nodes-full')
    const ending = certificateFor(b, { notAfterMs: wallMs - day + 120_000 })
    host.receive(b.signer(makeRecord(b, { certificate: ending })))
    host.receive(c.signer(makeRecord(c, { certificate: certificateFor(c) })))
    table.advance(60_000)
    assert.ok(isFull())
    table.advance(180_000)
    assert.ok(!isFull())
  })

  it('gives a node the subnet that the operator pinned to it, whoever has held it', () => {
    const subnet = parsePrefixOrThrow('172.16.0.0/22')
    const { cluster: table, hosts } = cluster([a, b])
    const [first, second] = hosts as [TestHost, TestHost]
    table.advance(120_000)
    assert.deepEqual(first.claims, [subnet.text])
    const late = table.startHost(c, {
      hasSeeds: true,
      ...configRequiringCertificates(certificateFor(c, { pinned: [subnet] })),
    })
    table.connectAll()
    table.advance(5_000)
    assert.deepEqual(late.claims, [subnet.text])
    assert.deepEqual(first.claims, ['172.16.8.0/22'])
    assert.ok(second.routes.includes(`${subnet.text} via ${c.nextHop.text}`))
    // Nobody else chooses the subnet while its node is away.
    for (const host of [first, second]) table.cutLink(late, host)
    table.advance(60_000)
    assert.match(asked(table, first, { type: 'evict', node: c.name }), /evicted/)
    table.advance(11_000)
    const newcomer = table.startHost(d, {
      hasSeeds: true,
      ...configRequiringCertificates(certificateFor(d)),
    })
    table.connect(newcomer, first)
    table.connect(newcomer, second)
    table.advance(5_000)
    assert.notDeepEqual(newcomer.claims, [subnet.text])
  })

  it('accepts an eviction only from a certified author', () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    const victim = makeRecord(b, {
      claims: [makeClaim('172.16.8.0/22')],
      certificate: certificateFor(b),
    })
    host.receive(b.signer(victim))
    table.advance(1_000)
    const tombstone = makeTombstone(victim, c.id)
    host.receive(c.signer(tombstone))
    table.advance(61_000)
    assert.equal(host.routes.length, 1)
    host.receive(c.signer({ ...tombstone, certificate: certificateFor(c) }))
    table.advance(61_000)
    assert.deepEqual(host.routes, [])
  })

  for (const when of ['during its handshake', 'before its record arrives']) {
    it(`disconnects a peer that is revoked ${when}, and no other`, () => {
      const { cluster: table, hosts } = cluster([a])
      const [host] = hosts as [TestHost]
      const revoke = () => asked(table, host, { type: 'install', credentials: [makeRevocation(b)] })
      if (when === 'during its handshake') revoke()
      for (const node of [b, c]) {
        const certificate = certificateFor(node)
        host.push({ type: 'peer-connected', peer: node.id, address: '10.0.1.9:7871', certificate })
      }
      if (when === 'before its record arrives') revoke()
      table.settle()
      assert.deepEqual(
        host.effectsOfType('disconnect').map(({ peer }) => peer),
        [b.id],
      )
    })
  }

  it('drops an eviction whose author was revoked before it took effect', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    const { entry } = third.stored.own
    assert.ok(entry && isRecord(entry))
    for (const host of [first, second]) table.cutLink(third, host)
    const by = { reason: 'evicted', author: d.id, certificate: certificateFor(d) } as const
    first.receive(d.signer(endOf(entry, by)))
    table.advance(5_000)
    assert.ok(codes(second).includes('eviction-pending'))
    assert.match(
      asked(table, first, { type: 'install', credentials: [makeRevocation(d)] }),
      /revoked/,
    )
    table.advance(180_000)
    for (const host of [first, second]) {
      assert.equal(host.routes.length, 2)
      assert.ok(!codes(host).includes('eviction-pending'))
    }
  })

  it('ignores fences that others refuse, even while it hears of its own end', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [, , third] = hosts as [TestHost, TestHost, TestHost]
    const { entry } = third.stored.own
    assert.ok(entry && isRecord(entry))
    const forger = testNode(950)
    third.receive(forger.signer(endOf(entry, { reason: 'evicted', author: forger.id })))
    table.advance(60_000)
    third.restart()
    table.connectAll()
    table.advance(60_000)
    for (const host of hosts) {
      assert.equal(host.agent.view().fences, 0)
      assert.ok(host.agent.view().convergence.converged)
    }
  })

  it('lets a node leave, and evicts one that is gone', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    asked(table, second, { type: 'leave' })
    assert.deepEqual(names(first), [a.name, c.name].sort())
    table.cutLink(first, third)
    table.advance(60_000)
    assert.match(asked(table, first, { type: 'evict', node: c.name }), /evicted/)
    table.advance(11_000)
    assert.deepEqual(names(first), [a.name])
    const late = table.startHost(d, {
      hasSeeds: true,
      ...configRequiringCertificates(certificateFor(d)),
    })
    table.connect(first, late)
    table.advance(5_000)
    assert.deepEqual(names(late), [a.name, d.name].sort())
    assert.equal(late.agent.view().root, first.agent.view().root)
  })
})

describe('a node without a certificate', () => {
  it('claims nothing, says which command helps, and joins once it has one', () => {
    const { cluster: table, hosts } = cluster([a])
    const host = table.startHost(b, { hasSeeds: true, ...configRequiringCertificates() })
    table.advance(120_000)
    assert.deepEqual([host.claims, host.routes], [[], []])
    assert.deepEqual(codes(host), ['not-admitted-self'])
    assert.deepEqual(host.notes('joined-alone'), [], 'it is not alone, it is not admitted')
    const message = asked(table, host, { type: 'install', credentials: [certificateFor(b)] })
    assert.match(message, /installed the certificate/)
    table.connectAll()
    table.advance(3_000)
    assert.deepEqual(host.claims, ['172.16.4.0/22'])
    assert.equal(hosts[0]?.routes.length, 1)
    assert.deepEqual(codes(host), [])
    host.restart(configRequiringCertificates())
    table.advance(100)
    assert.deepEqual(codes(host), [], 'it keeps its certificate')
  })

  it('refuses a certificate that would not admit it', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(b, { hasSeeds: true, ...configRequiringCertificates() })
    for (const [code, credential] of [
      ['other-node', certificateFor(a)],
      ['wrong-name', certificateFor(b, { name: 'else' })],
      ['foreign-operator', certificateFor(b, {}, untrustedOperatorKeyPair)],
      ['foreign-cluster', certificateFor(b, { cluster: 'other' })],
      ['expired', certificateFor(b, { notAfterMs: wallMs - 2 * day })],
      ['malformed', new Uint8Array([7])],
      ['foreign-operator', makeRevocation(a, 2, untrustedOperatorKeyPair)],
    ] as const) {
      assert.equal(asked(testCluster, host, { type: 'install', credentials: [credential] }), code)
    }
    assert.equal(asked(testCluster, host, { type: 'install', credentials: [] }), 'no-paper')
    assert.deepEqual(codes(host), ['not-admitted-self'])
  })

  it('gets the subnet that its certificate pins, and announces what that allows', () => {
    const certificate = certificateFor(b, {
      pinned: [parsePrefixOrThrow('172.16.40.0/22')],
      announce: [parsePrefixOrThrow('192.168.7.0/24')],
    })
    const announce = [parsePrefixOrThrow('192.168.7.0/25'), parsePrefixOrThrow('10.9.0.0/16')]
    const { cluster: table, hosts } = cluster(
      [a, b],
      (node) => (node === b ? certificate : certificateFor(node)),
      {
        announce,
      },
    )
    const [first, second] = hosts as [TestHost, TestHost]
    assert.deepEqual(second.claims, ['172.16.40.0/22'])
    assert.deepEqual(first.routes, [
      `172.16.40.0/22 via ${b.nextHop.text}`,
      `192.168.7.0/25 via ${b.nextHop.text}`,
    ])
    assert.deepEqual(codes(second), ['announce-not-allowed'])
    const prefix = parsePrefixOrThrow('10.8.0.0/16')
    assert.equal(asked(table, second, { type: 'announce', prefix }), 'not-allowed')
  })

  it('moves to the subnet that a later certificate pins', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first, second] = hosts as [TestHost, TestHost]
    const pinned = [parsePrefixOrThrow('172.16.40.0/22')]
    const later = certificateFor(b, { serial: 2, pinned })
    asked(table, second, { type: 'install', credentials: [later] })
    table.advance(3_000)
    assert.deepEqual(second.claims, ['172.16.40.0/22'])
    assert.deepEqual(first.routes, [`172.16.40.0/22 via ${b.nextHop.text}`])
    const earlier = certificateFor(b)
    assert.equal(
      asked(table, second, { type: 'install', credentials: [earlier] }),
      'older-certificate',
    )
  })
})

describe('a pin that a later certificate removes', () => {
  it('no longer counts for anybody, including its own node', () => {
    const subnet = parsePrefixOrThrow('172.16.0.0/22')
    const testCluster = new TestCluster()
    const pinned = certificateFor(b, { pinned: [subnet] })
    const first = testCluster.startHost(a, configRequiringCertificates(certificateFor(a)))
    const second = testCluster.startHost(b, configRequiringCertificates(pinned))
    testCluster.advance(5_000)
    asked(testCluster, second, { type: 'install', credentials: [certificateFor(b, { serial: 2 })] })
    testCluster.advance(5_000)
    assert.deepEqual([first.claims, second.claims], [[subnet.text], [subnet.text]])
    testCluster.connectAll()
    testCluster.advance(10_000)
    const [winner, loser] = first.claims[0] === subnet.text ? [first, second] : [second, first]
    assert.notDeepEqual(loser.claims, [subnet.text])
    assert.deepEqual(loser.routes, [`${subnet.text} via ${winner.node.nextHop.text}`])
    assert.deepEqual(winner.routes, [`${loser.claims[0]} via ${loser.node.nextHop.text}`])
  })
})

describe('a revocation', () => {
  it("makes way for another node's prefix inside the revoked node's one", () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    const wide = parsePrefixOrThrow('10.1.0.0/16')
    const narrow = parsePrefixOrThrow('10.1.2.0/24')
    for (const [node, extra] of [
      [b, wide],
      [c, narrow],
    ] as const) {
      const certificate = certificateFor(node, { announce: [extra] })
      host.receive(node.signer(makeRecord(node, { extras: [extra], certificate })))
    }
    table.advance(1_000)
    assert.deepEqual(host.routes, [`${wide.text} via ${b.nextHop.text}`])
    asked(table, host, { type: 'install', credentials: [makeRevocation(b)] })
    table.advance(1_000)
    assert.deepEqual(host.routes, [`${narrow.text} via ${c.nextHop.text}`])
  })

  it('answers the commands of its node that were waiting', () => {
    const { cluster: table, hosts } = cluster([a, b], (node) =>
      certificateFor(node, { announce: [parsePrefixOrThrow('10.0.0.0/8')] }),
    )
    const [, second] = hosts as [TestHost, TestHost]
    const id = second.command({ type: 'announce', prefix: parsePrefixOrThrow('10.1.0.0/16') })
    second.push({
      type: 'sync-received',
      peer: a.id,
      message: { type: 'papers', credentials: [makeRevocation(b)] },
    })
    table.advance(1_000)
    assert.ok(second.replies.has(id))
    assert.deepEqual(codes(second), ['not-admitted-self'])
  })

  it('removes a node everywhere, even if it is heard of later, and survives restarts', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    for (const host of [first, second]) table.cutLink(host, third)
    const out = makeRevocation(b)
    assert.match(
      asked(table, first, { type: 'install', credentials: [out] }),
      /the cluster is told/,
    )
    table.advance(100)
    assert.deepEqual(first.routes, [`172.16.8.0/22 via ${c.nextHop.text}`])
    assert.deepEqual(
      first.effectsOfType('disconnect').map(({ peer }) => peer),
      [b.id],
    )
    assert.deepEqual(codes(second), ['not-admitted-self'], 'it heard the word about itself')
    table.cutLink(first, second)
    assert.equal(third.routes.length, 2)
    table.connect(first, third)
    table.advance(1_000)
    assert.deepEqual(third.routes, [`172.16.0.0/22 via ${a.nextHop.text}`])
    for (const host of [first, third]) {
      host.restart()
      table.advance(1_000)
      assert.equal(
        host.agent.transportView.refusalReason(b.id, certificateFor(b)),
        'the operator revoked it',
      )
      host.receive(b.signer(makeRecord(b, { certificate: certificateFor(b) })))
      table.advance(100)
      assert.ok(!names(host).includes(b.name))
    }
  })

  it('reaches a node that was down, whose kernel is then correct', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    for (const host of [first, second]) table.cutLink(host, third)
    asked(table, first, { type: 'install', credentials: [makeRevocation(b)] })
    table.cutLink(first, second)
    table.advance(1_000)
    third.restart({ hasSeeds: true })
    table.connect(first, third)
    table.advance(10_000)
    assert.deepEqual(third.routes, [`172.16.0.0/22 via ${a.nextHop.text}`])
    const { convergence } = third.agent.view()
    assert.deepEqual(convergence, {
      claimed: true,
      digestsEqual: true,
      kernelEqual: true,
      pathsTested: true,
      converged: true,
    })
  })

  it('ends certificates signed before it, but not later ones', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first, second] = hosts as [TestHost, TestHost]
    asked(table, first, { type: 'install', credentials: [makeRevocation(b, 5)] })
    const again = certificateFor(b, { serial: 6 })
    assert.match(asked(table, second, { type: 'install', credentials: [again] }), /installed/)
    table.advance(3_000)
    assert.equal(first.routes.length, 1)
    assert.deepEqual(codes(second), [])
  })

  it('by another operator has no effect', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first] = hosts as [TestHost]
    first.push({
      type: 'sync-received',
      peer: b.id,
      message: {
        type: 'papers',
        credentials: [makeRevocation(b, 9, untrustedOperatorKeyPair), new Uint8Array(3)],
      },
    })
    table.settle()
    assert.equal(first.routes.length, 1)
  })
})

describe('a join token', () => {
  it('admits one node, the same everywhere, and warns if two used it', () => {
    const token = makeJoinToken(7)
    const outcomes = [
      [b, c],
      [c, b],
    ].map((order) => {
      const { cluster: table, hosts } = cluster([a])
      const [host] = hosts as [TestHost]
      for (const node of order) {
        const claims = [makeClaim(node === b ? '172.16.8.0/22' : '172.16.12.0/22')]
        host.receive(
          node.signer(makeRecord(node, { claims, certificate: certificateFromToken(token, node) })),
        )
        table.advance(1_000)
      }
      const note = host.notes('token-used-twice')[0]
      assert.deepEqual(
        [note?.admittedName, note?.refusedName].sort(),
        [b.name, c.name].sort(),
        'both are named',
      )
      assert.ok(codes(host).includes('token-used-twice'))
      assert.deepEqual(names(host), [a.name, note?.admittedName].sort())
      assert.equal(host.routes.length, 1)
      const refused = note?.refused === b.id ? b : c
      asked(table, host, { type: 'install', credentials: [makeRevocation(refused, 9)] })
      assert.ok(!codes(host).includes('token-used-twice'), 'the operator has decided')
      return note?.admitted
    })
    assert.equal(outcomes[0], outcomes[1])
  })

  it("admits none once it is revoked, and a node's own certificate takes precedence", () => {
    const token = makeJoinToken(8)
    const { cluster: table, hosts } = cluster([a, b], (node) =>
      node === a ? certificateFor(a) : certificateFromToken(token, node),
    )
    const [first, second] = hosts as [TestHost, TestHost]
    assert.equal(first.routes.length, 1)
    const credential = verifyTestCredential(certificateFromToken(token, b))
    assert.ok(
      typeof credential === 'object' && credential.kind === 'certificate' && credential.token,
    )
    const out = makeRevocation({ id: credential.token })
    asked(table, first, { type: 'install', credentials: [out] })
    table.advance(100)
    assert.deepEqual(first.routes, [])
    const own = certificateFor(b, { serial: 3 })
    asked(table, second, { type: 'install', credentials: [own] })
    table.advance(3_000)
    assert.equal(first.routes.length, 1)
  })
})

describe('what an operator sees', () => {
  it('names every refused node, once per address, until it is admitted', () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    const none = new Uint8Array()
    for (const port of [1, 2]) {
      const address = `10.0.1.9:${port}`
      host.push({ type: 'peer-refused', peer: b.id, address, certificate: none })
    }
    table.settle()
    assert.equal(host.notes('peer-refused').length, 1)
    assert.deepEqual(codes(host), ['peer-refused'])
    for (let n = 0; n < 100; n += 1) {
      const address = `10.0.2.${n}:1`
      host.push({ type: 'peer-refused', peer: c.id, address, certificate: none })
    }
    table.settle()
    assert.equal(codes(host).length, 16, 'strangers do not fill the list')
    host.push({ type: 'peer-connected', peer: b.id, address: '10.0.1.9:5' })
    table.settle()
    assert.equal(codes(host).length, 15)
    host.push({ type: 'peer-disconnected', peer: b.id })
    table.advance(700_000)
    assert.deepEqual(codes(host), [])
  })

  it('warns that admission is open if the internet can reach it', () => {
    const open = (listen: string) => ({
      admission: {
        mode: 'open' as const,
        verifyCredential: verifyTestCredential,
        listen: [parseAddressOrThrow(listen)],
      },
    })
    const testCluster = new TestCluster()
    assert.deepEqual(codes(testCluster.startHost(a, open('0.0.0.0'))), [])
    assert.deepEqual(codes(testCluster.startHost(b, open('127.0.0.1'))), [])
    assert.deepEqual(codes(testCluster.startHost(c, open('192.0.2.1'))), ['open-admission'])
    const atHome = testCluster.startHost(b, open('10.0.0.1'))
    atHome.push({
      type: 'uplink-located',
      uplink: { ifindex: 2, name: 'wan0', nextHops: [parseAddressOrThrow('192.0.2.1')] },
    })
    testCluster.settle()
    assert.deepEqual(codes(atHome), [], 'nobody reaches it at its next hop')
  })
})

/** The last byte belongs to the signature. */
function tampered(bytes: Uint8Array): Uint8Array {
  const copy = new Uint8Array(bytes)
  copy[copy.length - 1] = (copy.at(-1) ?? 0) ^ 1
  return copy
}
