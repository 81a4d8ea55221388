/** Compares firewalld's running and permanent settings, in the form in which firewall-cmd lists them. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  findDifference,
  listLostRules,
  parseFirewalldListing,
} from '../../../../src/adapters/firewall/frontends/firewalld-reload.ts'

const zone = (name: string, ...lines: string[]) =>
  [name, '  target: default', ...lines.map((line) => `  ${line}`), ''].join('\n')

const ownPort = {
  kind: 'firewalld',
  scope: 'permanent',
  type: 'zone',
  name: '-',
  item: 'port=7871/tcp',
} as const

const compare = (running: readonly string[], saved: readonly string[]) =>
  findDifference(
    {
      running: parseFirewalldListing('zone', running.join('\n')),
      saved: parseFirewalldListing('zone', saved.join('\n')),
    },
    [ownPort],
    'public',
  )

test("a difference of the operator's is named, in either direction", () => {
  const ban = 'rich rules: \n\trule family="ipv4" source address="192.0.2.7" drop'
  for (const [running, saved, expected] of [
    [[zone('work', 'interfaces: vpn0')], [zone('work')], /discard .*zone work, interfaces: vpn0/],
    [[zone('public')], [zone('public', 'services: ssh')], /only permanent .*services: ssh/],
    [[zone('public', ban)], [zone('public')], /discard .*address=192\.0\.2\.7 drop/],
    [[zone('a', 'ports: 1/tcp'), zone('b')], [zone('a'), zone('b', 'ports: 1/tcp')], /zone a/],
    [[zone('starling', 'ports: 22/tcp')], [], /zone starling, ports: 22/],
    [[zone('work')], [zone('work', 'ports: 7871/tcp')], /zone work, ports: 7871/],
    [[], [zone('mine')], /zone mine/],
    [
      [zone('bans', 'options: timeout=600')],
      [zone('bans', 'options: timeout=600')],
      /empty .* bans/,
    ],
  ] as const)
    assert.match(compare(running, saved) ?? 'nothing', expected)
})

test("starling's own changes do not count, nor what a reload leaves as it is", () => {
  for (const [running, saved] of [
    [[zone('public (default, active)', 'interfaces: eth0')], [zone('public (default)')]],
    [[zone('public')], [zone('public', 'ports: 7871/tcp'), zone('starling')]],
    [[zone('docker'), zone('starling')], [zone('docker', 'interfaces: starling0')]],
  ] as const)
    assert.equal(compare(running, saved), undefined)
})

test("of the rules in iptables, only Docker's and starling's come back", () => {
  const lost = [
    '-A FORWARD -d 10.0.0.0/8 -i docker0 -j DROP',
    '-A DOCKER-USER -s 192.0.2.7/32 -j DROP',
    '-A POSTROUTING -s 10.8.0.0/24 ! -o wg0 -j MASQUERADE',
  ]
  const restored = [
    '-A FORWARD -j STARLING',
    '-A FORWARD -o docker0 -j DOCKER',
    '-A FORWARD -i docker0 ! -o docker0 -j ACCEPT',
    '-A DOCKER-USER -j RETURN',
    '-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE',
    '-A POSTROUTING -s 172.17.0.2/32 -d 172.17.0.2/32 -p tcp -m tcp --dport 80 -j MASQUERADE',
  ]
  assert.deepEqual(listLostRules(['*filter', ...restored, ...lost, 'COMMIT'].join('\n')), lost)
})
