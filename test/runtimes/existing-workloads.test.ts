/** Follows the guides for Docker and services on hosts with Docker 28 and ufw, and checks that what ran there before notices nothing. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dig, startDnsmasq } from '../../simulations/lab/dns.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { poll } from '../../simulations/lab/poll.ts'
import { withLab } from '../e2e/lab.ts'
import { DockerHost, makePackageAndImage } from './docker-host.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { adviceFor, eventually } from './machine.ts'
import { commandToIdentifyWebServer } from './names.ts'
import { testExamplesInServicesGuide } from './services.ts'

const guide = readCodeBlockFromGuide.bind(null, 'docs/guides/docker.md')
const linesByHand = (index: number): string =>
  readCodeBlockFromGuide('docs/reference/compose.md', 'Without starling compose', index)
const indented = (text: string): string => text.replace(/^/gm, '    ')
const nas = '192.0.2.50'
const outside = '192.0.2.80'

/** Its services have the names of containers on other hosts, and of a host on the LAN. */
const wiki = `
services:
  app: { image: nginx, restart: always, hostname: wiki-app }
  cache: { image: nginx, restart: always, hostname: wiki-cache }
  db: { image: nginx, restart: always, hostname: wiki-db }
networks:
  default:
    driver_opts: { com.docker.network.bridge.name: wiki0 }
`

/** A project with a network of its own, which has the default route, and a service that the shop has too. */
const blog = `
services:
  proxy:
    image: nginx
${indented(linesByHand(0))}
  web: { image: nginx, hostname: blog-web }
${linesByHand(1)}
`

async function startBystanders(host: DockerHost): Promise<void> {
  await host.write('/root/wiki/docker-compose.yml', wiki)
  const dnsmasq = 'dnsmasq -d --no-resolv --host-record=printer.home,192.0.2.9'
  await host.sh(`docker compose --project-directory wiki up -d
    docker run -d --name dns --restart always -p 53:53 -p 53:53/udp nginx ${dnsmasq}`)
}

/** Returns what the bystanders resolve and reach. */
async function seenBy(host: DockerHost, lan: LabHost): Promise<string[]> {
  const lookUps = 'for name in nas db.lan example.test; do getent ahostsv4 $name | head -1; done'
  const inApp = `${commandToIdentifyWebServer('cache')}; ${commandToIdentifyWebServer('db')}; musl-lookup nas.lan; ${lookUps}`
  const outputs = await Promise.all([
    ...[
      `docker exec wiki-app-1 sh -c '${inApp}'`,
      `docker exec dns sh -c '${lookUps}'`,
      lookUps,
    ].map(async (script) => (await host.tryScript(script)).stdout.replace(/ .*/g, '')),
    ...['+notcp', '+tcp'].map(async (transport) =>
      (await dig(lan, host.host.address, transport, 'printer.home')).answers.join(),
    ),
  ])
  return outputs.map((output) => output.trim().replaceAll('\n', ' '))
}

const found = `${nas} ${nas} ${outside}`
const usual = [`wiki-cache wiki-db ${nas} ${found}`, found, found, '192.0.2.9', '192.0.2.9']

/** Everything of the host that starling may change. */
const traces = `ip -brief link | grep -v ^veth | cut -d ' ' -f 1 | sort; ip route show proto 83; nft list tables | sort
  iptables-save | grep -ci starling || true; docker network ls --format {{.Name}}; ufw status; systemctl is-active starling || true`

test('starling is a guest', (t) =>
  withLab('guest', async (lab) => {
    const first = await lab.addHost()
    const second = await lab.addHost()
    const lan = await lab.addHost()
    const files = await makePackageAndImage(lab)
    await using _resolver = await startDnsmasq(lan, lan.address, [
      ...[`--host-record=nas.lan,db.lan,${nas}`, `--host-record=example.test,${outside}`],
      '--local=/#/',
    ])
    const [h1, h2] = await Promise.all([
      DockerHost.createOn(first, files),
      DockerHost.createOn(second, files),
    ])
    const onBoth = <T>(step: (host: DockerHost) => Promise<T>) => Promise.all([step(h1), step(h2)])
    await using _hosts = {
      [Symbol.asyncDispose]: async () => void (await onBoth((h) => h.remove())),
    }
    await onBoth(async (each) => {
      await each.host.ip(`route add default via ${lan.address}`)
      await each.write('/etc/resolv.conf', `search lan\nnameserver ${lan.address}\n`)
      await each.boot()
      await each.sh(`for image in nginx:80 redis:6379; do
        docker import -c "CMD trap exit TERM; httpd -f -p \${image#*:} -h /www & wait" stand-in.tar \${image%:*}; done`)
    })

    const follow = async (title: string): Promise<string> => {
      let printed = ''
      for (const line of guide(title).split('\n')) {
        printed = await (line.startsWith('h1#') ? h1 : h2).sh(line.slice('h1# '.length))
      }
      return printed
    }
    const assertUnharmed = async () => assert.deepEqual(await seenBy(h1, lan), usual)
    const awaitBystanders = async () => {
      await poll(async () => `${await seenBy(h1, lan)}` === `${usual}`, 30_000)
      await assertUnharmed()
    }
    const inWeb = 'docker exec shop-web-1'
    const idOf = (host: DockerHost, name: string) => host.sh(`docker ps -qf name=${name}`)
    /** Runs the advice that `status` gives for a problem, after which all must be well. */
    const fix = async (host: DockerHost, code: string): Promise<string> => {
      const advice = await adviceFor(host, code)
      await host.sh(advice)
      await eventually(host, 'starling status --json || true', new RegExp(`^(?!.*${code})`, 's'))
      return advice
    }

    await startBystanders(h1)
    await awaitBystanders()
    const before = await h1.sh(traces)

    await t.test('the guide connects web to db', async () => {
      await onBoth((each) => each.sh('apt install ./starling_*.deb'))
      const founded = await h1.sh('starling up --open-firewall')
      const joined = await h2.sh(/starling up --join .*/.exec(founded)?.[0] ?? 'false')
      assert.doesNotMatch(founded + joined, /daemon\.json/)
      // The agent reports a removal only if it has seen the network, and `up` does not wait for that.
      await eventually(h2, 'cat /var/lib/starling/docker-network', /^starling$/)
      await h2.sh('docker system prune -f')
      assert.equal(await fix(h2, 'docker-network-missing'), 'starling docker network starling')
      assert.equal(await follow('Without SSH'), 'web reaches db')
      assert.equal(await idOf(h1, 'shop-db'), '')
      await h2.sh(`docker run -d --name cache --network starling nginx
        docker run -d --name app --network starling --network-alias app.shop nginx httpd -f -p 8080 -h /www`)
      // The alias is also an outside name, which Docker now hides from those programs of the shop that ask it.
      const lookUpInDb = () =>
        h2.sh('docker exec shop-db-1 nslookup app.shop 127.0.0.11 | grep ^Name || true')
      assert.notEqual(await lookUpInDb(), '')
      const advice = await adviceFor(h2, 'compose-name-hidden')
      await h2.sh(advice.replace('in their folder, run', 'cd shop;'))
      assert.equal(await lookUpInDb(), '')
      await onBoth((each) => eventually(each, 'starling status'))
      await assertUnharmed()
    })

    await t.test('--dns alone gives plain names to glibc and musl', async () => {
      const address = await h2.sh('docker exec shop-db-1 hostname -i')
      const lookUps = 'for name in shop-db-1 db.shop.starling.internal example.test'
      const script = `${lookUps}; do musl-lookup $name; getent hosts $name | cut -d " " -f 1; done`
      const command = readCodeBlockFromGuide('docs/guides/names.md', 'Docker').replace(
        /IMAGE.*/,
        'nginx',
      )
      assert.deepEqual((await h1.sh(`${command} sh -c '${script}'`)).split('\n'), [
        ...[address, address, address, address, outside, outside],
      ])
    })

    await t.test("a container's own networks win, and projects stay apart", async () => {
      await h1.write('/root/blog/docker-compose.yml', blog)
      const compose = 'docker compose --project-directory blog'
      await h1.sh(`${compose} up -d`)
      const inProxy = 'docker exec blog-proxy-1'
      assert.equal(await h1.sh(`${inProxy} ${commandToIdentifyWebServer('web')}`), 'blog-web')
      // This lookup comes before Docker has reported the container to the agent.
      assert.equal(
        await h1.sh(`${compose} run --rm -T proxy ${commandToIdentifyWebServer('web')}`),
        'blog-web',
      )
      assert.equal(
        await h1.sh(`${inWeb} ${commandToIdentifyWebServer('web')}`),
        await idOf(h1, 'shop-web'),
      )
      assert.equal(
        await h1.sh(`${inProxy} ${commandToIdentifyWebServer('cache')}`),
        await idOf(h2, '^cache'),
      )
      await h1.sh('iptables -I INPUT -i br-+ -p udp --dport 53 -j DROP')
      await eventually(h1, 'starling status || true', /queries from br-.*\[dns-dropped]/s)
      await h1.sh('iptables -D INPUT 1')
      // The proxy gets answers, but not for the shop's db. Docker's own errors have other exit codes.
      await h1.sh(`${inProxy} getent hosts cache`)
      assert.equal((await h1.tryScript(`${inProxy} getent hosts db`)).exitCode, 2)
      await h1.sh(`${compose} stop web`)
      assert.equal(await h1.sh(`${inProxy} musl-lookup web`), '255.255.255.255')
      await h1.sh(`${compose} down`)
    })

    await t.test('the host resolves full names with the line for resolv.conf', async () => {
      const line = readCodeBlockFromGuide('docs/guides/names.md', 'On the host')
      await h1.sh(`sed -i '1i ${line}' /etc/resolv.conf`)
      const address = await h2.sh('docker exec app hostname -i')
      assert.equal(
        await h1.sh('getent hosts app.shop.starling.internal | cut -d " " -f 1'),
        address,
      )
      assert.match(await h1.sh('getent hosts example.test'), new RegExp(outside))
      await h1.sh('sed -i 1d /etc/resolv.conf')
    })

    await testExamplesInServicesGuide(t, [h1, h2], lan)
    await assertUnharmed()

    await t.test('after a reboot', async () => {
      await h1.boot()
      await awaitBystanders()
      await eventually(
        h1,
        `${inWeb} ${commandToIdentifyWebServer('db:6379')}`,
        new RegExp(await idOf(h2, 'shop-db')),
      )
      await eventually(h1, 'starling ip list --json | grep -c \'"address"\'', /^1$/)
      await eventually(h1, 'starling status')
      await assertUnharmed()
    })

    await t.test('while the agent is stopped, and when it returns', async () => {
      const withoutAgent = async () => {
        await h1.sh(
          'docker run -d --name gone --hostname box --network starling -l starling.address=auto -l starling.check=80 nginx',
        )
        await eventually(h1, 'starling names', /^gone /m)
        await h1.sh('systemctl stop starling')
        const removal = h1.sh('docker rm -f gone')
        await assertUnharmed()
        assert.equal(await h1.sh(`${inWeb} musl-lookup example.test`), outside)
        await removal
        await h1.sh('systemctl start starling')
        await eventually(h1, 'starling names; starling ip list', /^(?!.*gone)/s)
        await eventually(h1, 'starling services gone --forget')
      }
      const dockerFirst = async () => {
        await h2.sh(`docker rm -f cache app; systemctl stop docker; systemctl stop starling
          systemctl start docker; systemctl start starling`)
        assert.equal(await fix(h2, 'docker-containers-down'), 'docker start shop-db-1')
      }
      await Promise.all([withoutAgent(), dockerFirst()])
      await eventually(
        h1,
        `${inWeb} ${commandToIdentifyWebServer('db:6379')}`,
        new RegExp(await idOf(h2, 'shop-db')),
      )
    })

    await t.test('the former advice goes on working, and status says what to remove', async () => {
      await h2.sh('docker run -d --name cache --network starling nginx')
      const { dns } = JSON.parse(await h1.sh('starling status --json || true'))
      const former = { 'dns-search': [dns.domain, 'lan'], 'dns-opts': ['ndots:1'] }
      await h1.write('/etc/docker/daemon.json', JSON.stringify({ dns: dns.addresses, ...former }))
      const rule = 'allow in on wiki0 to any port 53'
      await h1.sh(`ufw ${rule}; systemctl stop docker; sleep 3`)
      assert.equal(await h1.sh('systemctl is-active docker || true'), 'inactive', 'nobody woke it')
      await h1.sh('systemctl start docker')
      await eventually(h1, 'starling status || true', /\[docker-dns-global].*"dns-opts"/s)
      await awaitBystanders()
      await h1.sh('docker stop shop-web-1')
      await assert.rejects(h1.sh('starling down'), /would lose their resolver/)
      await h1.sh(`rm /etc/docker/daemon.json; systemctl restart docker; ufw delete ${rule}`)
      await eventually(h1, 'starling status')
      await h2.sh('docker rm -f cache')
      await awaitBystanders()
    })

    await t.test('down refuses while containers run, and a dry run changes nothing', async () => {
      await assert.rejects(h2.sh('starling down'), /nothing was changed.*shop-db-1/)
      const running = await h1.sh(traces)
      assert.match(await h1.sh('starling down --dry-run'), /would remove network starling/)
      assert.equal(await h1.sh(traces), running)
    })

    await t.test('down leaves nothing, with or without a running agent', async () => {
      const [emptyH1, emptyH2] = guide('Remove')
        .replace(/^h\d# /gm, '')
        .split('\n')
      await h1.sh(`${emptyH1}; systemctl stop starling`)
      assert.match(await h1.sh('starling down'), /^cluster +left the cluster/m)
      assert.equal(await h1.sh(traces), before)
      assert.match(await h1.sh('starling down'), /^settings +kept [^\n]*\n?[^\n]*$/)
      await assertUnharmed()
      await eventually(h2, 'starling status', /0 other nodes/)
      await h1.boot()
      await awaitBystanders()
      assert.equal(await h1.sh(traces), before)

      assert.match(await h1.sh('starling up --open-firewall'), / 1 of 1 path passed the test/)
      await h2.sh(`${emptyH2}`)
      await onBoth((each) => each.sh('starling down --delete-settings'))
      const left =
        'find /etc /var/lib /run/docker -name "*starling*" -not -path "/var/lib/d[op]*" | sort'
      assert.equal(
        await h1.sh(`${left}; grep ^STARLING /etc/default/starling || true`),
        '/etc/default/starling\n/etc/ufw/applications.d/starling',
      )
      assert.equal(await h1.sh(traces), before)
      await assertUnharmed()
    })
  }))
