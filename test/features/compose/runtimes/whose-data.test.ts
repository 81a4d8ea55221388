/** Checks under default settings that no command mixes, splits or exposes a project's data. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, withLab } from '../../../e2e/lab.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { adviceFor, eventually } from '../../../runtimes/machine.ts'
import { formHostPair } from './host-pair.ts'
import { ComposeLab } from './hosts.ts'
import { addressOf, type ProjectFolder } from './operator.ts'

const volumes = { data: {} }
const db = { restart: 'always', volumes: ['data:/data'] }
const listWhoAnswers =
  'for _ in $(seq 30); do wget -qO- db/cgi-bin/who; done | cut -d " " -f 1 | sort -u'

async function assertRefused(
  project: ProjectFolder,
  host: DockerHost,
  words: string,
  cause: RegExp,
): Promise<void> {
  const state = () => host.sh('docker ps -aq; docker volume ls -q')
  const before = await state()
  const { exitCode, stderr } = await project.try(host, words)
  assert.match(stderr, /^starling: nothing was changed, because .*\n$/)
  assert.match(stderr, cause)
  assert.deepEqual([exitCode, await state()], [1, before])
}

test("Compose's whose data", (t) =>
  withLab('spread-data', async (lab) => {
    await using site = await ComposeLab.create(lab)
    const { h1, h2, name1, name2, onBoth, folder } = await formHostPair(site)
    const waitUntilSeen = (host: DockerHost, { name }: ProjectFolder, text: string) =>
      eventually(host, `cd ${name}; starling compose ps 2>&1`, new RegExp(text))

    await t.test('two projects are apart, and closed to every other container', async () => {
      const file = { services: { web: {}, db: {} } }
      await using shop = await folder('shop').write(file)
      await using blog = await folder('blog').write(file)
      await Promise.all([shop.run(h1, 'up -d web'), shop.run(h2, 'up -d db')])
      await Promise.all([blog.run(h1, 'up -d db'), blog.run(h2, 'up -d web')])
      const call = `nc -w 1 ${await addressOf(h2, 'shop-db-1')} 80 -e true`
      await eventually(h1, `docker exec shop-web-1 ${call}`)
      await Promise.all(
        [
          blog.exec(h1, 'db', call),
          blog.exec(h2, 'web', call),
          ...[h1, h2].map((host) => host.sh(`docker run --rm --network starling stand-in ${call}`)),
        ].map((attempt) => assert.rejects(attempt, /timed out/)),
      )
    })

    await t.test('the label of a plain container is enforced from its first packet', async () => {
      await h2.sh('docker run -d --name vault --network starling -l starling.allow=teller stand-in')
      const call = `nc -w 2 ${await addressOf(h2, 'vault')} 80 -e true`
      await onBoth(async (host) => {
        await assert.rejects(host.sh(`docker run --rm --network starling stand-in ${call}`))
      })
      await h1.sh('docker run -d --name teller --network starling stand-in')
      await eventually(h1, `docker exec teller ${call}`)
      await Promise.all([h1.sh('docker rm -f teller'), h2.sh('docker rm -f vault')])
    })

    await t.test('another file in a folder of the same name is another project', async () => {
      await using app = await folder('app').write({ services: { web: {}, db }, volumes })
      const other = { services: { web: { environment: ['SITE=wiki'] }, db }, volumes }
      await app.write(other, { hosts: [h2] })
      await app.run(h1, 'up -d')
      await waitUntilSeen(h2, app, `is on ${name1}|are on ${name1}`)
      for (const words of ['up -d', 'up -d web', 'run --rm -T web true'])
        await assertRefused(app, h2, words, /has a project app from another file.* name: /)
      await using wiki = await folder('wiki').write({ ...other, name: 'wiki' })
      await wiki.run(h2, 'up -d')
      assert.equal(await wiki.services(h2), 'db web')
    })

    await t.test('a project of plain Compose keeps its own database', async () => {
      await using app = await folder('plain').write({ services: { web: {}, db }, volumes })
      await h2.sh('cd plain; docker compose up -d; docker compose down')
      await app.run(h1, 'up -d db')
      await waitUntilSeen(h2, app, `db is on ${name1}`)
      await assertRefused(app, h2, 'up -d', /db has run here with data of its own.* name: /)
    })

    await t.test('a second database needs consent', async () => {
      await using shop = await folder('data').write({ services: { web: {}, db }, volumes })
      await shop.run(h1, 'up -d --scale db=0')
      await shop.run(h2, 'up -d db')
      await waitUntilSeen(h1, shop, `db is on ${name2}`)
      for (const words of ['up -d db', 'create db', 'run --rm -T db true'])
        await assertRefused(shop, h1, words, /db is on .*mode: global, or add --yes/)
      await shop.run(h1, 'up -d')
      const declined = await shop.runInTerminal(h1, 'up -d db', 'n')
      assert.match(declined.stdout, /db is on .*Go on anyway.*nothing was changed/s)
      assert.deepEqual([declined.exitCode, await shop.services(h1, '-a')], [1, 'web'])

      assert.equal((await shop.runInTerminal(h1, 'up -d db', 'y')).exitCode, 0)
      await eventually(h1, 'docker exec data-web-1 getent ahostsv4 db | grep -c STREAM', /^2$/)
      await shop.run(h1, 'up -d db')
      await eventually(h1, 'starling status --cluster')
    })

    await t.test('services that write one volume stay together', async () => {
      await using shop = await folder('split').write({ services: { db, backup: db }, volumes })
      await shop.run(h1, 'up -d db')
      await waitUntilSeen(h2, shop, `db is on ${name1}`)
      for (const words of ['up -d', 'up -d backup'])
        await assertRefused(shop, h2, words, /backup shares data with db on /)
      await shop.run(h2, 'up -d --yes backup')
    })

    await t.test('what the cluster cannot honour is refused', async () => {
      const deploy = { placement: { constraints: ['node.labels.disk == ssd'] } }
      await using shop = await folder('swarm').write({
        services: { db: { deploy }, web: { networks: ['secret'] } },
        networks: { secret: { driver: 'overlay', driver_opts: { encrypted: '' } } },
      })
      await assertRefused(shop, h1, 'up -d db', /node.labels.disk == ssd, which only Swarm/)
      await assertRefused(shop, h1, 'up -d --yes web', /would send plaintext/)
    })

    await t.test('a service that is new in the file starts', async () => {
      await using shop = await folder('grown').write({ services: { web: {}, api: {} } })
      await Promise.all([shop.run(h1, 'up -d web'), shop.run(h2, 'up -d api')])
      await shop.write({ services: { web: {}, api: {}, cache: {} } })
      await shop.run(h1, 'up -d')
      await shop.run(h2, 'up -d')
      assert.deepEqual(await onBoth((host) => shop.services(host)), ['cache web', 'api'])
    })

    await t.test("run publishes a port at the network's address", async () => {
      await using shop = await folder('bound').write({
        services: { web: {} },
        networks: {
          default: { driver_opts: { 'com.docker.network.bridge.host_binding_ipv4': '127.0.0.1' } },
        },
      })
      await onBoth(async (host) => {
        await shop.run(host, 'run -d --name task -p 8000:80 web')
        assert.equal(await host.sh('docker port task 80'), '127.0.0.1:8000')
        await assert.rejects(
          runShellCommand(site.router, `busybox nc -w 1 ${host.host.address} 8000 -e true`),
        )
      })
    })

    await t.test('a database whose dead host returns gets no callers', async () => {
      await using shop = await folder('twin').write({ services: { web: {}, db }, volumes })
      await Promise.all([shop.run(h1, 'up -d web'), shop.run(h2, 'up -d db')])
      await waitUntilSeen(h1, shop, `db is on ${name2}`)
      await h2.host.disconnect()
      await waitUntilSeen(h1, shop, 'which is down')
      await shop.run(h1, 'up -d --yes db')
      const replacement = await shop.exec(h1, 'db', 'hostname')
      await h2.boot()
      await h2.host.reconnect()

      const [, advice] = await onBoth((host) => adviceFor(host, 'compose-separate-data'))
      await eventually(
        h1,
        `docker exec twin-web-1 nc -w 1 ${await addressOf(h2, 'twin-db-1')} 80 -e true`,
      )
      assert.equal(await shop.exec(h1, 'web', listWhoAnswers), replacement)
      const onOldHost = await shop.try(h2, `run --rm -T web sh -c '${listWhoAnswers}'`)
      assert.equal(onOldHost.stdout.trim(), replacement)
      assert.equal(await h1.succeeds('starling status --cluster'), false)
      await h2.sh(/run (starling .* down db);/.exec(advice)?.[1] ?? assert.fail(advice))
      await eventually(h1, 'starling status --cluster')
    })
  }))
