/** Upgrades the hosts of a project that the latest release has started, one after the other. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, withLab } from '../../../e2e/lab.ts'
import { type DockerHost, makeReleasedPackage } from '../../../runtimes/docker-host.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { ComposeLab, formCluster, outsideAddress } from './hosts.ts'
import { addressOf, ProjectFolder, serve } from './operator.ts'

const restart = 'always'
const file = {
  services: {
    web: { restart, networks: ['front', 'back'], depends_on: ['db'] },
    // With a resolv.conf of its own, it has no file of ours on Docker 20.10.
    own: { restart, networks: ['front'], volumes: ['/etc/resolv.conf:/etc/resolv.conf:ro'] },
    api: { restart, networks: ['front', 'back'] },
    db: {
      restart,
      networks: ['back'],
      volumes: ['data:/data', '/anonymous'],
      command: ['sh', '-c', `ping -c 20 -i 0.01 -w 1 ${outsideAddress} & ${serve}`],
    },
  },
  networks: { front: {}, back: { internal: true } },
  volumes: { data: {} },
}

test('a project keeps running through an upgrade, with its volumes and addresses', (t) =>
  withLab('spread-upgrade', async (lab) => {
    const released = await makeReleasedPackage(lab)
    if (!released) return t.skip('the released version is not in the history of this clone')
    await using site = await ComposeLab.create(lab)
    const h1 = await site.boot('Docker 20.10', 2, [released])
    const h2 = await site.boot('ufw', 5, [released])
    const hosts = [h1, h2] as const
    for (const host of hosts)
      await host.sh('mv starling_*.deb own.deb; mv released.deb starling_released.deb')
    await formCluster(hosts, '--isolate')
    await runShellCommand(
      site.router,
      `nft 'table ip seen { chain input { type filter hook input priority 0; ip daddr ${outsideAddress} counter; }; }'`,
    )
    await using shop = await new ProjectFolder('shop', hosts).write(file)
    await Promise.all([shop.run(h1, 'up -d web own'), shop.run(h2, 'up -d api db')])
    await shop.exec(h2, 'db', 'touch /data/row /anonymous/row')
    const runs = (host: DockerHost) =>
      host.sh("docker ps -q | xargs docker inspect -f '{{.Id}} {{.State.StartedAt}}'")
    const address = await addressOf(h2, 'shop-db-1')
    const addressesOnH1 = await addressOf(h1, 'shop-web-1 shop-own-1')
    const assertAllIsWell = async () => {
      await eventually(
        h1,
        'docker exec shop-web-1 sh -c "wget -qO- db/cgi-bin/who && wget -qO- api/cgi-bin/who"',
      )
      await shop.exec(h2, 'db', 'ls /data/row /anonymous/row')
      assert.equal(await addressOf(h2, 'shop-db-1'), address)
      assert.match(await runShellCommand(site.router, 'nft list table ip seen'), /packets 0 /)
    }

    const before = await Promise.all(hosts.map(runs))
    await h2.sh('dpkg -i own.deb; starling status --wait')
    await assertAllIsWell()
    // The release has started these containers.
    await h2.sh(`trap 'systemctl start starling; starling status --wait' EXIT; systemctl stop starling
      docker exec shop-api-1 sh -c 'musl-lookup web && getent hosts db && getent hosts example.test'`)
    await shop.run(h1, 'up -d')
    assert.deepEqual(await Promise.all(hosts.map(runs)), before)

    await h2.boot()
    await assertAllIsWell()
    await h2.sh('docker restart shop-db-1')
    await assertAllIsWell()

    await h1.sh('dpkg -i own.deb; starling status --wait')
    const booted = await Promise.all(hosts.map(runs))
    await Promise.all(hosts.map((host) => shop.run(host, 'up -d')))
    assert.deepEqual(await Promise.all(hosts.map(runs)), booted)

    await shop.run(h2, 'up -d --force-recreate db')
    await assertAllIsWell()
    await shop.run(h1, 'down')
    await h1.sh('systemctl restart starling; starling status --wait')
    await shop.run(h1, 'up -d')
    assert.equal(await addressOf(h1, 'shop-web-1 shop-own-1'), addressesOnH1)
    await Promise.all(hosts.map((host) => eventually(host, 'starling status')))
    await h2.sh(`trap 'systemctl start starling; starling status --wait' EXIT; systemctl stop starling
      docker exec shop-api-1 wget -qO- db/cgi-bin/who; docker exec shop-db-1 wget -qO- api/cgi-bin/who`)
  }))
