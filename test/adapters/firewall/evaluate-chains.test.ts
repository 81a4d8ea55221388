/** Tests what the listings of nft and iptables say about a packet. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { evaluateChains } from '../../../src/adapters/firewall/evaluate-chains.ts'
import { parseIptablesChains } from '../../../src/adapters/firewall/iptables-chains.ts'
import {
  parseChainList,
  parseNftTable,
  seesFamily,
} from '../../../src/adapters/firewall/nft-chains.ts'
import type { Packet } from '../../../src/core/paths/explain/lookup.ts'
import { parseAddressOrThrow } from '../../cli/fake-agent.ts'

const packet: Packet = {
  family: 4,
  from: parseAddressOrThrow('172.16.0.9'),
  to: parseAddressOrThrow('172.16.4.7'),
  iif: 'starling0',
  oif: 'eth0',
  isReply: false,
}
const reply: Packet = { ...packet, isReply: true }

const saved = (policy: 'ACCEPT' | 'DROP', ...rules: readonly string[]): string =>
  [
    '*filter',
    `:FORWARD ${policy} [0:0]`,
    ':OTHER - [0:0]',
    ':ISOLATE - [0:0]',
    ':KUBE-FORWARD - [0:0]',
    ...rules,
    'COMMIT',
  ].join('\n')

/** With a NodePort that has no endpoints. */
const kubeProxy = [
  '-A FORWARD -j KUBE-FORWARD',
  '-A FORWARD -p tcp -m addrtype --dst-type LOCAL -m tcp --dport 30000 -j REJECT',
  '-A KUBE-FORWARD -m conntrack --ctstate INVALID -m nfacct --nfacct-name invalid -j DROP',
  '-A KUBE-FORWARD -m comment --comment "forwarding" -m mark --mark 0x4000/0x4000 -j ACCEPT',
  '-A KUBE-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT',
]

describe('iptables', () => {
  const cases: readonly [string, Packet, string, 'pass' | 'drop' | 'unknown', RegExp][] = [
    [
      'its policy decides where no rule does',
      packet,
      saved('DROP'),
      'drop',
      /policy drop of FORWARD/,
    ],
    ["kube-proxy's rules", packet, saved('ACCEPT', ...kubeProxy), 'pass', /policy accept/],
    [
      "kube-proxy's rules before a policy",
      packet,
      saved('DROP', ...kubeProxy),
      'drop',
      /policy drop/,
    ],
    [
      "another program's mark",
      packet,
      saved('DROP', '-A FORWARD -m mark --mark 0x1 -j ACCEPT'),
      'unknown',
      /--mark 0x1/,
    ],
    [
      'a possible drop before a certain one',
      packet,
      saved('DROP', '-A FORWARD -m set --match-set foes src -j DROP'),
      'drop',
      /policy drop/,
    ],
    [
      'a possible drop behind a rule that changes nothing',
      packet,
      saved(
        'ACCEPT',
        ...['friends src -j ACCEPT', 'foes src -j DROP'].map(
          (each) => `-A FORWARD -m set --match-set ${each}`,
        ),
      ),
      'unknown',
      /foes/,
    ],
    [
      'types of addresses',
      packet,
      saved(
        'ACCEPT',
        '-A FORWARD -m addrtype --src-type LOCAL,UNICAST ! --dst-type BROADCAST -j DROP',
      ),
      'drop',
      /addrtype/,
    ],
    [
      'the type of an address on one interface',
      packet,
      saved('ACCEPT', '-A FORWARD -m addrtype ! --dst-type UNICAST --limit-iface-in -j DROP'),
      'unknown',
      /addrtype/,
    ],
    [
      'routing headers and odd flags',
      packet,
      saved(
        'ACCEPT',
        '-A FORWARD -m rt --rt-type 0 -j DROP',
        ...[
          '! --tcp-flags FIN,SYN,RST,ACK SYN',
          '--tcp-flags FIN,SYN FIN,SYN',
          '--tcp-flags FIN,SYN,RST,PSH,ACK,URG NONE',
        ].map((each) => `-A FORWARD -p tcp -m tcp ${each} -j DROP`),
      ),
      'pass',
      /policy/,
    ],
    [
      'a drop of first packets',
      packet,
      saved('ACCEPT', '-A FORWARD -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -j DROP'),
      'drop',
      /SYN/,
    ],
    ['nothing drops', packet, saved('ACCEPT'), 'pass', /policy accept/],
    [
      'a rule with interfaces and networks',
      packet,
      saved('ACCEPT', '-A FORWARD -s 172.16.0.0/12 -i star+ ! -o lo -j DROP'),
      'drop',
      /-A FORWARD -s 172\.16\.0\.0\/12/,
    ],
    [
      'a rule for others',
      packet,
      saved('ACCEPT', '-A FORWARD ! -s 172.16.0.0/12 -j DROP', '-A FORWARD -i docker0 -j DROP'),
      'pass',
      /policy/,
    ],
    [
      'chains that return, and one that drops',
      packet,
      saved(
        'DROP',
        '-A FORWARD -j OTHER',
        '-A FORWARD -m comment --comment "a -j b" -j ISOLATE',
        '-A FORWARD -j ACCEPT',
        '-A OTHER -j RETURN',
        '-A ISOLATE -o eth0 -j REJECT --reject-with icmp-port-unreachable',
      ),
      'drop',
      /-A ISOLATE/,
    ],
    [
      'a packet of a connection that stands',
      reply,
      saved('DROP', '-A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT'),
      'pass',
      /ctstate/,
    ],
    [
      'one of a new connection',
      packet,
      saved('DROP', '-A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT'),
      'drop',
      /policy/,
    ],
    [
      'what is not understood before a drop',
      packet,
      saved('DROP', '-A FORWARD -m set --match-set friends src -j ACCEPT'),
      'unknown',
      /match-set friends/,
    ],
    [
      'what is not understood, and changes nothing',
      packet,
      saved('ACCEPT', '-A FORWARD -m set --match-set friends src -j ACCEPT'),
      'pass',
      /./,
    ],
    [
      'rules of other protocols',
      packet,
      saved(
        'ACCEPT',
        '-A FORWARD -p udp -j DROP',
        '-A FORWARD -p icmp -m icmp --icmp-type 8 -j DROP',
      ),
      'pass',
      /./,
    ],
    [
      'a drop before the forwarding, as Docker has it',
      packet,
      `*raw\n:PREROUTING ACCEPT [0:0]\n-A PREROUTING -d 172.16.4.7/32 ! -i docker0 -j DROP\nCOMMIT\n${saved('ACCEPT')}`,
      'drop',
      /PREROUTING/,
    ],
    [
      'a drop behind the forwarding',
      packet,
      `*mangle\n:POSTROUTING ACCEPT [0:0]\n-A POSTROUTING -o eth0 -j DROP\nCOMMIT\n${saved('ACCEPT')}`,
      'drop',
      /POSTROUTING/,
    ],
    [
      'chains that jump in a circle',
      packet,
      saved('ACCEPT', '-A FORWARD -j OTHER', '-A OTHER -j OTHER'),
      'unknown',
      /OTHER/,
    ],
  ]
  test('asks for many rules in many chains only once', () => {
    const chains = Array.from({ length: 14 }, (_, level) => `C${level}`)
    const jumps = chains.flatMap((name, level) =>
      Array.from(
        { length: 14 },
        () => `-A ${name} -m dscp --dscp 1 -j ${chains[level + 1] ?? 'DROP'}`,
      ),
    )
    const text = [
      '*filter',
      ':FORWARD ACCEPT [0:0]',
      ...chains.map((name) => `:${name} - [0:0]`),
      '-A FORWARD -j C0',
      ...jumps,
      'COMMIT',
    ]
    assert.equal(evaluateChains(parseIptablesChains(text.join('\n')), packet).verdict, 'unknown')
  })

  for (const [what, of, text, verdict, by] of cases) {
    test(`${what}: ${verdict}`, () => {
      const found = evaluateChains(parseIptablesChains(text), of)
      assert.equal(found.verdict, verdict, found.by)
      assert.match(found.by, by)
    })
  }
})

describe('nft', () => {
  const chain = { family: 'inet', table: 't', name: 'f', type: 'filter', hook: 'forward' }
  const match = (left: object, right: unknown, op = '==') => ({ match: { op, left, right } })
  const saddr = { payload: { protocol: 'ip', field: 'saddr' } }
  const listed = (...rules: readonly (readonly object[])[]) =>
    JSON.stringify({
      nftables: [
        { metainfo: {} },
        { chain: { ...chain, policy: 'accept' } },
        ...rules.map((expr) => ({ rule: { ...chain, chain: 'f', expr } })),
      ],
    })
  const verdict = (...rules: readonly (readonly object[])[]) =>
    evaluateChains(parseNftTable(listed(...rules), new Set()).baseChains, packet)

  test('names the rule that drops', () => {
    const inside = match(saddr, { prefix: { addr: '172.16.0.0', len: 12 } })
    const { verdict: found, by } = verdict([inside, { counter: {} }, { drop: null }])
    assert.deepEqual([found, by], ['drop', 'nft inet t f: ip saddr 172.16.0.0/12 drop'])
  })

  test('accepts packets despite other rules, other families and sets', () => {
    const others = match(saddr, { set: ['10.0.0.1', { prefix: { addr: '10.1.0.0', len: 16 } }] })
    const six = match({ payload: { protocol: 'ip6', field: 'saddr' } }, 'fd00::1')
    const link = match({ meta: { key: 'iifname' } }, 'starling*', '!=')
    const rules = [others, six, link].map((each) => [each, { drop: null }])
    assert.equal(verdict(...rules).verdict, 'pass')
  })

  test('does not guess the contents of named sets', () => {
    const protocol = { meta: { key: 'l4proto' } }
    for (const left of [saddr, protocol, { ct: { key: 'state' } }]) {
      assert.equal(verdict([match(left, '@banned'), { drop: null }]).verdict, 'unknown')
    }
  })

  test('knows that the addresses of a forwarded packet are not local', () => {
    const type = (value: string, ...flags: string[]) =>
      verdict([match({ fib: { result: 'type', flags } }, value), { drop: null }]).verdict
    assert.equal(type('local', 'daddr'), 'pass')
    assert.equal(type('unicast', 'saddr'), 'drop')
    assert.equal(type('local', 'daddr', 'iif'), 'unknown')
  })

  test('recognises TCP by its number, too', () => {
    const protocol = { meta: { key: 'l4proto' } }
    assert.equal(verdict([match(protocol, 6), { drop: null }]).verdict, 'drop')
    assert.equal(verdict([match(protocol, 17), { drop: null }]).verdict, 'pass')
  })

  test('reads what firewalld drops, and what its zones accept', () => {
    const state = (...right: string[]) => match({ ct: { key: 'state' } }, right, 'in')
    const base = [
      [match({ meta: { key: 'nfproto' } }, 'ipv6'), { fib: null }, { drop: null }],
      [state('established', 'related'), { accept: null }],
      [match({ ct: { key: 'status' } }, 'dnat', 'in'), { accept: null }],
      [match({ meta: { key: 'iifname' } }, 'lo'), { accept: null }],
      [match({ ct: { key: 'state' } }, 'invalid', 'in'), { drop: null }],
      [match({ meta: { key: 'l4proto' } }, { set: ['icmp', 'ipv6-icmp'] }), { accept: null }],
    ]
    const reject = [{ reject: { type: 'icmpx', expr: 'admin-prohibited' } }]
    assert.equal(verdict(...base, reject).verdict, 'drop')
    const zone = [match({ meta: { key: 'iifname' } }, 'starling0'), { accept: null }]
    assert.equal(verdict(...base, zone, reject).verdict, 'pass')
    const { by } = evaluateChains(
      parseNftTable(listed(...base, reject), new Set()).baseChains,
      reply,
    )
    assert.equal(by, 'nft inet t f: state { established, related } accept')
  })

  test('reads every chain that forwarded packets meet, including those that iptables hides', () => {
    const ofIptables = { ...chain, family: 'ip', table: 'filter', name: 'FORWARD', prio: 0 }
    const chains = [
      chain,
      { ...chain, table: 'nat', type: 'nat', hook: 'postrouting' },
      { ...chain, name: 'late', hook: 'postrouting' },
      { ...chain, family: 'ip6', table: 'six' },
      ofIptables,
      { ...ofIptables, name: 'forward' },
      { ...ofIptables, name: 'FORWARD', prio: 10 },
    ]
    const text = JSON.stringify({ nftables: chains.map((each) => ({ chain: each })) })
    const found = (reported: readonly string[]) =>
      parseChainList(text, new Set(reported))
        .filter(({ family, hook }) => hook && seesFamily(family, 4))
        .map(({ table, name }) => `${table} ${name}`)
    assert.deepEqual(found(['ip filter']), ['t f', 't late', 'filter forward', 'filter FORWARD'])
    assert.equal(found(['ip6 filter']).length, 5)
  })
})
