/** Installs the package on a Docker host whose iptables is the legacy variant. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, withLab } from '../e2e/lab.ts'
import { DockerHost, makePackageAndImage } from './docker-host.ts'
import { adviceFor, eventually } from './machine.ts'

const dropIns = '/etc/systemd/system/starling.service.d'

test('up lets the service use iptables-legacy, and down undoes that', () =>
  withLab('legacy-iptables', async (lab) => {
    const host = await DockerHost.createOn(
      await lab.addHost(),
      await makePackageAndImage(lab),
      'Docker 20.10',
    )
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    const peer = await lab.addHost()
    const assertWorks = async () => {
      await eventually(host, 'starling status', /^OK/)
      assert.match(await host.sh('iptables-legacy -S FORWARD'), /-P FORWARD DROP.*STARLING/s)
      await eventually(
        host,
        `docker run --rm --network starling web ping -c 1 -W 1 ${peer.address}`,
      )
    }
    await host.boot()
    await host.sh(`docker import stand-in.tar web
      for name in ip{,6}tables{,-save,-restore}; do ln -sf xtables-legacy-multi /usr/sbin/$name; done`)
    await host.boot()
    await host.sh('apt install ./starling_*.deb; starling up --dns-resolver none')
    await assertWorks()

    await host.powerOff()
    await runShellCommand(
      host.host,
      'iptables-legacy -F; iptables-legacy -X; iptables-legacy -P FORWARD ACCEPT',
    )
    await host.boot()
    await assertWorks()

    // As with a unit that lacks the capability. This drop-in sorts before the one that `up` writes.
    await host.sh(`mkdir -p /run/systemd/system/starling.service.d; cd $_
      printf '%s\\n' [Service] CapabilityBoundingSet=~CAP_NET_RAW > 00-unit.conf
      rm -r ${dropIns}; systemctl daemon-reload; systemctl restart starling`)
    assert.match(await adviceFor(host, 'firewall-failed'), /run starling up again/)
    await host.sh('starling up')
    await assertWorks()

    await host.sh('starling down')
    assert.doesNotMatch(await host.sh('iptables-legacy -S'), /STARLING/)
    assert.ok(!(await host.succeeds(`ls ${dropIns}`)))
  }))
