/** Takes over the rules that 0.4.0 has added to firewalld, which its own list names only in part. */

import assert from 'node:assert/strict'
import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { withLab } from '../../e2e/lab.ts'
import { projectRoot } from '../../project-root.ts'
import { DockerHost, makeOwnPackage } from '../docker-host.ts'

/** The files that 0.4.0 wrote for `up --open-firewall --open-forward=false --allow-from 10.9.0.0/16 --dns-resolver none`. */
const storedEtc = join(projectRoot, 'test/released/0.4.0-09e0612/etc-with-firewalld')

test('the journal takes over from a release without one', (t) =>
  withLab('no-journal', async (lab) => {
    const host = await DockerHost.createOn(
      await lab.addHost(),
      [await makeOwnPackage(lab)],
      'firewalld',
    )
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    await host.boot()
    const saved = 'cat /etc/firewalld/policies/*.xml /etc/firewalld/zones/*.xml 2>&1 || true'
    await host.sh('apt install -y ./starling_*.deb')
    await cp(storedEtc, host.outerPathOf('/etc'), { recursive: true })
    await host.sh(`chmod -R go= /etc/starling; firewall-cmd --reload
      systemctl enable --now starling; starling status --wait`)

    await t.test('a dry run names the port that it would close', async () => {
      assert.match(
        await host.sh('starling set port=7881 --dry-run'),
        /would run .*--remove-port=7871/,
      )
    })

    await t.test('a policy stays while its replacement is only advised', async () => {
      assert.doesNotMatch(await host.sh('starling set openForward=true --dry-run'), /--delete-/)
    })

    await t.test('the rule for a former allowFrom goes', async () => {
      assert.match(await host.sh(saved), /10\.9\.0\.0/)
      await host.sh('starling set allowFrom=10.8.0.0/16 --open-firewall')
      for (const line of [saved, 'nft list table inet firewalld']) {
        assert.match(await host.sh(line), /10\.8\.0\.0/)
        assert.doesNotMatch(await host.sh(line), /10\.9\.0\.0/)
      }
    })

    await t.test('a rule that cannot be queried stays in the journal', async () => {
      const tool = '/usr/bin/firewall-offline-cmd'
      await host.sh(`systemctl stop firewalld; mv ${tool} tool
        printf '#!/bin/sh\\nexit 254\\n' > ${tool}; chmod +x ${tool}`)
      await assert.rejects(host.sh('starling down'), /not everything was undone/)
      await host.sh(`mv tool ${tool}`)
    })

    await t.test('down passes over what the operator has removed', async () => {
      await host.sh('firewall-offline-cmd --delete-policy=starling-listed; starling down')
      assert.doesNotMatch(await host.sh(saved), /starling|7871/)
      assert.ok(!(await host.succeeds('ls /etc/starling/journal')))
    })

    await t.test("starling's zone stays while a policy of the operator names it", async () => {
      const list = `printf 'firewall-cmd\\t--permanent\\t--delete-zone=starling' > /etc/starling/starling.firewall-undo`
      // Only a host without Docker gets this zone.
      await host.sh(`firewall-offline-cmd --new-zone=starling; firewall-offline-cmd --new-policy=mine
        firewall-offline-cmd --policy=mine --add-ingress-zone=starling; ${list}`)
      assert.match(await host.sh('starling down'), /kept the zone starling/)
      assert.match(await host.sh('firewall-offline-cmd --get-zones'), /starling/)
      await host.sh(`firewall-offline-cmd --delete-policy=mine; ${list}; starling down`)
      assert.doesNotMatch(await host.sh('firewall-offline-cmd --get-zones'), /starling/)
    })
  }))
