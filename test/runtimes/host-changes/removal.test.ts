/** Removes starling from hosts that have things of the operator in its way, or a full disk. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { test } from 'node:test'
import { withLab } from '../../e2e/lab.ts'
import { DockerHost } from '../docker-host.ts'
import { mountOwnDisk, withFullDisk } from './faults.ts'
import { listOpenPorts } from './inventory.ts'
import { buildPackages } from './packages.ts'

const install = 'apt install -y ./new.deb'
const up = 'starling up --open-firewall --dns-resolver none --timeout 10'

test('removing starling deletes nothing that it did not make', (t) =>
  withLab('look-alikes', async (lab) => {
    const packages = await buildPackages(lab)
    const labHost = await lab.addHost()
    await using _disk = await mountOwnDisk(labHost)
    const host = await DockerHost.createOn(labHost, packages)
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    await host.boot()
    const openPorts = async () => (await listOpenPorts(host)).flat()
    /** Each case begins on a host without starling, whatever the one before has left. */
    const onCleanHost = (name: string, body: () => Promise<void>) =>
      t.test(name, async () => {
        await host.sh(`set +e; starling down; dpkg --purge starling; ufw --force reset; ufw --force enable
          rm -rf /etc/starling /var/lib/starling /etc/cni /usr/sbin/policy-rc.d; ${install}`)
        await body()
      })

    await onCleanHost('a lone host goes up and down any number of times', async () => {
      for (const _ of [1, 2, 3]) await host.sh(`${up}; starling down`)
    })

    await onCleanHost(
      'files that the operator has made or edited stay, and are named',
      async () => {
        const network = '{"name":"mine","plugins":[{"ipam":{"type":"starling-ipam"}}]}'
        await host.write('/etc/cni/net.d/10-mine.conflist', network)
        await host.sh(`install -d -m 0700 /etc/starling; echo STARLING_LOG_LEVEL=info >> /etc/default/starling
        (umask 077; printf '%064d\\n' 7 > /etc/starling/cluster.key); cp /etc/default/starling variables
        ${up}; echo '# mine' >> /etc/starling/starling.yaml; starling set logLevel=warn || true`)
        const printed = (await host.sh('starling down --delete-settings')).replace(/\s+/g, ' ')
        const kept = '/etc/starling/cluster.key /etc/starling/starling.yaml'
        assert.equal(await host.sh('echo /etc/starling/*'), kept)
        await host.sh(
          'cmp variables /etc/default/starling; test -f /etc/cni/net.d/10-mine.conflist',
        )
        for (const name of [
          'cluster.key',
          'starling.yaml',
          '10-mine.conflist',
          'STARLING_LOG_LEVEL',
        ])
          assert.match(printed, new RegExp(`kept .*${name}`))
      },
    )

    await onCleanHost('down can be repeated when only the edited settings are left', async () => {
      await host.sh(`${up}; echo '# mine' >> /etc/starling/starling.yaml
        starling down --delete-settings; starling down --delete-settings`)
      assert.equal(await host.sh('ls /etc/starling'), 'starling.yaml')
    })

    await onCleanHost('a Docker network that the operator has made stays', async () => {
      await host.sh(`${up}; docker network rm starling
        $(starling docker network starling --print | sed 's/ starling$/ --label owner=me starling/')`)
      const { stderr } = await host.tryScript('starling down')
      const printed = await host.sh('apt purge -y starling')
      await host.sh('docker network rm starling')
      assert.match(printed, /kept network starling/)
      assert.match(stderr, /nothing was changed.*docker network rm starling/)
    })

    await onCleanHost(
      'the package neither restarts nor stops what policy-rc.d forbids',
      async () => {
        const pid = 'systemctl show --value --property MainPID starling'
        const before = await host.sh(`${up} > /dev/null; ${pid}`)
        await host.sh(`printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d
        chmod +x /usr/sbin/policy-rc.d; dpkg --install new.deb; dpkg --remove starling`)
        assert.equal(await host.sh(pid), before)
        await host.sh('rm /usr/sbin/policy-rc.d; dpkg --install new.deb')
        assert.notEqual(await host.sh(pid), before)
      },
    )

    await onCleanHost('on a full disk, down goes on and says what is left', async () => {
      await host.sh(up)
      const down = await withFullDisk(host, 0, () => host.tryScript('starling down'))
      assert.ok(!(await host.succeeds('systemctl is-active starling')), down.stdout + down.stderr)
      assert.equal(await host.sh('nft list chains | grep -i starling || true'), '')
      assert.equal(down.exitCode, 1)
      assert.match(down.stdout, /cannot run ufw delete allow 7871/)
      await host.sh('starling down --delete-settings; test ! -e /etc/starling')
      assert.deepEqual(await openPorts(), [])
    })

    await onCleanHost('a purge that cannot close the firewall can be repeated', async () => {
      await host.sh(`${up}; docker network rm starling; dpkg --remove starling`)
      // dpkg needs a few blocks for itself.
      const { stderr } = await withFullDisk(host, 200, () =>
        host.tryScript('dpkg --purge starling'),
      )
      assert.match(stderr, /cannot close the firewall, because the disk of \/etc is full/)
      await host.sh('dpkg --purge starling')
      assert.deepEqual(await openPorts(), [])
    })

    await onCleanHost('a purge is complete although /etc/starling is full', async () => {
      await host.sh(`${up}; mv /etc/starling settings; mkdir /etc/starling
        mount -t tmpfs -o size=$((4096 * $(ls settings | wc -l))) tmpfs /etc/starling; cp -a settings/* /etc/starling`)
      const print = await host.tryScript('starling down --print-journal > /etc/starling/printed')
      const printed = await host.sh('rm -r settings /etc/starling/printed; apt purge -y starling')
      assert.equal(await host.sh('ls /etc/starling; umount /etc/starling'), '')
      assert.match(print.stderr, /^starling: cannot write the output \(ENOSPC\)/)
      assert.match(printed, /run starling evict/)
      assert.deepEqual(await openPorts(), [])
    })

    await onCleanHost(
      'a saved journal that ends in the middle of a path removes nothing else',
      async () => {
        const saved = '/etc/starling/journal.removed'
        await host.write('/var/lib/database/table', 'mine')
        await host.sh(`${up}; apt remove -y starling; rm /etc/starling/journal`)
        const text = await readFile(host.outerPathOf(saved), 'utf8')
        const parent =
          ['/var/lib/', '/etc/'].find((each) => text.includes(each)) ?? assert.fail(text)
        await host.write(saved, `${text.slice(0, text.lastIndexOf(parent) + parent.length)}\n`)
        const { stdout } = await host.tryScript('dpkg --purge starling')
        await host.sh(
          'test -f /var/lib/database/table; test -f /var/lib/dpkg/status; test -f /etc/passwd',
        )
        assert.match(stdout, /ignored a damaged line/)
      },
    )
  }))
