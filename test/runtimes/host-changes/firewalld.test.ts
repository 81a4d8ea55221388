/** Changes firewalld beside an operator whose own changes are not saved, or not yet in effect. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../e2e/lab.ts'
import { DockerHost } from '../docker-host.ts'
import { buildPackages } from './packages.ts'

/** These settings need a new policy, and so a reload. */
const up =
  'starling up --open-firewall --dns-resolver none --open-forward=false --allow-from 10.9.0.0/16'
const ban = 'ipv4 filter INPUT 0 -s 192.0.2.7 -j DROP'

/** The options that make a change, those that succeed while it is in effect, and those that take it back. */
const changes = [
  [
    '--zone=trusted --add-interface=vpn0',
    '--zone=trusted --query-interface=vpn0',
    '--zone=trusted --remove-interface=vpn0',
  ],
  ['--remove-service=ssh', '--query-service=ssh | grep no', '--add-service=ssh'],
  [
    '--permanent --add-port=2222/tcp',
    '--query-port=2222/tcp | grep no',
    '--permanent --remove-port=2222/tcp',
  ],
  [`--direct --add-rule ${ban}`, `--direct --query-rule ${ban}`, `--direct --remove-rule ${ban}`],
] as const

test("no reload of firewalld changes the operator's rules", (t) =>
  withLab('reloads', async (lab) => {
    const host = await DockerHost.createOn(
      await lab.addHost(),
      await buildPackages(lab),
      'firewalld',
    )
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    await host.boot()
    await host.sh('apt install -y ./new.deb; ip link add vpn0 type bridge')
    const assertInEffect = (query: string) => host.sh(`set +o pipefail; firewall-cmd ${query}`)

    await t.test('up spares an entry of an ipset', async () => {
      await host.sh(`firewall-cmd --permanent --new-ipset=bans --type=hash:ip
        firewall-cmd --permanent --zone=drop --add-source=ipset:bans; firewall-cmd --reload
        firewall-cmd --ipset=bans --add-entry=192.0.2.7; ${up}`)
      await assertInEffect('--ipset=bans --query-entry=192.0.2.7')
      // Beside an ipset, direct rules would need the program ipset.
      await host.sh(`firewall-cmd --permanent --zone=drop --remove-source=ipset:bans
        firewall-cmd --permanent --delete-ipset=bans; firewall-cmd --reload`)
    })

    for (const [make, query, takeBack] of changes)
      await t.test(`up spares ${make}`, async () => {
        await host.sh(`firewall-cmd ${make}`)
        const { stdout } = await host.tryScript(up)
        await assertInEffect(query).finally(() => host.sh(`firewall-cmd ${takeBack}`))
        assert.match(stdout, /opened nothing: firewall-cmd --reload would/)
      })

    await t.test(
      'up spares a rule in iptables, which a direct rule makes firewalld flush',
      async () => {
        const rule = 'INPUT -s 192.0.2.8 -j DROP'
        await host.sh(`firewall-cmd --permanent --direct --add-rule ${ban}; firewall-cmd --reload
        iptables -A ${rule}`)
        assert.match(await host.sh(up), /would discard rules of iptables/)
        await host.sh(`iptables -D ${rule}`)
      },
    )

    await t.test('up reloads once nothing is in the way', async () => {
      assert.match(await host.sh(up), /ran firewall-cmd --reload/)
      assert.match(await host.sh('firewall-cmd --get-policies'), /starling-listed/)
      await host.sh(`firewall-cmd --permanent --direct --remove-rule ${ban}; firewall-cmd --reload`)
    })

    await t.test('down spares them all, and a policy that the operator has added to', async () => {
      const mine = '--permanent --policy=starling-listed'
      await host.sh(`firewall-cmd ${mine} --add-port=53/udp`)
      for (const [make] of changes) await host.sh(`firewall-cmd ${make}`)
      const printed = await host.sh('starling down')
      for (const [, query] of changes) await assertInEffect(query)
      await assertInEffect(`${mine} --query-port=53/udp`)
      assert.match(printed, /kept the policy starling-listed/)
      assert.doesNotMatch(await host.sh('nft list table inet firewalld'), /7871|10\.9\.0\.0/)
    })
  }))
