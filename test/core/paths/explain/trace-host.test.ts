/** Tests what hosts report about a packet's path, and what is concluded from it. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { RouteLookup } from '../../../../src/core/paths/explain/lookup.ts'
import {
  type PacketTraceContext,
  tracePacketOnHost,
} from '../../../../src/core/paths/explain/trace-host.ts'
import {
  concludeTrace,
  type TraceHop,
  type TraceStep,
} from '../../../../src/core/paths/explain/trace-step.ts'
import { parseAddressOrThrow } from '../../../cli/fake-agent.ts'

const lookupOf = (given: Partial<RouteLookup>): RouteLookup => ({
  type: 'link',
  route: '172.16.0.0/22 dev starling0',
  isOwned: false,
  isDown: false,
  ifindex: 5,
  interface: 'starling0',
  nextHop: undefined,
  error: '',
  ...given,
})
const uplink = lookupOf({
  type: 'gateway',
  route: '172.16.4.0/22 via 10.0.1.72 dev eth0',
  isOwned: true,
  ifindex: 2,
  interface: 'eth0',
  nextHop: parseAddressOrThrow('10.0.1.72'),
})

/** The sender's host. */
const near: PacketTraceContext = {
  from: parseAddressOrThrow('172.16.0.9'),
  to: parseAddressOrThrow('172.16.4.7'),
  isOnThisHost: { from: true, to: false },
  subnet: '',
  isRouted: true,
  back: lookupOf({}),
  ahead: uplink,
  input: { ok: true },
  forwarding: 'on',
  firewall: { verdict: 'pass', by: 'policy accept of FORWARD' },
  neighbour: 'answers',
  lease: '',
  routing: { reason: '', mend: '' },
}
/** The receiver's host. */
const far: PacketTraceContext = {
  ...near,
  isOnThisHost: { from: false, to: true },
  subnet: '172.16.4.0/22',
  back: uplink,
  ahead: lookupOf({}),
  lease: '172.16.4.7 is held by cni',
}

const words = (facts: PacketTraceContext) =>
  tracePacketOnHost(facts).map(({ code, verdict }) => `${code} ${verdict}`)
const wrong = (facts: PacketTraceContext): TraceStep => {
  const [first] = tracePacketOnHost(facts).filter(({ verdict }) => verdict !== 'ok')
  assert.ok(first)
  return first
}

describe('a host on the path', () => {
  it('reports each step of a packet, in order', () => {
    assert.deepEqual(words(near), [
      'source ok',
      'route ok',
      'forwarding ok',
      'input ok',
      'firewall ok',
      'neighbour ok',
    ])
    assert.deepEqual(words(far), [
      'subnet ok',
      'route ok',
      'forwarding ok',
      'input ok',
      'firewall ok',
      'lease ok',
      'neighbour ok',
    ])
  })

  it('forwards nothing between two containers on its bridge, or for packets that it sends itself', () => {
    const isOnThisHost = { from: true, to: true }
    assert.deepEqual(words({ ...far, isOnThisHost, back: lookupOf({}) }), [
      'subnet ok',
      'route ok',
      'lease ok',
      'neighbour ok',
    ])
    assert.deepEqual(words({ ...near, back: lookupOf({ type: 'own', ifindex: 1 }) }), [
      'source ok',
      'route ok',
      'neighbour ok',
    ])
  })

  const cases: readonly [
    string,
    PacketTraceContext,
    TraceStep['code'],
    TraceStep['verdict'],
    RegExp,
    RegExp,
  ][] = [
    [
      'a route that is missing, with what the agent says of it',
      {
        ...near,
        ahead: lookupOf({ type: 'none', route: '', error: 'ENETUNREACH', ifindex: 0 }),
        routing: { reason: 'routes are purged until starling resync', mend: 'starling resync' },
      },
      'route',
      'wrong',
      /no route leads to 172\.16\.4\.7: routes are purged/,
      /^starling resync$/,
    ],
    [
      'a packet for another node that takes no route of starling',
      { ...near, ahead: { ...uplink, isOwned: false, route: 'default via 10.0.0.1 dev eth0' } },
      'route',
      'wrong',
      /but default via 10\.0\.0\.1/,
      /ip route get/,
    ],
    [
      'a bridge without a carrier',
      { ...far, ahead: lookupOf({ isDown: true }) },
      'route',
      'wrong',
      /its link is down/,
      /attach/,
    ],
    [
      'its own subnet by way of another host',
      { ...far, ahead: { ...uplink, isOwned: false } },
      'route',
      'wrong',
      /leave this host/,
      /^starling resync gives the bridge its address again/,
    ],
    [
      'forwarding that is off',
      { ...near, forwarding: 'off' },
      'forwarding',
      'wrong',
      /starling0 does not forward/,
      /^sysctl -w net\.ipv4\.conf\.starling0\.forwarding=1$/,
    ],
    [
      'forwarding of a VLAN that is off',
      { ...near, forwarding: 'off', back: { ...near.back, interface: 'eth0.100' } },
      'forwarding',
      'wrong',
      /eth0\.100 does not forward/,
      /^sysctl -w net\.ipv4\.conf\.eth0\/100\.forwarding=1$/,
    ],
    [
      'a reverse path filter',
      { ...near, input: { ok: false, error: 'EXDEV' } },
      'input',
      'wrong',
      /reverse path filter/,
      /rp_filter=2/,
    ],
    [
      'a firewall that drops',
      {
        ...near,
        firewall: { verdict: 'drop', by: 'iptables -A FORWARD -j DROP', isOpenable: true },
      },
      'firewall',
      'wrong',
      /drops it: iptables/,
      /open-forward/,
    ],
    [
      'a firewall that drops where the agent opens nothing',
      { ...near, firewall: { verdict: 'drop', by: 'iptables -t mangle', isOpenable: false } },
      'firewall',
      'wrong',
      /drops it: iptables/,
      /^let it pass there/,
    ],
    [
      'a neighbour that is silent',
      { ...near, neighbour: 'silent' },
      'neighbour',
      'wrong',
      /nobody answers for 10\.0\.1\.72 on eth0/,
      /is up/,
    ],
    [
      'what it cannot tell as unknown, and never as wrong',
      { ...near, forwarding: 'unknown' },
      'forwarding',
      'unknown',
      /nobody can read/,
      /^$/,
    ],
    [
      'that it does not know where a packet comes in, where no route leads back',
      { ...far, back: lookupOf({ type: 'none', route: '', ifindex: 0, interface: '' }) },
      'input',
      'unknown',
      /no route leads back to 172\.16\.0\.9/,
      /^$/,
    ],
    [
      'addresses that are not its own',
      { ...near, isOnThisHost: { from: false, to: false } },
      'subnet',
      'wrong',
      /neither/,
      /converged/,
    ],
  ]
  for (const [what, facts, code, verdict, message, fix] of cases) {
    it(`names ${what}`, () => {
      const found = wrong(facts)
      assert.deepEqual([found.code, found.verdict], [code, verdict])
      assert.match(found.message, message)
      assert.match(found.mend, fix)
    })
  }

  it('may use any route to addresses outside the cluster', () => {
    const elsewhere = { ...uplink, isOwned: false }
    assert.ok(words({ ...near, isRouted: false, ahead: elsewhere }).includes('route ok'))
  })
})

describe('the conclusion', () => {
  const hop = (
    name: string,
    verdicts: readonly TraceStep['verdict'][],
    more: Partial<TraceHop> = {},
  ): TraceHop => ({
    direction: 'there',
    name,
    unanswered: '',
    steps: verdicts.map((verdict) => ({ verdict, message: `${verdict} here`, mend: 'mend it' })),
    ...more,
  })

  it('is the first thing that is wrong, before all that is unknown', () => {
    const hops = [hop('a', ['ok', 'unknown']), hop('b', ['wrong', 'wrong'], { direction: 'back' })]
    const expected = {
      verdict: 'wrong',
      message: 'b, on the way back: wrong here',
      mend: 'mend it',
    }
    assert.deepEqual(concludeTrace(hops), expected)
  })

  it('is unknown if a host does not answer, and good if all is well', () => {
    const silent = hop('b', [], { unanswered: 'unknown: it does not answer' })
    assert.equal(concludeTrace([hop('a', ['ok']), silent]).verdict, 'unknown')
    assert.equal(concludeTrace([hop('a', ['ok'])]).verdict, 'ok')
  })
})
