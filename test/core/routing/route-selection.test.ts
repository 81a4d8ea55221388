/** Tests which routes a host wants, and why it leaves out others. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { NodeRecord } from '../../../src/core/records/record.ts'
import { type RoutePolicy, selectRoute } from '../../../src/core/routing/route-selection.ts'
import {
  defaultPool,
  makeClaim,
  makePool,
  makeRecord,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
} from '../fixtures.ts'

const [self, low, high] = nodesInIdOrder(3) as [NodeFixture, NodeFixture, NodeFixture]

const openPolicy: RoutePolicy = {
  self: self.id,
  pools: [defaultPool],
  accept: ['172.16.0.0/12', '10.0.0.0/8', '192.168.0.0/16', 'fd00::/8'].map(parsePrefixOrThrow),
  wouldDivertOwnTraffic: () => false,
  isInsideAlienRoute: () => false,
  isInConnectedNetwork: () => false,
  isOwnAddress: () => false,
  hasBridge: true,
  isGone: () => false,
  hasTunnel: false,
}

interface Situation {
  /** The holder of an overlapping subnet. */
  readonly held?: { by: NodeFixture; prefix: string }
  /** A prefix that contains it, and the node that announces that prefix. */
  readonly within?: { prefix: string; by: NodeFixture }
  readonly claim?: { of: NodeFixture; state?: 'tentative' | 'confirmed' }
  readonly announcers?: readonly NodeFixture[]
  readonly keeper?: NodeFixture
  readonly policy?: Partial<RoutePolicy>
  readonly record?: Partial<NodeRecord>
}

function selected(text: string, situation: Situation) {
  const { claim, announcers, keeper, policy, record, held, within } = situation
  const prefix = parsePrefixOrThrow(text)
  const holder = held && {
    origin: held.by.id,
    claim: makeClaim(held.prefix, { state: 'confirmed' as const }),
    standing: 'winner' as const,
  }
  const broader = within
    ? [{ prefix: parsePrefixOrThrow(within.prefix), nodes: [within.by.id] }]
    : []
  return selectRoute(
    {
      prefix,
      winner: claim && {
        origin: claim.of.id,
        claim: makeClaim(text, { state: claim.state ?? 'confirmed' }),
        standing: 'winner',
      },
      announcers: (announcers ?? []).map(({ id }) => id).sort(),
      keptAddressOwner: () => keeper?.id,
      ownerLookup: { holder: () => holder, enclosingAnnouncements: () => broader },
      record: (origin) => {
        const node = [self, low, high].find(({ id }) => id === origin)
        return node && makeRecord(node, record)
      },
    },
    { ...openPolicy, ...policy },
  )
}

function outcome(text: string, situation: Situation): string {
  const route = selected(text, situation)
  if (!route) return 'none'
  const { kind, outcome: found } = route
  if ('onBridge' in found) return `${kind} on the bridge`
  return 'hop' in found ? `${kind} via ${found.hop.address.text}` : `${kind}: ${found.refusal}`
}

const subnet = '172.16.4.0/22'
const viaLow = `via ${low.nextHop.text}`

describe('the route to a subnet', () => {
  it('leads to the node that holds it', () => {
    assert.equal(outcome(subnet, { claim: { of: low } }), `claim ${viaLow}`)
  })

  it('does not exist while the claim is tentative, or nobody claims it', () => {
    assert.equal(outcome(subnet, { claim: { of: low, state: 'tentative' } }), 'none')
    assert.equal(outcome(subnet, {}), 'none')
  })

  it("does not exist for this node's own subnets", () => {
    assert.equal(outcome(subnet, { claim: { of: self } }), 'none')
    assert.equal(outcome(subnet, { claim: { of: self }, announcers: [low] }), 'none')
  })

  it('takes precedence over an equal announced prefix', () => {
    assert.equal(
      outcome(subnet, { claim: { of: high }, announcers: [low] }),
      `claim via ${high.nextHop.text}`,
    )
  })

  it('needs no entry in the accept list, but a pool of this node', () => {
    const claim = { of: low }
    assert.equal(outcome(subnet, { claim, policy: { accept: [] } }), `claim ${viaLow}`)
    const pools = [makePool('172.16.0.0/12', 20)]
    assert.equal(outcome(subnet, { claim, policy: { accept: [], pools } }), 'claim: other-pool')
    assert.equal(outcome(subnet, { claim, policy: { pools } }), `claim ${viaLow}`)
  })

  it('is refused if it would take addresses that this host uses itself', () => {
    const claim = { of: low }
    assert.equal(
      outcome(subnet, { claim, policy: { wouldDivertOwnTraffic: () => true } }),
      'claim: own-address',
    )
    assert.equal(
      outcome(subnet, { claim, policy: { isInsideAlienRoute: () => true } }),
      'claim: local-network',
    )
    const isOwnAddress = () => true
    assert.equal(outcome(subnet, { claim, policy: { isOwnAddress } }), 'claim: same-address')
  })

  it('is unreachable, and not refused, if its holder was this host before it was set up anew', () => {
    const claim = { of: low }
    const policy = { isOwnAddress: () => true, isGone: () => true }
    const found = selected(subnet, { claim, policy })?.outcome
    assert.ok(found && 'isHostDown' in found && found.isHostDown)
  })

  it('is refused without a next hop of its family', () => {
    const claim = { of: low }
    assert.equal(outcome(subnet, { claim, record: { nextHops: [] } }), 'claim: no-next-hop')
    const nextHops = [parseAddressOrThrow('fd00::1')]
    assert.equal(outcome(subnet, { claim, record: { nextHops } }), 'claim: no-next-hop')
  })
})

describe('the route to an announced prefix', () => {
  const announcers = [high, low]

  it('leads to the lowest node that announces it', () => {
    assert.equal(outcome('192.168.7.0/24', { announcers }), `extra ${viaLow}`)
    assert.equal(outcome('192.168.7.0/24', { announcers: [low, high] }), `extra ${viaLow}`)
  })

  it('does not exist if this node announces it, too', () => {
    assert.equal(outcome('192.168.7.0/24', { announcers: [low, self] }), 'none')
    assert.equal(outcome('192.168.7.0/24', { announcers: [self, high] }), 'none')
  })

  it('is refused outside the accept list', () => {
    assert.equal(outcome('8.8.8.0/24', { announcers }), 'extra: accept-list')
    assert.equal(outcome('172.0.0.0/8', { announcers }), 'extra: accept-list')
  })

  it('is refused if it is so broad that it covers the world, whatever the list says', () => {
    const accept = ['0.0.0.0/0', '::/0'].map(parsePrefixOrThrow)
    for (const text of ['0.0.0.0/0', '0.0.0.0/1', '10.0.0.0/7', '::/0', 'fc00::/7', 'fd00::/15']) {
      assert.equal(outcome(text, { announcers, policy: { accept } }), 'extra: accept-list', text)
    }
    assert.equal(outcome('11.0.0.0/8', { announcers, policy: { accept } }), `extra ${viaLow}`)
  })

  it('is accepted inside a subnet only from the node that holds it', () => {
    const part = '172.16.4.128/25'
    const held = { by: high, prefix: subnet }
    assert.equal(outcome(part, { announcers: [high], held }), `extra via ${high.nextHop.text}`)
    assert.equal(outcome(part, { announcers: [low], held }), 'extra: inside-subnet')
    assert.equal(outcome(part, { announcers, held }), `extra via ${high.nextHop.text}`)
    assert.equal(outcome(part, { announcers: [self], held }), 'none')
    assert.equal(
      outcome(part, { announcers: [self, high], held }),
      `extra via ${high.nextHop.text}`,
      'this node may not announce it',
    )
    const ours = { by: self, prefix: subnet }
    assert.equal(outcome(part, { announcers: [low], held: ours }), 'extra: inside-subnet')
    assert.equal(outcome(subnet, { announcers: [low], held }), 'extra: inside-subnet')
  })

  it('is accepted nowhere else in a pool, but may be broader than it', () => {
    assert.equal(outcome('172.20.0.0/16', { announcers }), 'extra: inside-pool')
    assert.equal(outcome('172.16.0.0/12', { announcers }), 'extra: inside-pool')
    const accept = [parsePrefixOrThrow('172.0.0.0/8')]
    assert.equal(outcome('172.0.0.0/8', { announcers, policy: { accept } }), `extra ${viaLow}`)
  })

  it("is accepted inside another node's announcement only from the lower id", () => {
    const inner = '10.9.1.0/24'
    assert.equal(
      outcome(inner, { announcers: [high], within: { prefix: '10.9.0.0/16', by: low } }),
      'extra: inside-extra',
    )
    assert.equal(
      outcome(inner, { announcers: [low], within: { prefix: '10.9.0.0/16', by: high } }),
      `extra ${viaLow}`,
    )
    assert.equal(
      outcome(inner, { announcers: [high], within: { prefix: '0.0.0.0/0', by: low } }),
      `extra via ${high.nextHop.text}`,
      'what nobody installs is in nobody’s way',
    )
  })

  it('is refused inside a network of the host', () => {
    const policy = { isInConnectedNetwork: () => true }
    assert.equal(outcome('192.168.7.0/24', { announcers, policy }), 'extra: inside-network')
    assert.equal(outcome(subnet, { claim: { of: low }, policy }), `claim ${viaLow}`)
  })
})
