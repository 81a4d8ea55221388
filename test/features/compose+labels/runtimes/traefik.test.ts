/** Follows the guide for shared labels with the real Traefik and Prometheus, while a client on the LAN keeps sending requests. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '../../../../simulations/lab/poll.ts'
import { withLab } from '../../../e2e/lab.ts'
import { type DockerHost, makeReleasedPackage } from '../../../runtimes/docker-host.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { adviceFor, eventually } from '../../../runtimes/machine.ts'
import { startRequests } from '../../../runtimes/requests.ts'
import { ComposeLab, formCluster } from '../../compose/runtimes/hosts.ts'
import { addressOf, ProjectFolder } from '../../compose/runtimes/operator.ts'
import {
  importProxyImages,
  listShared,
  proxiesGuide,
  saveProxyPrograms,
} from '../../labels/proxy-images.ts'

const socketMount = '/run/starling/shared/labels:/var/run:ro'
const dockersSocket = '/var/run/docker.sock:/var/run/docker.sock'
const traefik = { image: 'traefik:v3', command: '--providers.docker.exposedbydefault=false' }
const labelsOf = (name: string) => ({
  'traefik.enable': 'true',
  [`traefik.http.routers.${name}.rule`]: `Host(\`${name}\`)`,
})
const siteOf = (name: string) => ({ labels: labelsOf(name), expose: [80] })
const labelFlags = (name: string): string =>
  Object.entries(labelsOf(name))
    .map((label) => `-l '${label.join('=')}'`)
    .join(' ')

test('one Traefik serves the containers of all hosts', (t) =>
  withLab('shared-labels', async (lab) => {
    const released = await makeReleasedPackage(lab)
    await using site = await ComposeLab.create(lab)
    const h1 = await site.boot('ufw', 5, [await saveProxyPrograms(lab)])
    const h2 = await site.boot('Docker 20.10', 2, released ? [released] : [])
    const hosts = [h1, h2] as const
    await h2.sh('cp starling_*.deb own.deb')
    if (released) await h2.sh('mv released.deb starling_*.deb')
    await h1.sh(importProxyImages)
    for (const host of hosts) await host.sh('docker tag stand-in nginx')
    await formCluster(hosts)

    const runGuideLine = (line: string) =>
      (line.startsWith('h1#') ? h1 : h2).sh(line.slice('h1# '.length))
    const requestsFor = (name: string, port = 80) =>
      startRequests(
        site.router,
        `http://${h1.host.address}:${port}/${name.includes('.') ? '' : 'cgi-bin/who'}`,
        name,
      )
    const webOn = (host: DockerHost) => host.sh('docker ps -qf name=sites-web')
    const waitForBothBackends = async (requests: Awaited<ReturnType<typeof requestsFor>>) => {
      for (const host of hosts) await requests.waitForResult(`200 ${await webOn(host)}`)
    }
    const loseNoRequest = async (steps: readonly (() => Promise<unknown>)[]): Promise<void> => {
      await using requests = await requestsFor('web.example.com')
      for (const step of steps) {
        await step()
        await waitForBothBackends(requests)
      }
      await requests[Symbol.asyncDispose]()
      assert.deepEqual(
        requests.answers.filter(({ text }) => !text.startsWith('200 ')),
        [],
      )
      t.diagnostic(`${requests.answers.length} requests`)
    }
    const waitUntilServed = async (name: string, port = 80): Promise<void> => {
      await using requests = await requestsFor(name, port)
      await requests.waitForResult('200 ')
    }

    await t.test('beside a host that shares no labels', async () => {
      await h1.sh(proxiesGuide('By labels'))
      await h1.sh(`docker run -d --name early --network starling ${labelFlags('early')} stand-in`)
      await eventually(h1, listShared, /^early$/)
      await eventually(
        h1,
        'starling status',
        /labels +traefik: 1 container; shareLabels is off on h/,
      )
      await eventually(h2, 'starling status --cluster')
      await h1.sh('docker rm -f early')
    })

    const skip = !released && 'the released version is not in the history of this clone'
    await t.test('that host has the latest release, and is upgraded', { skip }, async () => {
      await h2.sh('dpkg -i own.deb; starling status --wait')
    })

    await t.test(
      "up says how a Traefik with Docker's socket can see another host's labels",
      async () => {
        await using blog = await new ProjectFolder('blog', hosts).write({
          services: { web: siteOf('blog') },
        })
        await using edge = await new ProjectFolder('edge', hosts).write({
          services: { proxy: { ...traefik, volumes: [dockersSocket] } },
        })
        assert.doesNotMatch(await edge.run(h1, 'up -d'), /shareLabels/)
        assert.doesNotMatch(await blog.run(h2, 'up -d'), /shareLabels/)
        const advice = await eventually(
          h1,
          'cd edge; starling compose up -d 2>&1 | grep shareLabels',
        )
        assert.ok(
          advice.includes(proxiesGuide('By labels')) && advice.includes(socketMount),
          advice,
        )
      },
    )

    await t.test(
      "a Traefik with Docker's socket calls a member on their common network",
      async () => {
        await h1.sh('docker network create proxy')
        const networks = { proxy: { external: true } }
        await using edge = await new ProjectFolder('edge', hosts).write({
          services: {
            proxy: { ...traefik, volumes: [dockersSocket], ports: ['81:80'], networks: ['proxy'] },
          },
          networks,
        })
        // Traefik picks a network for each container, so all eight are hardly ever right by chance.
        await using blog = await new ProjectFolder('blog', hosts).write({
          services: { web: { ...siteOf('blog'), networks: ['default', 'proxy'], scale: 8 } },
          networks,
        })
        await blog.run(h1, 'up -d')
        await h1.sh(`docker compose --project-directory ${edge.name} up -d`)
        await waitUntilServed('blog', 81)
        await using requests = await requestsFor('blog', 81)
        await until(
          'each container has answered',
          () => new Set(requests.answers.map(({ text }) => text)).size >= 8,
        )
        await requests[Symbol.asyncDispose]()
        assert.ok(requests.answers.every(({ text }) => text.startsWith('200 ')))
      },
    )

    await t.test("the guide's example", async () => {
      await h2.sh(proxiesGuide('By labels'))
      assert.equal(proxiesGuide('By labels', 1), `volumes: [${socketMount}]`)
      for (const line of proxiesGuide('Try it').split('\n')) await runGuideLine(line)
      await using requests = await requestsFor('web.example.com')
      await waitForBothBackends(requests)
      for (const host of hosts) assert.equal(await host.sh(listShared), 'sites-web-1 sites-web-1')
    })

    await t.test('replacing the replicas loses no request', () =>
      loseNoRequest(
        proxiesGuide('Update without losing requests')
          .split('\n')
          .map((line) => () => runGuideLine(line)),
      ),
    )

    await t.test('nor does a restart, a crash or an upgrade of either agent', () =>
      loseNoRequest([
        ...hosts.flatMap((host) => [
          () => host.sh('systemctl restart starling'),
          async () => {
            await host.sh('systemctl kill -s KILL starling')
            await eventually(host, 'starling status --wait')
          },
        ]),
        () => h1.sh('dpkg -i starling_*.deb'),
        () => h2.sh('dpkg -i own.deb'),
        // Traefik has read the list again once it serves a new site.
        async () => {
          await h2.sh(
            `docker run -d --name late --network starling --expose 80 ${labelFlags('late')} stand-in`,
          )
          await waitUntilServed('late')
          await h2.sh('docker rm -f late')
        },
      ]),
    )

    await t.test(
      'an agent that starts just after a restart of a container keeps it listed',
      async () => {
        await h2.sh('docker restart -t 0 sites-web-1')
        await eventually(h2, listShared, /^sites-web-1 sites-web-1$/)
        await h2.sh('systemctl restart starling')
        // The agent has handled Docker's earlier events once it lists a later container.
        await h2.sh(`docker run -d --name late --network starling ${labelFlags('late')} stand-in`)
        assert.equal(await eventually(h1, listShared, /late/), 'late sites-web-1 sites-web-1')
        await h2.sh('docker rm -f late')
      },
    )

    await t.test(
      'status says on both hosts that isolation shuts Traefik out, and its advice helps',
      async () => {
        await using blog = await new ProjectFolder('blog', hosts).write({
          services: { web: siteOf('blog'), db: { labels: { 'traefik.enable': 'false' } } },
        })
        await blog.run(h2, 'up -d')
        const [advice = ''] = await Promise.all(
          hosts.map((host) => adviceFor(host, 'labels-reader-refused')),
        )
        const [, caller] =
          /starling\.allow=(\S+) to blog-web-1$/.exec(advice) ?? assert.fail(advice)
        await blog.write({
          services: {
            web: { ...siteOf('blog'), labels: { ...labelsOf('blog'), 'starling.allow': caller } },
          },
        })
        await blog.run(h2, 'up -d')
        await waitUntilServed('blog')
        for (const host of hosts) await eventually(host, 'starling status')
      },
    )

    await t.test(
      'under plain Compose, Prometheus finds its targets, and sees no other labels',
      async () => {
        for (const host of hosts) await host.sh('starling set shareLabels=traefik,prometheus')
        const byHand = (index: number) =>
          readCodeBlockFromGuide('docs/reference/compose.md', 'Without starling compose', index)
        const indented = byHand(0).replace(/^/gm, '    ')
        await h1.write(
          '/root/watch/prometheus.yml',
          `global: { scrape_interval: 1s }\n${proxiesGuide('Prometheus')}`,
        )
        await h1.write(
          '/root/watch/compose.yaml',
          `services:\n  prometheus:\n    image: prometheus\n    command: --config.file /etc/p.yml --storage.tsdb.path /tmp/data\n    volumes: [./prometheus.yml:/etc/p.yml, ${socketMount}]\n${indented}\n${byHand(1)}`,
        )
        await h2.write(
          '/root/app/compose.yaml',
          `services:\n  api:\n    image: stand-in\n    expose: [80]\n    environment: [TOKEN=hidden]\n    labels: [prometheus.job=api, other=hidden, starling.allow=watch]\n${indented}\n${byHand(1)}`,
        )
        await h2.sh('docker compose --project-directory app up -d')
        await h1.sh('docker compose --project-directory watch up -d')
        const targets = await eventually(
          h1,
          'docker exec watch-prometheus-1 wget -qO- 127.0.0.1:9090/api/v1/targets',
          /404 Not Found/,
        )
        assert.deepEqual(
          JSON.parse(targets).data.activeTargets.map(({ labels }: { labels: object }) => labels),
          [{ instance: `${await addressOf(h2, 'app-api-1')}:80`, job: 'api', host: h2.host.name }],
        )
        const client = 'docker -H unix:///run/starling/shared/labels/docker.sock'
        assert.doesNotMatch(await h1.sh(`${client} inspect app-api-1`), /hidden|config_files/)
        assert.match((await h1.tryScript(`${client} stop app-api-1`)).stderr, /read-only/)
        assert.equal(
          await h1.succeeds('setpriv --reuid 1000 --clear-groups ls /run/starling/shared/labels'),
          false,
        )
        await h1.sh('docker compose --project-directory watch down -t 0')
        await h2.sh('docker compose --project-directory app down -t 0')
      },
    )

    await t.test("Traefik serves nothing that it would refuse on Docker's socket", async () => {
      const run = (name: string, flags: string) =>
        h2.sh(`docker run -d --name ${name} --network starling --expose 80 ${flags} stand-in`)
      await run('internal', `${labelFlags('internal')} -l zone=internal`)
      await run('scraped', '-l prometheus.job=api')
      await run('public', `${labelFlags('public')} -l owner=sales`)
      const routed = async (name: string) => {
        await using requests = await requestsFor(name, 82)
        await until('Traefik answers', () => requests.answers.length > 0)
        return requests.answers.some(({ text }) => !text.startsWith('404 '))
      }
      await h1.write(
        '/root/traefik.yml',
        "providers: { docker: { constraints: '!Label(`zone`, `internal`)' } }",
      )
      for (const [option, flags] of [
        ['-v /root/traefik.yml:/etc/traefik/traefik.yml', ''],
        ['', "'--providers.docker.constraints=!Label(`zone`, `internal`)'"],
      ]) {
        await h1.sh(
          `docker run -d --name picky --network starling -p 82:80 -v ${socketMount} ${option} traefik:v3 ${flags}`,
        )
        await waitUntilServed('public', 82)
        assert.deepEqual([await routed('internal'), await routed('scraped')], [false, false])
        assert.match(await adviceFor(h1, 'labels-withheld'), /shareLabels=\S+,zone$/)
        await h1.sh('docker rm -f picky')
      }
      await h2.sh('docker rm -f internal scraped public')
    })

    await t.test("a service may use another's network, or its host's", async () => {
      const onPort = (name: string, port: number, network_mode: string, bind = '') => ({
        network_mode,
        command: ['sh', '-c', `trap exit TERM; httpd -f -p ${bind}${port} -h /www & wait`],
        labels: {
          ...labelsOf(name),
          [`traefik.http.services.${name}.loadbalancer.server.port`]: `${port}`,
        },
      })
      await using media = await new ProjectFolder('media', hosts).write({
        services: {
          vpn: { labels: { 'starling.allow': 'sites' } },
          films: onPort('films', 81, 'service:vpn'),
          music: onPort('music', 82, 'service:vpn'),
          home: onPort('home', 83, 'host'),
        },
      })
      await media.run(h2, 'up -d')
      for (const name of ['films', 'music', 'home']) await waitUntilServed(name)
      {
        await using requests = await requestsFor('films')
        await h2.sh('systemctl restart starling; docker stop media-music-1')
        await eventually(h1, listShared, /^media-films-1 media-home-1 sites/)
        await requests[Symbol.asyncDispose]()
        assert.deepEqual(
          requests.answers.filter(({ text }) => !text.startsWith('200 ')),
          [],
        )
      }
      await eventually(h2, 'starling status', /^OK(?!.*labels-off-network)/s)
      await h2.sh('docker stop -t 0 media-vpn-1')
      await eventually(h1, listShared, /^media-home-1 sites/)

      await using near = await new ProjectFolder('near', hosts).write({
        services: {
          app: onPort('near', 84, 'host', '127.0.0.1:'),
          proxy: {
            ...traefik,
            command: `${traefik.command} --entrypoints.web.address=:85`,
            network_mode: 'host',
            volumes: [socketMount],
          },
        },
      })
      await h1.sh('docker stop sites-traefik-1')
      await near.run(h1, 'up -d')
      await eventually(
        h1,
        'docker exec near-app-1 wget -qO- --header Host:near 127.0.0.1:85/cgi-bin/who',
      )
      await h1.sh('docker start sites-traefik-1')
    })

    await t.test(
      'labels are shared although the image has gone before they were selected',
      async () => {
        await h2.sh(`docker import -c 'CMD sleep inf' -c 'LABEL vendor=x' stand-in.tar rebuilt
        docker run -d --name orphan --network starling -l kuma.on=1 rebuilt`)
        await eventually(h2, 'grep vendor /var/lib/starling/docker-labels')
        await h2.sh(`docker stop -t 0 orphan; docker rmi -f rebuilt; docker start orphan
        starling set shareLabels=traefik,prometheus,kuma`)
        await eventually(h2, listShared, /orphan/)
        await h2.sh('docker rm -f orphan')
      },
    )

    await t.test('status says that the socket has too many clients', async () => {
      await h2.sh(`/usr/lib/starling/bin/node -e "for (let at = 0; at < 300; at++)
        net.connect('/run/starling/shared/labels/docker.sock').on('close', () => process.exit()).on('error', () => {})"`)
      await adviceFor(h2, 'labels-socket-full')
      await h2.sh('systemctl restart starling')
    })

    await t.test('status names what is not shared, and readers that cannot work', async () => {
      await h2.sh(`docker import -c 'CMD sleep inf' -c 'LABEL traefik.enable=true' stand-in.tar labelled
        docker run -d --name inherits --network starling labelled
        docker run -d --name long --network starling -l traefik.x=${'x'.repeat(8_192)} stand-in
        docker run -d --name elsewhere ${labelFlags('elsewhere')} -v ${socketMount} stand-in
        docker run -d --name file --network host -v /run/starling/shared/labels/docker.sock:/docker.sock stand-in sleep inf`)
      for (const text of [
        /sees inherits/,
        /labels of elsewhere are not/,
        /labels of long/,
        /elsewhere reads/,
        /file mounts/,
      ])
        await eventually(h2, 'starling status --json || true', text)
      assert.equal(await h1.sh(listShared), 'sites-web-1 sites-web-1')
      await h2.sh('docker rm -f inherits long elsewhere file')
      await eventually(h2, 'starling status')
    })

    await t.test(
      "a dead host's containers leave with its routes, and return after its boot",
      async () => {
        await h2.host.disconnect()
        await eventually(h1, 'ip route show proto 83', /unreachable/)
        assert.equal(await h1.sh(listShared), 'sites-web-1')
        await h2.boot()
        await h2.host.reconnect()
        await using requests = await requestsFor('web.example.com')
        await waitForBothBackends(requests)
      },
    )

    await t.test(
      "Traefik's host serves its own site while it waits for the other after a power cut",
      async () => {
        await h2.host.disconnect()
        await h1.boot()
        await waitUntilServed('web.example.com')
        assert.match(await h1.sh('starling status || true'), /waiting for the whole list/)
        await h2.host.reconnect()
        await using requests = await requestsFor('web.example.com')
        await waitForBothBackends(requests)
      },
    )

    await t.test('a host that stops sharing leaves the list, and keeps no labels', async () => {
      await h2.sh('cd /run/starling/shared/labels; rm docker.sock; mkdir -p docker.sock/x')
      await adviceFor(h2, 'labels-socket-failed')
      await h2.sh('rm -r /run/starling/shared/labels/docker.sock; systemctl restart starling')
      await h2.sh('starling set --unset shareLabels')
      await eventually(h1, listShared, /^sites-web-1$/)
      await eventually(h2, '! grep -s example.com /var/lib/starling/docker-labels')
      assert.equal(await h2.succeeds('ls /run/starling/shared/labels/docker.sock'), false)
    })
  }))
