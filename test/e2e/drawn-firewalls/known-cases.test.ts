/** Sends real packets through the firewalls that have gone wrong before, and through those that are not drawn. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { prefix } from '../../../src/core/ip/prefix.ts'
import type { DesiredForwardRules } from '../../../src/core/kernel/resources.ts'
import { needsOf, openFirewall, runAgent, usualRules } from './agent.ts'
import { checkRuleset } from './check-ruleset.ts'
import { checkSequence } from './check-sequence.ts'
import { HostFirewall, rerunOffline } from './host-firewall.ts'
import { inBothFamilies, type Machine, Network, sh } from './network.ts'
import type { Match, Rule, Ruleset } from './rulesets.ts'
import type { Sequence } from './sequences.ts'

const rule = (field: Match['field'], value: string, verdict: Rule['verdict']): Rule => ({
  matches: [{ field, value: value.replace('!', ''), isNegated: value.startsWith('!') }],
  verdict,
})

const open: Ruleset = { firewall: 'iptables', rules: [], refusal: 'none' }
const firewalld: Ruleset = { firewall: 'firewalld', rules: [], refusal: 'policy' }
const toOffice = [rule('to', '10.0.2.0/24', 'reject')]

const rulesets: Readonly<Record<string, Ruleset>> = {
  'a rule drops an interface': { ...open, rules: [rule('iif', 'eth0', 'drop')] },
  'a rule drops one machine': { ...open, rules: [rule('from', '10.0.1.50/32', 'drop')] },
  'the policy drops one interface': {
    ...open,
    refusal: 'policy',
    rules: [rule('iif', '!eth0', 'accept')],
  },
  'iptables rejects a destination': { ...open, rules: toOffice },
  'nftables rejects a destination': { firewall: 'nftables', refusal: 'policy', rules: toOffice },
  'nft saves the rules of a host with Docker': { ...open, docker: '28' },
  'DOCKER-USER lets private sources return, as many users of ufw write it': {
    firewall: 'ufw',
    refusal: 'policy',
    rules: [],
    docker: '28',
    dockerUser: [rule('from', '10.0.0.0/8', 'return'), rule('to', '10.0.0.0/8', 'drop')],
  },
  'DOCKER-USER ends with a drop': {
    ...open,
    docker: '28',
    dockerUser: [rule('from', '10.0.9.0/24', 'return'), { matches: [], verdict: 'drop' }],
  },
  'a rule compares the whole mark': {
    ...open,
    docker: '28',
    refusal: 'policy',
    rules: [rule('mark', '!0', 'accept')],
    allowFrom: ['10.0.9.0/24'],
  },
  'the host and the default network are refused only some destinations': {
    firewall: 'nftables',
    docker: '28',
    refusal: 'policy',
    rules: [rule('to', '!10.0.1.0/24', 'accept')],
    output: { rules: [rule('to', '10.0.1.0/24', 'drop')], refuses: false },
  },
  'firewalld runs without Docker': firewalld,
  'firewalld runs with Docker': { ...firewalld, docker: '28' },
}

const closed: Ruleset = { ...open, docker: '28', allowFrom: [] }

const sequences: Readonly<Record<string, Sequence>> = {
  'a ban by ipset': {
    ruleset: { firewall: 'ufw', rules: [], refusal: 'policy', docker: '28' },
    steps: ['rewrite bans'],
  },
  'a kill switch': { ruleset: closed, steps: ['raise a kill switch'] },
  'a mesh VPN': { ruleset: closed, steps: ['start a mesh VPN'] },
  'a flush and a restart of dockerd without an agent': {
    ruleset: closed,
    steps: ['stop the agent', 'flush ruleset', 'restart dockerd'],
  },
}

if (await rerunOffline(import.meta.url))
  test('starling opens only what the cluster needs', async (t) => {
    await using network = new Network()
    await using host = new HostFirewall()
    await network.start()
    await host.start()
    for (const [name, ruleset] of Object.entries(rulesets))
      await t.test(`if ${name}`, () => checkRuleset(ruleset, host, network))

    /** Returns those of `clients` that get an answer from `server`. */
    const answered = async (clients: readonly Machine[], server: Machine, port = 80) => {
      const calls = clients.map(
        (client) => ({ client, server, family: 4, protocol: 'tcp', port }) as const,
      )
      const outcomes = await network.tryCalls(calls)
      return clients.filter((_, at) => outcomes[at]?.isAnswered)
    }
    const start = (ruleset: Ruleset, script: string, more: Partial<DesiredForwardRules> = {}) => {
      host.load(ruleset)
      sh(`sysctl -qw net.ipv4.conf.lo.tag=0\n${script}`)
      return runAgent({ ...usualRules, ...more })
    }

    await t.test("firewalld's port is opened in the zone of the other hosts", async () => {
      host.load({ ...firewalld, rules: [rule('from', '10.0.1.0/24', 'reject')] })
      assert.deepEqual(await answered(['peer', 'internet'], 'host', 7871), [])
      await openFirewall([{ kind: 'port', protocol: 'tcp', port: 7871 }], { hasDocker: false })
      assert.deepEqual(await answered(['peer', 'internet'], 'host', 7871), ['peer'])
    })

    await t.test("firewalld's permanent policies admit nobody without our table", async () => {
      host.load(firewalld)
      await openFirewall(needsOf(usualRules), { hasDocker: false })
      assert.deepEqual(await answered(['peer', 'neighbour', 'branch'], 'container'), [])
      using _ = host.withoutPrograms(/tables/)
      await runAgent(usualRules)
      assert.deepEqual(await answered(['peer', 'neighbour', 'branch'], 'container'), ['peer'])
    })

    await t.test('a policy starling-in that admits anybody is narrowed', async () => {
      host.load({ ...firewalld, refusal: 'none' })
      sh(`firewall-cmd --permanent --new-policy=starling-in
        for option in add-ingress-zone=ANY add-egress-zone=trusted set-target=ACCEPT; do
          firewall-cmd --permanent --policy=starling-in --$option; done; firewall-cmd --reload`)
      assert.deepEqual(await answered(['neighbour'], 'container'), ['neighbour'])
      using _ = host.withoutPrograms(/tables/)
      await runAgent(usualRules)
      assert.deepEqual(await answered(['peer', 'neighbour'], 'container'), ['peer'])
    })

    await t.test(
      'a chain of nftables that drops new connections from the uplink is opened',
      async () => {
        await start(
          { ...open, firewall: 'nftables' },
          'nft add rule inet own routed iifname eth0 ct state new drop',
        )
        assert.deepEqual(await answered(['peer', 'direct', 'neighbour'], 'container'), [
          'peer',
          'direct',
        ])
      },
    )

    await t.test('a host without nft names the cluster in iptables', async () => {
      host.load({ ...open, refusal: 'policy', rules: toOffice })
      using _ = host.withoutPrograms(/^nft$/)
      await runAgent(usualRules)
      assert.deepEqual(await answered(['peer', 'direct', 'neighbour'], 'container'), [
        'peer',
        'direct',
      ])
      assert.deepEqual(await answered(['container'], 'internet'), ['container'])
      assert.deepEqual(await answered(['container'], 'office'), [])
    })

    for (const docker of ['20.10', '28', 'nftables'] as const)
      await t.test(`an uplink with a network of Docker ${docker} stays an uplink`, async () => {
        await start({ ...open, docker }, '', { uplinks: ['docker0'] })
        // A machine on that LAN is no container, so it has no rule in the table `raw`.
        sh('iptables-nft -t raw -F')
        assert.deepEqual(await answered(['container'], 'bystander'), ['container'])
        assert.deepEqual(await answered(['bystander'], 'container'), ['bystander'])
      })

    for (const docker of ['20.10', '28'] as const)
      await t.test(
        `the policy beside Docker ${docker} closes if the operator has exceptions from it`,
        async () => {
          const strangers = ['neighbour', 'printer', 'office'] as const
          const withPolicy = { ...open, docker, refusal: 'policy' } as const
          await start({ ...withPolicy, rules: [rule('from', '10.0.1.50/32', 'drop')] }, '')
          assert.deepEqual(await answered(strangers, 'container'), ['printer', 'office'])
          await start({ ...withPolicy, rules: [rule('iif', '!eth0', 'accept')] }, '')
          assert.deepEqual(await answered(strangers, 'container'), ['office'])
        },
      )

    await t.test("a ban after Docker's rules in the table raw holds", async () => {
      await start(
        { ...open, docker: '28, old network' },
        'iptables-nft -t raw -A PREROUTING -s 10.0.1.50 -j DROP',
      )
      assert.deepEqual(await answered(['neighbour', 'printer'], 'container'), ['printer'])
    })

    await t.test("the operator's marks keep their meaning", async () => {
      await start(
        { ...open, refusal: 'policy' },
        `nft delete chain inet ports postrouting
        iptables-nft -t mangle -A FORWARD -s 10.0.1.50 -j MARK --set-mark 1
        iptables-nft -A FORWARD -m mark --mark 1 -j DROP
        iptables-nft -t mangle -A FORWARD -s 10.0.1.2 -j MARK --set-mark 2
        iptables-nft -t mangle -A POSTROUTING -s 10.0.1.2 -m mark ! --mark 2 -j DROP`,
      )
      assert.deepEqual(await answered(['neighbour', 'printer', 'peer'], 'published'), [
        'printer',
        'peer',
      ])
    })

    await t.test(
      'a mark with a mask, as Tailscale and mwan3 set it, survives beside ours',
      async () => {
        await start(
          { ...open, refusal: 'policy' },
          `nft delete chain inet ports postrouting
        iptables-nft -t mangle -A FORWARD -j MARK --set-xmark 0x43f00/0xff3f00
        iptables-nft -t mangle -A POSTROUTING -j CONNMARK --save-mark
        iptables-nft -t mangle -A POSTROUTING -m connmark ! --mark 0x43f00 -j DROP`,
        )
        assert.deepEqual(await answered(['peer', 'neighbour'], 'container'), ['peer'])
        assert.deepEqual(await answered(['neighbour'], 'published'), ['neighbour'])
      },
    )

    for (const [name, chain] of Object.entries({
      'uses our byte of the mark': 'prerouting priority 0; meta mark set 0x1000000',
      'overwrites the mark': 'forward priority -10; meta mark set 1',
      'refuses before packets are marked': 'forward priority -150; policy drop',
    }))
      await t.test(`the cluster passes if a chain ${name}`, async () => {
        await start(
          { ...open, refusal: 'policy' },
          `nft 'delete chain inet ports postrouting; table inet other { chain c { type filter hook ${chain}; }; }'`,
        )
        assert.deepEqual(await answered(['peer', 'neighbour'], 'container'), ['peer'])
        assert.deepEqual(await answered(['container'], 'internet'), ['container'])
      })

    await t.test("an operator's chain may be named like Docker's", async () => {
      await start(
        { ...open, docker: '20.10' },
        'iptables-nft -N DOCKER-BLOCK; iptables-nft -A DOCKER-BLOCK -i eth0 -j DROP; iptables-nft -A FORWARD -j DOCKER-BLOCK',
      )
      assert.deepEqual(await answered(['internet', 'office'], 'container'), ['office'])
    })

    await t.test(
      'beside Docker, allowFrom holds if only the rules of iptables are restored',
      async () => {
        await start({ ...open, docker: '28' }, '', { allowFrom: [] })
        assert.deepEqual(await answered(['internet', 'peer'], 'container'), ['peer'])
        sh('nft delete table inet starling-forward')
        assert.deepEqual(await answered(['internet'], 'container'), [])
      },
    )

    await t.test('allowFrom may list everybody, or only the other family', async () => {
      for (const server of ['container', 'tunnelled'] as const) {
        await start({ ...open, refusal: 'policy' }, '', { allowFrom: [prefix(4, 0n, 0)] })
        assert.deepEqual(await answered(['internet'], server), ['internet'])
        assert.deepEqual(await answered(['internet'], 'office'), [])
        await start(open, '', { allowFrom: [prefix(6, 0n, 0)] })
        assert.deepEqual(await answered(['internet'], server), [])
      }
    })

    const running = (['direct', 'laptop'] as const).map(
      (client) => ({ client, server: 'container', family: 4, protocol: 'udp', port: 53 }) as const,
    )
    const withVpn = { ...usualRules, allowFrom: inBothFamilies('10.0.9.0/24') }
    const lockedOut = { ...withVpn, cluster: inBothFamilies('10.48.2.0/24') }
    for (const [event, ended, act] of [
      ['a lock-out', ['direct'], () => runAgent(lockedOut)],
      ['a shorter allowFrom', ['laptop'], () => runAgent({ ...withVpn, allowFrom: [] })],
      [
        'a rule in DOCKER-USER',
        ['direct'],
        () => sh('iptables-nft -I DOCKER-USER -i eth0 -j DROP'),
      ],
      ['a new host', [], () => runAgent({ ...withVpn, cluster: inBothFamilies('10.48.0.0/20') })],
      ['allowFrom=any', [], () => runAgent(usualRules)],
    ] as const)
      await t.test(
        `${event} ends the running connections of: ${ended[0] ?? 'nobody'}`,
        async () => {
          await start({ ...open, docker: '28' }, '', withVpn)
          await network.tryCalls(running)
          assert.ok((await network.continueCalls(running)).every(({ isAnswered }) => isAnswered))
          await act()
          const outcomes = await network.continueCalls(running)
          const stopped = running.filter((_, at) => !outcomes[at]?.arrivedFrom)
          assert.deepEqual(
            stopped.map(({ client }) => client),
            ended,
          )
        },
      )

    for (const [program, rules] of Object.entries({
      'wg-quick': 'meta l4proto udp meta mark set ct mark',
      Tailscale: 'ct state established,related meta mark set ct mark \\& 0xff0000',
    }))
      await t.test(`connections survive if ${program} begins to use their marks`, async () => {
        await start({ ...open, rules: [rule('port', 'udp/53', 'drop')] }, '', withVpn)
        await network.tryCalls(running)
        sh(`nft add table inet vpn; nft 'add chain inet vpn c { type filter hook prerouting priority -150; }'
          nft add rule inet vpn c ${rules}`)
        await runAgent(withVpn)
        assert.ok((await network.continueCalls(running)).every(({ isAnswered }) => isAnswered))
      })

    const restore = 'meta mark set ct mark'
    for (const [place, script] of Object.entries({
      'a table mangle that nft has written': `nft 'table ip mangle { chain PREROUTING { type filter hook prerouting priority mangle; ${restore}; }; }'`,
      'a table with only NAT': `nft 'table ip multi { chain c { type nat hook prerouting priority -90; ${restore}; }; }'`,
      "iptables' table nat": 'iptables-nft -t nat -A POSTROUTING -j CONNMARK --restore-mark',
      "iptables' table security": 'iptables-nft -t security -A FORWARD -m connmark --mark 1',
      'whoever shares the tables of kube-proxy': 'iptables-nft -N KUBE-SERVICES',
    }))
      await t.test(`connection marks are left to ${place}`, async () => {
        await start({ ...open, refusal: 'policy' }, '', withVpn)
        const countMarked = async () => {
          await network.tryCalls(running)
          assert.ok((await network.continueCalls(running)).every(({ isAnswered }) => isAnswered))
          return sh('conntrack -L --mark 0x82000000/0xfe000000 2> /dev/null').length
        }
        assert.notEqual(await countMarked(), 0)
        sh(`${script}; conntrack -F`)
        await runAgent(withVpn)
        assert.equal(await countMarked(), 0)
      })

    for (const [kind, script] of Object.entries({
      'in iptables': `iptables-nft -P FORWARD DROP; iptables-nft -P OUTPUT DROP
        iptables-nft -A OUTPUT -o wg0 -j ACCEPT; iptables-nft -A OUTPUT -p udp --dport 1194 -j ACCEPT`,
      "that exempts the VPN's group, and has a comment": `iptables-nft -P FORWARD DROP
        iptables-nft -A OUTPUT ! -o wg0 -m owner ! --gid-owner 990 -m comment --comment 'not the socket' -j REJECT`,
      "for the host's address": `ip address add 10.0.1.9 dev eth0; iptables-nft -P FORWARD DROP
        iptables-nft -A OUTPUT -s 10.0.1.9 -o eth0 -j REJECT`,
      "for the host's address and ordinary users": `ip address replace 10.0.1.9 dev eth0
        nft 'table inet vpn { chain f { type filter hook forward priority 0; policy drop; }
        chain o { type filter hook output priority 0; meta skuid != 990 ip saddr 10.0.1.0/24 oifname eth0 drop; }; }'`,
      'with a map of verdicts': `nft 'table inet vpn { map egress { type ifname : verdict; elements = { eth0 : drop }; }
        chain f { type filter hook forward priority 0; policy drop; }
        chain o { type filter hook output priority 0; oifname vmap @egress; }; }'`,
      "that exempts the VPN's user": `nft 'table inet vpn { chain f { type filter hook forward priority 0; policy drop; }
        chain o { type filter hook output priority 0; policy drop; meta skuid 990 accept; oifname wg0 accept; }; }'`,
    }))
      await t.test(
        `a kill switch ${kind} ends running connections, except in the tunnel`,
        async () => {
          const leaving = (['internet', 'laptop'] as const).map(
            (server) =>
              ({ client: 'container', server, family: 4, protocol: 'udp', port: 53 }) as const,
          )
          const arrivals = async () =>
            (await network.continueCalls(leaving)).map(({ arrivedFrom }) => Boolean(arrivedFrom))
          await start(open, '', { allowFrom: [] })
          assert.deepEqual(await arrivals(), [true, true])
          sh(script)
          const { namedRules } = await runAgent({ ...usualRules, allowFrom: [] })
          assert.deepEqual(await arrivals(), [false, true])
          assert.match(namedRules.join(), /policy drop|REJECT|late-host/)
        },
      )

    const refusals = 'tcp dport { 25, 443 } drop; ip daddr 198.51.100.1 drop'
    for (const [language, forward] of Object.entries({
      iptables: 'iptables-nft -P FORWARD DROP',
      nftables: `nft 'table inet filter { chain f { type filter hook forward priority 0; policy drop; }; }'`,
    }))
      await t.test(
        `beside ${language}, another table closes only the ports that it names`,
        async () => {
          const output = `nft 'table inet egress { chain o { type filter hook output priority 0; ${refusals}; }; }'`
          await start(open, `${forward}; ${output}`, { allowFrom: [] })
          assert.deepEqual(await answered(['container'], 'internet', 80), ['container'])
          assert.deepEqual(await answered(['container'], 'internet', 443), [])
          const mentions = sh('nft list ruleset').match(/198\.51\.100\.1/g)
          assert.equal(mentions?.length, 2, 'our chain has one copy, not one for each interface')
        },
      )

    await t.test('strangers stay out while iptables cannot be read', async () => {
      const ruleset = { ...open, docker: '28', rules: [rule('fromSet', 'banned', 'drop')] } as const
      host.load(ruleset)
      using _ = host.withoutCapability('net_raw')
      await assert.rejects(runAgent(usualRules), /iptables-nft-save/)
      assert.deepEqual(await answered(['internet', 'office', 'peer'], 'container'), ['peer'])
    })

    for (const [name, sequence] of Object.entries(sequences))
      await t.test(`after ${name}`, () => checkSequence(sequence, host, network))

    await t.test('among 1,024 hosts the rules are the same', async () => {
      await start({ ...open, refusal: 'drop', docker: '28' }, '', { allowFrom: [] })
      // The lower bytes of a connection's mark depend on the sets.
      const rules = () =>
        sh('nft --terse --stateless list ruleset').replace(/(?<=0x8[23])\w{6}/g, '')
      const few = rules()
      const hosts = Array.from(
        { length: 1_024 },
        (_, at) => `10.${100 + (at >> 7)}.0.${2 * (at & 127)}/32`,
      )
      await runAgent({ ...usualRules, allowFrom: [], cluster: inBothFamilies(...hosts) })
      assert.equal(rules(), few)
    })
  })
