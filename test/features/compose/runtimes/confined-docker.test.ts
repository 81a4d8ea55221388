/** Runs a project under a Docker that remaps users, and under one that looks like the snap. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { ComposeLab, formCluster } from './hosts.ts'
import { ProjectFolder } from './operator.ts'

test('Docker may be confined', (t) =>
  withLab('confined-docker', async (lab) => {
    await using site = await ComposeLab.create(lab)
    const host = await site.boot('Docker 20.10', 2)
    await formCluster([host])
    const restartDocker = async (settings: object) => {
      await host.write('/etc/docker/daemon.json', JSON.stringify(settings))
      await host.sh(
        'docker save stand-in > image.tar; systemctl restart docker; docker load < image.tar; starling up',
      )
    }
    const shop = await new ProjectFolder('shop', [host]).write({ services: { web: {}, db: {} } })

    await t.test(
      'with userns-remap, a container can write its resolv.conf and hosts file',
      async () => {
        for (const file of ['subuid', 'subgid'])
          await host.write(`/etc/${file}`, 'daemon:200000:65536\n')
        // A user namespace may mount /proc only beside one that nothing covers, and a booted host's sysctls are covered.
        await host.sh('mkdir /run/processes; mount -t proc proc /run/processes')
        await restartDocker({ 'userns-remap': 'daemon:daemon' })
        await shop.run(host, 'up -d')
        await shop.exec(
          host,
          'web',
          'for file in resolv.conf hosts; do echo "# mine" >> /etc/$file; done',
        )
        await shop.run(host, 'restart')
        await eventually(host, 'docker exec shop-web-1 wget -qO- db/cgi-bin/who')
        await shop.run(host, 'down')
        assert.doesNotMatch(await host.sh('ls /var/lib/starling'), /compose-shop/)
      },
    )

    await t.test('the snap is refused, with the cure', async () => {
      await restartDocker({ 'data-root': '/var/snap/docker/common/var-lib-docker' })
      assert.match((await shop.try(host, 'up -d')).stderr, /is a snap, .*: install docker\.io/)
    })
  }))
