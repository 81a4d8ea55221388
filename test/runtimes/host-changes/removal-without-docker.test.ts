/** Removes starling from a host on which nothing else needs forwarding. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, withLab } from '../../e2e/lab.ts'
import { DockerHost } from '../docker-host.ts'
import { eventually } from '../machine.ts'
import { buildPackages } from './packages.ts'

const install = 'apt install -y ./new.deb'
const up = 'starling up --open-firewall --dns-resolver none --timeout 10'

test('a host without Docker routes for nobody after starling has gone', (t) =>
  withLab('without-docker', async (lab) => {
    const packages = await buildPackages(lab)
    const labHost = await lab.addHost()
    const host = await DockerHost.createOn(labHost, packages)
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    await host.boot()
    const stranger = await lab.addHost()
    const target = await lab.addHost()
    await target.ip('address add 192.0.2.1/32 dev eth0')
    await stranger.ip(`route add 192.0.2.1 via ${labHost.address}`)
    await runShellCommand(
      stranger,
      'sysctl -qw net.ipv4.conf.all.accept_redirects=0 net.ipv4.conf.eth0.accept_redirects=0',
    )
    await host.sh('ufw disable; systemctl disable docker docker.socket containerd')
    await host.boot()
    await host.sh(`ip route add 192.0.2.1 via ${target.address}; ${install}`)
    const isRouted = () =>
      runShellCommand(stranger, 'busybox ping -c 1 -W 1 192.0.2.1').then(Boolean, () => false)
    const switches =
      'sysctl -n net.ipv4.ip_forward net.ipv6.conf.all.forwarding net.ipv4.conf.all.accept_redirects'
    const open = `${up} --allow-from any --pool 10.48.0.0/12 --pool fd00:10::/48`
    for (const removal of [
      'starling down',
      'starling leave',
      'systemctl stop starling; starling down --rules-only',
      `apt purge -y starling; ${install}`,
    ])
      await t.test(removal, async () => {
        await host.sh(open)
        assert.ok(await isRouted())
        await host.sh(removal)
        assert.equal(await isRouted(), false)
        assert.equal(await host.sh(switches), '0\n0\n0')
        await eventually(host, 'starling down --delete-settings')
      })
    const bySysctl = 'sysctl -w net.ipv4.ip_forward=0 net.ipv4.conf.all.accept_redirects=0'
    const unreadable = [
      ['a sysctl file', 'ln -s own.conf /etc/sysctl.d/own.conf', 'rm /etc/sysctl.d/own.conf'],
      [
        'the rules for NAT',
        'mv /usr/sbin/iptables-save .; ln -s /bin/false /usr/sbin/iptables-save',
        bySysctl,
      ],
    ] as const
    for (const [what, harm, advised] of unreadable)
      await t.test(`also if ${what} cannot be read`, async () => {
        await host.sh(`${up}; ${harm}`)
        for (const removal of [
          'starling down',
          'systemctl stop starling; starling down --rules-only',
        ]) {
          const { stderr } = await host.tryScript(removal)
          assert.equal(await isRouted(), false, removal)
          assert.match(stderr, new RegExp(`nothing was changed.* run ${bySysctl} if`))
        }
        await host.tryScript('systemctl start starling; starling status --wait; starling leave')
        assert.equal(await isRouted(), false, 'starling leave')
        await host.sh(advised)
        await eventually(host, 'starling down --delete-settings')
        await host.sh('[ ! -L iptables-save ] || mv iptables-save /usr/sbin')
        assert.equal(await isRouted(), false)
        assert.equal(await host.sh(switches), '0\n0\n0')
      })
    await t.test('unless guests have come to rely on that', async () => {
      await host.sh(`${open}; ip link add virbr0 up type bridge; ip address add 192.168.122.1/24 dev virbr0
          starling down`)
      await host.sh(`starling down; ${up}; starling down --delete-settings`)
      assert.equal(await host.sh(switches), '1\n0\n0')
    })
  }))
