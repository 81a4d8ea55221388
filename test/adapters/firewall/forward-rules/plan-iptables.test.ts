/** Tests where our jumps go among the rules of other programs. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { iptablesScriptFor } from '../../../../src/adapters/firewall/forward-rules/iptables-script.ts'
import { isIptablesChainOf } from '../../../../src/adapters/firewall/forward-rules/own-chains.ts'
import { planFilterTable } from '../../../../src/adapters/firewall/forward-rules/plan-iptables.ts'
import { iptablesWith, usualState } from '../plan-inputs.ts'

/** Returns the jumps that the agent inserts. Rules without `-A` belong to FORWARD. */
function insertionsAmong(rules: readonly string[]): string[] {
  const variant = iptablesWith([
    ':INPUT ACCEPT\n:FORWARD DROP',
    ...['DOCKER-USER', 'KUBE-SERVICES', 'KUBE-FORWARD', 'STARLING', 'other'].map(
      (chain) => `:${chain} -`,
    ),
    ...rules.map((rule) => (rule.startsWith('-A') ? rule : `-A FORWARD ${rule}`)),
  ])
  const wanted = planFilterTable({
    name: 'starling',
    state: usualState,
    variant,
    snapshot: { forwarding: { 4: 'none', 6: 'none' }, addresses: [], chains: { 4: [], 6: [] } },
  })
  return iptablesScriptFor(
    variant.filter,
    (chain) => isIptablesChainOf('starling', chain),
    wanted,
  ).filter((line) => line.startsWith('-I'))
}

for (const [targets, place] of [
  ['KUBE-SERVICES KUBE-FORWARD other', 3],
  ['STARLING KUBE-SERVICES', 2],
  ['KUBE-SERVICES STARLING other', 2],
  ['KUBE-SERVICES other STARLING', 3],
  ['DOCKER-USER KUBE-SERVICES REJECT', 3],
  ['KUBE-SERVICES DOCKER-USER', 3],
  ['REJECT KUBE-SERVICES', 1],
] as const)
  test(`among ${targets}, the cluster is accepted by rule ${place}`, () => {
    const lines = insertionsAmong(targets.split(' ').map((target) => `-j ${target}`))
    assert.deepEqual(
      lines.filter((line) => line.endsWith('STARLING')),
      [`-I FORWARD ${place} -j STARLING`],
    )
  })

const office = '-d 10.0.2.0/24 -j DROP'

for (const [where, rules, places] of [
  ['after a rule that names something', [office], ['FORWARD 2']],
  ['before the log of a refusal', [office, '-j other', '-A other -j LOG'], ['FORWARD 2']],
  ['after a rule that clamps the MSS', ['-p tcp -j TCPMSS --clamp-mss-to-pmtu'], ['FORWARD 2']],
  [
    'after a rule that follows a refusal with an exception',
    ['! -i eth1 -j DROP', office],
    ['FORWARD 3'],
  ],
  ['after an intrusion detector', ['-j NFQUEUE', '-j DROP'], ['FORWARD 2']],
  ['after a rule that names our bridge', ['-i starling0 -j DROP'], ['FORWARD 2']],
  [
    'in the chain that refuses',
    ['-j other', `-A other ${office}`, '-A other -j DROP'],
    ['other 2'],
  ],
  [
    'in the chain from which packets fall to the policy',
    ['-g other', `-A other ${office}`],
    ['other 2'],
  ],
  [
    'outside a chain that INPUT shares',
    ['-A INPUT -j other', '-j other', '-A other -p udp -j ACCEPT', '-A other -j DROP'],
    ['FORWARD 1'],
  ],
  [
    'nowhere if that would skip a rule',
    ['-A INPUT -j other', '-j other', `-A other ${office}`, '-A other -j DROP'],
    [],
  ],
  [
    'only for containers before a refusal with an exception',
    ['! -i eth1 -j DROP'],
    ['FORWARD 2', 'FORWARD 1 -i starling0'],
  ],
] as const)
  test(`the late accept goes ${where}`, () => {
    assert.deepEqual(
      insertionsAmong(rules).filter((line) => line.endsWith('LATE')),
      places.map((place) => `-I ${place} -j STARLING-LATE`),
    )
  })
