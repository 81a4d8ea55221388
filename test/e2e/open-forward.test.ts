/** Tests by packets whom `openForward` admits, beside the operator's firewall and beside Docker 29. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  buildEarlierVersion,
  latestReleaseCommit,
} from '../../simulations/chaos/earlier-version.ts'
import { Container } from '../../simulations/lab/container.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { docker29WithIptables, docker29WithNftables, dockerNetworks } from './docker-29.ts'
import { fetchProblems, isHealthy, runShellCommand, until, withLab } from './lab.ts'
import { canPing, dualStackPoolFlags, startHostPair } from './pair.ts'

/** Makes a lab host itself send and answer echoes. */
async function echoOn(host: LabHost, address = host.address): Promise<Container> {
  const echo = new Container(host.name, host.namespace, address)
  await echo.start()
  host.containers.push(echo)
  return echo
}

/** Adds a bridge to `host`, with one machine on it. */
async function addBridge(
  lab: Lab,
  host: LabHost,
  name: string,
  network: string,
): Promise<Container> {
  const machine = await lab.addHost()
  await runShellCommand(
    host,
    `set -e; ip link add ${name} up type bridge; ip address add ${network}.1/24 dev ${name}
    ip link add ${name}p up master ${name} type veth peer name eth1 netns ${machine.namespace}`,
  )
  await runShellCommand(
    machine,
    `set -e; ip link delete eth0; ip link set eth1 up; ip address add ${network}.2/24 dev eth1
    ip route add default via ${network}.1`,
  )
  return echoOn(machine, `${network}.2`)
}

const reaches = async (from: Container, to: Container | string): Promise<boolean> =>
  (await from.ping(to, 1)).received === 1

/** Addresses that lead to a container by DNAT, like a published port or a service address. */
const published = { starling: '192.0.2.1', other: '192.0.2.2' } as const

test('openForward admits the cluster, and opens nothing else', (t) =>
  withLab('admitted', async (lab) => {
    const [near, far] = await startHostPair(lab, {
      lan: 1,
      options: ['--open-forward', '--allow-from', 'any'],
    })
    const { host } = near
    const sh = (script: string) => runShellCommand(host, script)
    const web = near.container
    const strangersHost = await lab.addHost()
    await lab.moveToLan(strangersHost, 1)
    await strangersHost.ip('route replace default via 10.1.0.71')
    const stranger = await echoOn(strangersHost, '10.1.0.73')
    const farHost = await echoOn(far.host)
    const other = await addBridge(lab, host, 'other0', dockerNetworks.other0)
    const back = await addBridge(lab, host, 'back0', dockerNetworks.back0)
    const guest = await addBridge(lab, host, 'guests0', '192.168.203')
    const resetTo = async (script: string) => {
      await sh(`set -e; nft flush ruleset; ${script}
        nft 'table ip ports { chain c { type nat hook prerouting priority dstnat
          ip daddr ${published.starling} dnat to ${web.address}
          ip daddr ${published.other} dnat to ${other.address}; }; }'`)
      await until('the agent has written its rules', async () =>
        /jump (STARLING|starling-opening)|chain from-docker/.test(await sh('nft list ruleset')),
      )
      await until("the other host's container gets in", () => canPing(far, near))
    }
    const assertReached = async (
      wanted: Readonly<Record<string, readonly [Container, Container | string, boolean]>>,
    ) => {
      const cases = Object.entries(wanted)
      const results = await Promise.all(cases.map(([, [from, to]]) => reaches(from, to)))
      assert.deepEqual(
        cases.filter(([, [, , isOpen]], at) => results[at] !== isOpen).map(([name]) => name),
        [],
      )
    }

    const denying = {
      nftables: [
        `nft 'table inet own { chain c { type filter hook forward priority 0; policy drop; }; }'`,
        `nft add rule inet own c ip saddr ${stranger.address} accept`,
      ],
      iptables: [
        'iptables -P FORWARD DROP; ip6tables -P FORWARD DROP',
        `iptables -A FORWARD -s ${stranger.address} -j ACCEPT`,
      ],
      'an exception from the policy for all other interfaces': [
        'iptables -P FORWARD DROP; iptables -A FORWARD ! -i eth0 -j ACCEPT',
        `iptables -A FORWARD -s ${stranger.address} -j ACCEPT`,
      ],
      "iptables, behind Docker's accept": [
        `iptables -A FORWARD -j REJECT; ${docker29WithIptables({ container: web.address, isUnprotected: true })}`,
        `iptables -N OWN; iptables -A OWN -s ${stranger.address} -j ACCEPT; iptables -I FORWARD 3 -j OWN`,
      ],
    } as const
    for (const [firewall, [deny, allow]] of Object.entries(denying)) {
      await t.test(`if the operator denies routing with ${firewall}`, async () => {
        await resetTo(deny)
        await until('the stranger is shut out', async () => !(await reaches(stranger, web)))
        await until('IPv6 passes', () => canPing(far, near, 6))
        await assertReached({
          'another host': [farHost, web, true],
          'a reply': [web, stranger, true],
          'a published port': [stranger, published.starling, true],
        })
        await sh(allow)
        await until("the operator's rule admits the stranger", () => reaches(stranger, web))
      })
    }

    await t.test('another program can still delete its chain', async () => {
      await sh('set -e; iptables -D FORWARD -j OWN; iptables -F OWN; iptables -X OWN')
      await until('the stranger is shut out', async () => !(await reaches(stranger, web)))
    })

    await t.test('an announced LAN is part of the cluster', async () => {
      await resetTo(denying.iptables[0])
      assert.equal(await reaches(guest, web), false)
      await host.cli('announce', '192.168.203.0/24')
      await until('it gets in', () => reaches(guest, web))
      await host.cli('withdraw', '192.168.203.0/24')
    })

    for (const rulesOf of [docker29WithIptables, docker29WithNftables]) {
      for (const isUnprotected of [true, false]) {
        const age = isUnprotected ? 'a new network' : 'a network from before Docker 28'
        await t.test(`${rulesOf.name}, ${age}`, async () => {
          await resetTo(rulesOf({ container: web.address, isUnprotected }))
          await until('all is well', () => isHealthy(host))
          assert.doesNotMatch((await host.cli('doctor')).stdout, /fail +(docker|forward)-/)
          await assertReached({
            'from an ordinary network': [other, web, false],
            'to an ordinary network': [web, other, false],
            'from an internal network': [back, web, false],
            'to an internal network': [web, back, false],
            'from an internal network to a published port': [back, published.starling, false],
            'from an ordinary network to a published port': [other, published.starling, true],
            'to a published port of an ordinary network': [web, published.other, true],
            "from a bridge that is not Docker's": [guest, web, true],
            'from a stranger, without a firewall': [stranger, web, true],
          })
        })
      }
    }

    await t.test('a network that is created while the agent is stopped stays apart', async () => {
      await host.stopAgent()
      const late = await addBridge(lab, host, 'late0', '192.168.204')
      await assertReached({ from: [late, web, false], to: [web, late, false] })
    })

    await t.test(
      "without openForward nothing is left, and status names Docker's rule",
      async () => {
        await host.startAgent([...dualStackPoolFlags, '--allow-from', 'any'])
        await until(
          'the rules are gone',
          async () =>
            !/starling-(forward|opening|late)|STARLING/.test(await sh('nft list ruleset')),
        )
        assert.equal(await canPing(far, near), false)
        await until('it is reported', async () =>
          (await fetchProblems(host)).has('docker-drops-routed'),
        )
        assert.match((await host.cli('status')).stdout, /-> starling set openForward=true/)
      },
    )
  }))

test('an upgrade from the latest release loses no packet behind a firewall', (t) =>
  withLab('admitted-upgrade', async (lab) => {
    const program = await buildEarlierVersion(latestReleaseCommit)
    if (!program) return t.skip('the release is not in the history of this clone')
    const options = ['--open-forward', '--allow-from', 'none']
    const [near, far] = await startHostPair(lab, { lan: 1, options, program })
    const { host } = near
    await runShellCommand(
      host,
      `set -e; nft 'table inet own { chain c { type filter hook forward priority 0; policy drop; }; }'
      iptables -A FORWARD -j REJECT; ${docker29WithIptables({ container: near.at(4, 9), isUnprotected: false })}`,
    )
    await until('the release has opened', async () => (await canPing(far, near)) && isHealthy(host))
    const stops = [
      await far.container.startPinging(near.container),
      await near.container.startPinging(far.container),
    ]
    await host.stopAgent()
    await host.startAgent([...dualStackPoolFlags, ...options])
    await until('this version has taken over', () => isHealthy(host))
    for (const { sent, received } of await Promise.all(stops.map((stop) => stop())))
      assert.equal(received, sent)

    await runShellCommand(host, 'iptables -I DOCKER-USER -p tcp --dport 25 -j DROP')
    await until('status names a rule for one port', async () =>
      /^OK.*\nfirewall .*--dport\s+25/s.test((await host.cli('status')).stdout),
    )
    const explain = async (port: string) =>
      (await host.cli('explain', far.at(4, 9), near.at(4, 9), '--port', port)).stdout
    assert.match(await explain('25'), /WRONG +.*the firewall drops it/s)
    assert.doesNotMatch(await explain('80'), /drops it|what the firewall does/)
  }))
