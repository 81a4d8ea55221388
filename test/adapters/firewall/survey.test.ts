/** Tests which rule sets count as closed, and which need outer packets to be tracked. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseIptablesChains } from '../../../src/adapters/firewall/iptables-chains.ts'
import {
  analyseFirewall,
  findRuleBlockingForwarding,
  isConntrackNeededForTunnel,
} from '../../../src/adapters/firewall/survey.ts'
import type { FirewallNeed } from '../../../src/core/kernel/firewall-needs.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../cli/fake-agent.ts'

const kubeProxy = `:KUBE-FORWARD - [0:0]
-A KUBE-FORWARD -m comment --comment "kubernetes forwarding rules" -m mark --mark 0x4000/0x4000 -j ACCEPT
`

function dropping(chain: string, rules: string) {
  const all = ['-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT', ...rules.split('; ')]
  const lines = all
    .map((rule) => `${rule.startsWith('-A') ? '' : `-A ${chain} `}${rule}\n`)
    .join('')
  return parseIptablesChains(
    `*filter\n:${chain} DROP [0:0]\n:DOCKER - [0:0]\n:CNI-FORWARD - [0:0]\n:not-local - [0:0]\n:ufw-before-input - [0:0]\n:ufw-user-input - [0:0]\n${kubeProxy}${lines}COMMIT\n`,
    () => true,
  )
}

/** Returns what an INPUT chain with these rules and the policy DROP refuses of one need. */
function refusalOf(need: FirewallNeed, rules: string, peers: readonly string[] = []) {
  const site = {
    bridge: 'starling0',
    pools: [parsePrefixOrThrow('172.16.0.0/12')],
    subnets: [parsePrefixOrThrow('172.16.8.0/22')],
    opens: true,
    uplink: { name: 'eth0', address: parseAddressOrThrow('10.0.1.70') },
    peers: peers.map(parseAddressOrThrow),
  }
  const request = { site, needs: [need], links: [], outer: [] }
  return analyseFirewall(new Map([[4, dropping('INPUT', rules)]]), request).refusals[need.kind]
}

const queries = { kind: 'gateway-port', port: 53, bridge: 'starling0' } as const

test('only rules that let no connection begin count as closed', () => {
  const passage = { pool: parsePrefixOrThrow('172.16.0.0/12'), bridge: 'starling0', link: 'eth0' }
  const docker = '-o starling0 -j DOCKER; -i starling0 ! -o starling0 -j ACCEPT'
  const cni = '-j CNI-FORWARD; -A CNI-FORWARD -s 172.16.0.2/32 -j ACCEPT'
  for (const [isClosed, rules] of [
    [true, '-o docker0 -j DOCKER; -i docker0 ! -o docker0 -j ACCEPT'],
    [true, '-j KUBE-FORWARD'],
    [
      true,
      `${docker}; -A DOCKER -d 172.16.0.2/32 ! -i starling0 -o starling0 -p tcp -m tcp --dport 80 -j ACCEPT`,
    ],
    [false, `${docker}; -A DOCKER ! -i starling0 -o starling0 -j ACCEPT`],
    [true, cni],
    [false, `${cni}; -o starling0 -j ACCEPT`],
    [true, '-p icmp -m icmp --icmp-type 8 -j ACCEPT'],
    [true, '-s 192.168.122.0/24 -j ACCEPT'],
    [true, '-i starling0 -j ACCEPT'],
    [false, '-s 172.16.0.0/12 -j ACCEPT'],
    [false, '-d 172.16.4.7/32 -j ACCEPT'],
    [false, '-o starling0 -p tcp -m tcp --dport 443 -j ACCEPT'],
    [false, '-p udp -m udp --dport 53 -j ACCEPT'],
    [false, '-s 172.16.0.0/22 -j DROP; -j ACCEPT'],
    [false, '-m set --match-set allowed src -j ACCEPT'],
  ] as const) {
    assert.equal(
      findRuleBlockingForwarding(dropping('FORWARD', rules), passage) !== undefined,
      isClosed,
      rules,
    )
  }
})

test('tracking is needed only if a rule for outer packets asks for it', () => {
  const port = '-p udp -m udp --dport 4790'
  for (const [isNeeded, rules] of [
    [true, `${port} -m state --state NEW -j ACCEPT`],
    [true, '-s 10.0.0.0/8 -i eth0 -m conntrack --ctstate NEW -j ACCEPT'],
    [true, '-p udp -m multiport --dports 53,4000:5000 -m state --state NEW -j ACCEPT'],
    [true, `-m conntrack --ctstate INVALID,UNTRACKED -j DROP; ${port} -j ACCEPT`],
    [true, '-m conntrack --ctorigdstport 4790 -j ACCEPT'],
    [false, `-m conntrack --ctstate INVALID -j DROP; -s 10.0.0.0/8 ${port} -j ACCEPT`],
    [false, `${port} -m conntrack --ctstate NEW,UNTRACKED -j ACCEPT`],
    [false, `-p udp -m udp --dport 53 -m state --state NEW -j ACCEPT; -i eth0 ${port} -j ACCEPT`],
  ] as const) {
    for (const chain of ['INPUT', 'OUTPUT'])
      assert.equal(isConntrackNeededForTunnel(dropping(chain, rules), 4, 4790), isNeeded, rules)
  }
})

test('DNS counts as dropped only if no rule may accept it', () => {
  const accepting = (name: string) => `-i starling0 -p ${name} -m ${name} --dport 53 -j ACCEPT`
  for (const [isDropped, rules] of [
    [true, '-i lo -j ACCEPT; -p tcp -m tcp --dport 22 -j ACCEPT'],
    [
      true,
      '-m addrtype --dst-type BROADCAST -j DROP; -p udp -m udp --sport 67 --dport 68 -j ACCEPT',
    ],
    [true, '-p udp -m udp --dport 53 -j ACCEPT'],
    [false, ['udp', 'tcp'].map(accepting).join('; ')],
    [false, '-s 172.16.0.0/12 -j ACCEPT'],
    [false, '-m set --match-set allowed src -j ACCEPT'],
  ] as const) {
    assert.equal(refusalOf(queries, rules) !== undefined, isDropped, rules)
  }
})

test('dropped DNS is blamed on the rule that drops it, behind a chain like that of ufw', () => {
  const local =
    '-j not-local; -A not-local -m addrtype --dst-type LOCAL -j RETURN; -A not-local -j DROP'
  const blamed = (rules: string) => refusalOf(queries, rules)?.rule
  assert.match(blamed(local) ?? '', /^policy drop of INPUT/)
  assert.match(blamed(`${local}; -p udp -j REJECT`) ?? '', /-p udp -j REJECT$/)
  assert.equal(blamed(`${local}; -i starling0 -j ACCEPT`), undefined)
  assert.match(blamed('-m addrtype ! --src-type LOCAL -j DROP; -j ACCEPT') ?? '', /--src-type/)
})

test('a port counts as closed if the firewall denies by default, and a peer has no exception', () => {
  const port = { kind: 'port', protocol: 'tcp', port: 7871 } as const
  const accept = '-p tcp -m tcp --dport 7871 -j ACCEPT'
  for (const [isClosed, rules, peers] of [
    [true, '-p tcp -m tcp --dport 22 -j ACCEPT', []],
    [true, '-p udp -m udp --dport 7871 -j ACCEPT', []],
    [true, '-s 203.0.113.7/32 -j ACCEPT', []],
    [true, `-i eth1 ${accept}`, []],
    [false, `-i eth0 ${accept}`, []],
    [false, `-s 10.0.1.0/24 ${accept}`, []],
    [false, `-s 10.0.1.71/32 ${accept}`, ['10.0.1.71']],
    [true, `-s 10.0.1.0/24 ${accept}`, ['10.0.1.71', '10.0.2.72']],
    [false, `-s 10.0.1.71/32 -j DROP; ${accept}`, ['10.0.1.71']],
    [false, '-m set --match-set cluster src -j ACCEPT', ['10.0.1.71']],
  ] as const)
    assert.equal(refusalOf(port, rules, peers) !== undefined, isClosed, rules)
})

test("the command for a port respects the operator's own rules", () => {
  const port = { kind: 'port', protocol: 'udp', port: 4790 } as const
  const commandFor = (rules: string) => refusalOf(port, rules)?.commands[0]
  const ufw = '-j ufw-before-input; -A ufw-before-input -j ufw-user-input'
  assert.equal(commandFor('-j LOG'), 'iptables -A INPUT -p udp --dport 4790 -j ACCEPT')
  assert.equal(commandFor('-j REJECT'), 'iptables -I INPUT -p udp --dport 4790 -j ACCEPT')
  assert.equal(commandFor(ufw), 'ufw allow 4790/udp comment starling')
  assert.match(commandFor(`-p udp -j DROP; ${ufw}`) ?? '', /^iptables -I INPUT/)
  assert.equal(commandFor(`${ufw}; -A ufw-user-input -p udp --dport 4790 -j DROP`), undefined)
})

test("a rule for the other hosts' subnets blocks the cluster only if it names them all", () => {
  const blockageWith = (source: string) => {
    const rules = `-s ${source} -j DROP; -j ACCEPT`
    const site = {
      bridge: 'starling0',
      pools: [parsePrefixOrThrow('172.16.0.0/12')],
      subnets: [parsePrefixOrThrow('172.16.0.0/22')],
      opens: true,
      uplink: undefined,
      peers: [],
    }
    const remoteSubnets = ['172.16.8.0/22', '172.16.12.0/22'].map(parsePrefixOrThrow)
    const request = { site, needs: [], links: ['eth0'], outer: [], remoteSubnets }
    return analyseFirewall(new Map([[4, dropping('FORWARD', rules)]]), request).blockage?.rule
  }
  assert.match(blockageWith('172.16.8.0/21') ?? '', /-s 172.16.8.0\/21 -j DROP/)
  assert.equal(blockageWith('172.16.8.0/22'), undefined)
})
