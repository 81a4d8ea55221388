/** Updates a stock nginx, which closes its port at its stop signal, while clients call it through Traefik and by name. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '../../../../simulations/lab/poll.ts'
import { withLab } from '../../../e2e/lab.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { startRequests } from '../../../runtimes/requests.ts'
import { ComposeLab, formCluster } from '../../compose/runtimes/hosts.ts'
import { ProjectFolder } from '../../compose/runtimes/operator.ts'
import { allowLogins } from '../../compose/runtimes/ssh.ts'
import { importProxyImages, saveProxyPrograms } from '../../labels/proxy-images.ts'

const nginx = (locations: string, before = '') => ({
  command: [
    ...['sh', '-c'],
    `${before} echo 'daemon off; events {} http { access_log off; server { listen 80; ${locations} } }' > /tmp/conf; exec nginx -e stderr -c /tmp/conf`,
  ],
  stop_signal: 'SIGQUIT',
})

/** It listens only after a second. A version that begins with `bad` never gets healthy. */
const webOf = (version: string, deploy: object = {}) => ({
  ...nginx(
    `location / { return ${version.startsWith('bad') ? 500 : 200} ${version}; }`,
    'sleep 1; echo started;',
  ),
  healthcheck: {
    test: 'test ! -e /tmp/sick && wget -qO- 127.0.0.1',
    interval: '300ms',
    retries: 3,
    start_period: version.startsWith('bad') ? '2s' : '30s',
  },
  deploy: {
    update_config: { order: 'start-first' },
    labels: {
      'traefik.enable': 'true',
      'traefik.http.routers.web.rule': 'Host(`web.test`)',
      'traefik.http.services.web.loadbalancer.server.port': '80',
    },
    ...deploy,
  },
})

test('a stack is updated without an error', (t) =>
  withLab('updates', async (lab) => {
    await using site = await ComposeLab.create(lab)
    const h1 = await site.boot('ufw', 5, [await saveProxyPrograms(lab)])
    const h2 = await site.boot('ufw', 2)
    await h1.sh(importProxyImages)
    // Only the invitation tells h2 to share labels.
    await formCluster([h1, h2], '--share-labels traefik')
    await allowLogins(h1, [h2])
    const shop = new ProjectFolder('shop', [h1, h2])
    const write = (web: object) =>
      shop.write({
        services: {
          web,
          traefik: {
            image: 'traefik:v3',
            command: '--providers.docker.exposedbydefault=false',
            ports: ['80:80'],
            volumes: ['/run/starling/shared/labels:/var/run:ro'],
          },
          // It looks the name up once, and tries no other address.
          front: {
            ...nginx('location / { proxy_pass http://shop_web; }'),
            ports: ['81:80'],
            depends_on: ['web'],
          },
        },
      })
    const containersOn = (host: typeof h1) =>
      host.sh(`docker ps -af name=web --format '{{.Names}}' | sort | xargs`)
    /** Returns the versions that have answered. */
    const loseNoRequest = async (last: string, step: () => Promise<unknown>): Promise<string[]> => {
      await using viaTraefik = await startRequests(
        site.router,
        `http://${h1.host.address}`,
        'web.test',
      )
      await using byName = await startRequests(site.router, `http://${h1.host.address}:81`)
      const clients = [viaTraefik, byName]
      await step()
      for (const each of clients) await each.waitForResult(`200 ${last}`)
      await until('1,000 requests each', () =>
        clients.every(({ answers }) => answers.length >= 1_000),
      )
      for (const each of clients) await each[Symbol.asyncDispose]()
      const texts = clients.flatMap(({ answers }) => answers.map(({ text }) => text))
      assert.deepEqual([...new Set(texts.filter((text) => !text.startsWith('200 ')))], [])
      return [...new Set(texts.map((text) => text.slice(4)))].sort()
    }
    const awaitVersion = async (version: string) => {
      for (const port of [80, 81]) {
        await using requests = await startRequests(
          site.router,
          `http://${h1.host.address}:${port}`,
          'web.test',
        )
        await requests.waitForResult(`200 ${version}`)
      }
    }
    await write(webOf('v1'))
    await shop.run(h1, '--cluster up -d')
    await awaitVersion('v1')

    await t.test(
      'a single replica on a single host, and a version that never gets healthy',
      async () => {
        const versions = await loseNoRequest('v2', async () => {
          await write(webOf('v2'))
          await shop.run(h1, 'up -d')
          await write(webOf('bad'))
          const { exitCode, stderr } = await shop.try(h1, 'up -d')
          assert.match(stderr, /shop-web-1 \| started\n.*is unhealthy, and the old one stays/s)
          assert.equal(exitCode, 1)
        })
        assert.deepEqual(versions, ['v1', 'v2'])
        assert.equal(await containersOn(h1), 'shop-web-1')
      },
    )

    await t.test('a command that is killed, and one that repeats it', async () => {
      await loseNoRequest('v3', async () => {
        await write(webOf('v3'))
        await h1.sh('cd shop; setsid starling compose up -d &> /dev/null & echo $! > pid')
        await eventually(h1, 'docker ps', /_shop-web-1/)
        await h1.sh('kill -9 -- -$(cat shop/pid)')
        await shop.run(h1, 'up -d')
      })
      assert.equal(await containersOn(h1), 'shop-web-1')
    })

    await t.test('a move, and an update by Compose 2', async () => {
      await loseNoRequest('v4', async () => {
        await shop.run(h1, `--cluster move web ${h2.host.name}`)
        await write(webOf('v4'))
        await shop.run(h2, 'up -d web')
      })
      assert.deepEqual([await containersOn(h1), await containersOn(h2)], ['', 'shop-web-1'])
    })

    const spread = { replicas: 3, placement: { max_replicas_per_node: 2 } }
    await t.test(
      'replicas that stop first take turns, and a bad version ends at the first',
      async () => {
        const deploy = { ...spread, update_config: { failure_action: 'rollback' } }
        await write(webOf('v4', spread))
        await shop.run(h1, '--cluster up -d')
        const versions = await loseNoRequest('v5', async () => {
          await write(webOf('v5', deploy))
          await shop.run(h1, '--cluster up -d')
          await write(webOf('bad', deploy))
          const { exitCode, stderr } = await shop.try(h1, '--cluster up -d')
          assert.equal(exitCode, 1, stderr)
          assert.doesNotMatch(stderr, new RegExp(`^${h2.host.name} .*web`, 'm'))
        })
        assert.deepEqual(versions, ['v4', 'v5'])
        const running = await Promise.all([h1, h2].map((host) => shop.services(host)))
        assert.equal(running.join().match(/web/g)?.length, 3)
      },
    )

    await t.test(
      'an unhealthy replica gets no requests, and all return after a power cut',
      async () => {
        await write(
          webOf('v5', { ...spread, endpoint_mode: 'dnsrr', update_config: { parallelism: 0 } }),
        )
        await shop.run(h1, '--cluster up -d')
        const count = (name: string) => `docker exec shop-front-1 getent hosts ${name} | wc -l`
        await eventually(h1, count('web'), /^3$/)
        await h2.sh('docker exec shop-web-1 touch /tmp/sick')
        for (const name of ['web', 'shop_web', 'tasks.web'])
          await eventually(h1, count(name), /^2$/)
        await h2.sh('docker exec shop-web-1 rm /tmp/sick')
        await h2.boot()
        await eventually(h2, 'docker ps', /healthy\)/)
        await eventually(h1, count('web'), /^3$/)
      },
    )

    await t.test('repeating a failed update takes no further replica down', async () => {
      const other = new ProjectFolder('retry', [h2])
      const deploy = { replicas: 2, update_config: {}, mode: 'replicated', labels: {} }
      await other.write({ services: { web: webOf('v1', deploy) } })
      await other.run(h2, 'up -d --wait')
      await other.write({ services: { web: webOf('bad', deploy) } })
      for (const expected of [/and the old one has gone/, /another replica .* is unhealthy/]) {
        assert.match((await other.try(h2, 'up -d')).stderr, expected)
        assert.equal(await h2.sh('docker ps -qf name=retry -f health=healthy | wc -l'), '1')
      }
      await other.run(h2, 'down -v')
    })

    await t.test(
      'an update waits for its delay, and watches a container for its monitor',
      async () => {
        const other = new ProjectFolder('paced', [h2])
        const write = (version: string, update_config: object, keys = {}) => {
          const deploy = { replicas: 2, update_config: { order: 'start-first', ...update_config } }
          return other.write({ services: { web: { environment: { version }, deploy, ...keys } } })
        }
        await write('v1', {})
        await other.run(h2, 'up -d')
        await write('v2', { delay: '6s' })
        await other.run(h2, 'up -d')
        const inspect = (format: string) => h2.sh(`docker inspect -f '${format}' paced-web-{1,2}`)
        const starts = (await inspect('{{.State.StartedAt}}')).split('\n').map(Date.parse)
        assert.ok(Math.max(...starts) - Math.min(...starts) >= 6_000)
        const before = await inspect('{{.Id}}')
        await write('v3', { monitor: '1m' }, { command: 'sleep 5', restart: 'no' })
        assert.match((await other.try(h2, 'up -d')).stderr, /exited .* the old one stays/)
        assert.equal(await inspect('{{.Id}}'), before)
        await other.run(h2, 'down')
      },
    )

    await t.test('down leaves no service that status would miss', async () => {
      await write(webOf('v6', { ...spread, update_config: { parallelism: 0 } }))
      await shop.run(h1, '--cluster up -d')
      assert.match(await h1.sh('starling services'), /web\.shop/)
      await shop.run(h1, '--cluster down')
      await eventually(h2, 'starling services', /^no container/)
      await eventually(h1, 'starling status --cluster', /^OK/)
    })
  }))
