/** Pastes the commands that `starling up` prints on hosts whose firewall is a file for nftables or iptables. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dig } from '../../simulations/lab/dns.ts'
import { until, withLab } from '../e2e/lab.ts'
import { firewallCommandsIn } from './firewall-commands.ts'
import { eventually, IsolatedMachine } from './machine.ts'
import { runSetupAndStartAgent } from './pair.ts'

const firewalls = [
  {
    file: '/etc/nftables.conf',
    load: 'nft -f /etc/nftables.conf',
    // The last line has no line break, as some editors leave it.
    rules: `flush ruleset
table inet filter {
  chain input {
    type filter hook input priority filter; policy drop;
    ct state established,related accept
    iif lo accept
    tcp dport 22 accept
  }
  chain forward {
    type filter hook forward priority filter; policy drop;
  }
}`,
  },
  {
    file: '/etc/iptables/rules.v4',
    load: 'iptables-restore /etc/iptables/rules.v4',
    rules: `*nat
COMMIT
*filter
:INPUT ACCEPT [0:0]
:FORWARD DROP [0:0]
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -j REJECT
COMMIT
`,
  },
] as const

test('the printed commands open a plain firewall, also for the next boot', (t) =>
  withLab('plain-firewalls', async (lab) => {
    const machines: IsolatedMachine[] = []
    await using _machines = {
      [Symbol.asyncDispose]: async () =>
        void (await Promise.all(machines.map((each) => each.powerOff()))),
    }
    /** Each machine has a LAN of its own, so that the tunnel's port matters. */
    const addMachine = async () => {
      const lan = machines.length + 1
      await lab.addLan(lan)
      const machine = await IsolatedMachine.bootOn(await lab.addHost())
      machines.push(machine)
      await lab.moveToLan(machine.host, lan)
      await machine.installStarling()
      return machine
    }
    const addContainer = async (machine: IsolatedMachine) => {
      const status = await eventually(machine, 'starling status --json')
      const { gateway } = JSON.parse(status).claims[0]
      return machine.host.addContainer(gateway.replace(/1$/, '9/22'), gateway)
    }
    let up = 'starling up'

    for (const [index, { file, load, rules }] of firewalls.entries()) {
      const machine = await addMachine()
      await machine.write(file, rules)
      await machine.sh(load)
      // On the second host, the operator's own rules must also forward the containers' packets.
      const flags = `--dns-resolver none --open-forward=${index === 0}`
      const printed = await machine.sh(`${up} ${flags}`)
      await machine.sh(firewallCommandsIn(printed))
      assert.doesNotMatch(await runSetupAndStartAgent(machine, up), /refuses/)
      up = /starling up --join \S+/.exec(printed)?.[0] ?? up
    }
    const [first, second] = machines as [IsolatedMachine, IsolatedMachine]
    const here = await addContainer(first)
    const there = await addContainer(second)

    await t.test('containers reach each other and the resolver after a reload', async () => {
      for (const [index, { load }] of firewalls.entries()) await machines[index]?.sh(load)
      for (const [from, to] of [
        [here, there],
        [there, here],
      ] as const) {
        await until('packets pass', async () => (await from.ping(to, 1)).received === 1)
        for (const transport of ['+tcp', '+notcp']) {
          const query = () => dig(from, '169.254.83.53', transport, 'nobody.starling.internal')
          await until('the resolver answers', async () => (await query()).status === 'NXDOMAIN')
        }
      }
      for (const machine of machines) await eventually(machine, 'starling status')
    })

    await t.test(
      'a host whose tunnel port is closed says so, and keeps nobody from joining',
      async () => {
        await second.sh(
          'for program in ip{,6}tables; do $program -I INPUT -p udp --dport 4790 -j DROP; done',
        )
        await eventually(second, 'starling status || true', /UDP port 4790.*\[port-closed]/s)
        const third = await addMachine()
        await runSetupAndStartAgent(third, `${up} --dns-resolver none`)
        const printed = await third.sh('starling up')
        assert.match(
          printed,
          / 1 of 2 paths passed the test\n.*UDP port\s+4790.*\[route-off-link]/s,
        )
      },
    )
  }))
