/**
 * Looks names up while the agent and the resolver come and go, and beside namesakes. `DOWN_MINUTES=10` keeps the agent
 * stopped for longer.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { ComposeLab, formCluster, lanNamesake, outsideAddress } from './hosts.ts'
import { assertNoLookupLost, caddy, clients, lookUp } from './lookups.ts'
import { addressOf, idle, ProjectFolder } from './operator.ts'

const downMinutes = Number(process.env.DOWN_MINUTES ?? 0)
const withGo = { volumes: ['/root/caddy:/caddy:ro'] }
const forAll = (address: string) => clients.map(() => address)

test('the names of a project', (t) =>
  withLab('spread-names', async (lab) => {
    await using site = await ComposeLab.create(lab, ['db', 'sql', 'cache', 'nas'])
    const h1 = await site.boot('Docker 20.10', 2, [caddy])
    const h2 = await site.boot('ufw', 5, [caddy])
    await formCluster([h1, h2], '--pool 10.48.0.0/12')
    const services = {
      web: withGo,
      db: { networks: { default: { aliases: ['sql'] } } },
      own: { ...withGo, dns: [outsideAddress] },
      side: { network_mode: 'service:own', command: idle },
    }
    await using shop = await new ProjectFolder('shop', [h1, h2]).write({ services })
    await shop.run(h1, 'up -d db web')
    await shop.run(h2, 'up -d web own side')
    const db = await addressOf(h1, 'shop-db-1')
    await eventually(h2, 'docker exec shop-web-1 musl-lookup db')
    const web = [h2, 'shop-web-1'] as const
    const expected = { db, 'example.test': outsideAddress }
    const ready = 'starling status --wait'

    await t.test('outlive a restart, an upgrade, a crash and a stop of the agent', async (t) => {
      // The lab ends a command after two minutes.
      const scripts = [
        `systemctl restart starling; starling set logLevel=debug
          systemctl kill -s KILL starling; sleep 2; systemctl start starling; ${ready}
          systemctl stop starling; sleep 15`,
        ...Array.from({ length: downMinutes }, () => 'sleep 60'),
        `systemctl start starling; ${ready}`,
      ]
      let slowestMs = 0
      for (const script of scripts)
        slowestMs = Math.max(
          slowestMs,
          await assertNoLookupLost(web, expected, () => h2.sh(script)),
        )
      t.diagnostic(`the slowest lookup took ${slowestMs} ms`)
    })

    await t.test('wait while the resolver restarts, is upgraded or has crashed', async (t) => {
      const slowestMs = await assertNoLookupLost(web, expected, () =>
        h2.sh(`for round in 1 2 3; do systemctl restart starling-resolver; sleep 1; done
          dpkg -i starling_*.deb; ${ready}`),
      )
      t.diagnostic(`the slowest lookup took ${slowestMs} ms`)
      // The crash comes between two queries, because one that the resolver has read ends with it.
      for (const host of [h1, h2]) {
        const lookUpAtOnce = `systemctl kill -s KILL starling-resolver
          docker exec -e RES_OPTIONS=attempts:1 shop-web-1 getent ahostsv4 db`
        assert.ok((await host.sh(lookUpAtOnce)).startsWith(`${db} `))
        const pid = '$(systemctl show --value -p MainPID starling-resolver)'
        assert.match(await host.sh(`cat /proc/${pid}/status`), /^Uid:\s+[1-9].*^CapBnd:\s+0+$/ms)
      }
    })

    await t.test(
      "go to the service's own resolver, also from a container in its network",
      async () => {
        assert.deepEqual(await lookUp(h2, 'shop-own-1', 'private.test'), forAll('192.0.2.82'))
        assert.deepEqual(await lookUp(h2, 'shop-own-1', 'db'), forAll(db))
        assert.deepEqual(await lookUp(h2, 'shop-web-1', 'private.test'), forAll(''))
        const fileOf = (service: string) => shop.exec(h2, service, 'cat /etc/resolv.conf')
        assert.equal(await fileOf('side'), await fileOf('own'))
      },
    )

    await t.test("are not taken by a neighbour, which is refused for nginx's sake", async () => {
      await using blog = await new ProjectFolder('blog', [h2]).write({
        services: { site: { hostname: 'example.test' }, app: { container_name: 'cache' } },
      })
      await assert.rejects(
        blog.run(h2, 'up -d'),
        /would answer example\.test with site .*127\.0\.0\.11/,
      )
      await blog.run(h2, 'up -d app')
      assert.deepEqual(await lookUp(...web, 'cache').then((all) => all.slice(0, 3)), [
        lanNamesake,
        '',
        lanNamesake,
      ])
      await blog.run(h2, 'create --yes site')
      await shop.write({ services: { ...services, cache: {} } })
      await assert.rejects(
        shop.run(h2, 'up -d web'),
        /would answer cache with another project's container/,
      )
      await shop.run(h2, 'up -d --force-recreate')
      await blog.run(h2, 'up -d')
      assert.deepEqual(await lookUp(...web, 'example.test'), forAll(outsideAddress))
      assert.deepEqual(await lookUp(...web, 'cache'), forAll(await addressOf(h2, 'shop-cache-1')))
    })

    await t.test('never lead to a namesake on the LAN, which keeps its full name', async () => {
      await shop.run(h1, 'stop db')
      await eventually(h2, '! docker exec shop-web-1 musl-lookup db')
      for (const host of [h1, h2]) {
        for (const name of ['db', 'sql'])
          assert.deepEqual(await lookUp(host, 'shop-web-1', name), forAll(''))
        assert.match(await shop.exec(host, 'web', 'getent ahosts db.lan'), /^192\.0\.2\.50 /)
        assert.match(
          await shop.exec(host, 'web', 'getent ahosts nas'),
          /^192\.0\.2\.50 .* nas\.lan\n/i,
        )
      }
    })
  }))
