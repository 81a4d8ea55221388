import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  iptablesChainOfAgent,
  scriptToAddAcceptRules,
} from '../../../../src/adapters/firewall/accept-rules/iptables-scripts.ts'

const ours = iptablesChainOfAgent('starling')

for (const [targets, inserted] of [
  ['KUBE-SERVICES KUBE-FORWARD other', 'FORWARD 3'],
  ['ours KUBE-SERVICES', 'FORWARD 2'],
  ['KUBE-SERVICES ours other', undefined],
  ['DOCKER-USER KUBE-SERVICES REJECT', 'FORWARD 3'],
  ['KUBE-SERVICES DOCKER-USER', 'FORWARD 3'],
  ['REJECT KUBE-SERVICES', 'FORWARD 1'],
] as const) {
  test(`among ${targets}, the opening goes to ${inserted ?? 'no other place'}`, () => {
    const forward = targets.split(' ').map((each) => (each === 'ours' ? ours.jump : `-j ${each}`))
    const rules = new Map([
      ['FORWARD', forward],
      [ours.chain, ['-i b -j ACCEPT', '-o b -j ACCEPT']],
    ])
    const lines = scriptToAddAcceptRules(
      {
        chains: new Map([
          ['DOCKER-USER', '-'],
          [ours.chain, '-'],
        ]),
        rules,
      },
      ours,
      {
        bridge: 'b',
        families: [4],
        family: 4,
        subnets: [],
        cluster: [],
        links: [],
        strangers: { type: 'accept' },
      },
    )
    assert.equal(/^-I (\S+ \d+)/m.exec(lines)?.[1], inserted)
  })
}
