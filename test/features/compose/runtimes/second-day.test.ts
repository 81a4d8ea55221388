/** Tests what a project meets after its first `up`, on Docker 20.10 with Compose 2, and Docker 28 with Compose 5. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { adviceFor, eventually } from '../../../runtimes/machine.ts'
import { formHostPair } from './host-pair.ts'
import { ComposeLab, lanNamesake, outsideAddress } from './hosts.ts'
import { addressOf, ProjectFolder, serve } from './operator.ts'

const nginx = `echo 'user root; pid /tmp/pid; events {} http { access_log off; server { listen 81;
  location / { proxy_connect_timeout 3s; proxy_pass http://api; } } }' > /tmp/nginx.conf
  nginx -e /dev/null -c /tmp/nginx.conf`
const withoutProblem = (host: DockerHost, code: string) =>
  eventually(
    host,
    'starling status --json || true',
    new RegExp(`^(?!.*${code}).*"converged": true`, 's'),
  )

test('the second day of a project', (t) =>
  withLab('spread-second', async (lab) => {
    await using site = await ComposeLab.create(lab)
    const { h1, h2, name1, name2, onBoth, folder } = await formHostPair(site)

    await t.test('a service keeps its address, which nginx has resolved only once', async () => {
      const restart = 'always'
      await using shop = await folder('shop').write({
        services: { web: {}, api: { restart }, fixed: { restart, networks: ['a', 'default'] } },
        networks: { a: { ipam: { config: [{ subnet: '10.200.0.0/24' }] } } },
      })
      await Promise.all([shop.run(h2, 'up -d web'), shop.run(h1, 'up -d api fixed')])
      await shop.exec(h2, 'web', nginx)
      const addresses = () => addressOf(h1, 'shop-api-1 shop-fixed-1')
      const before = await addresses()
      const steps = [
        () => shop.run(h1, 'restart'),
        () => h1.sh('docker restart shop-api-1 shop-fixed-1'),
        () => h1.sh('docker stop shop-api-1 shop-fixed-1; docker start shop-fixed-1 shop-api-1'),
        () =>
          h1
            .sh("kill -9 $(docker inspect -f '{{.State.Pid}}' shop-api-1)")
            .then(() =>
              eventually(
                h1,
                "docker inspect -f '{{.RestartCount}} {{.State.Status}}' shop-api-1",
                /1 running/,
              ),
            ),
        () => shop.run(h1, 'up -d --force-recreate'),
        () => shop.run(h1, 'down').then(() => shop.run(h1, 'up -d')),
        () => h1.boot().then(() => eventually(h1, 'docker ps -q | wc -l', /2/)),
      ]
      for (const step of steps) {
        await step()
        assert.equal(await addresses(), before)
        await eventually(h2, 'docker exec shop-web-1 wget -qO- 127.0.0.1:81/cgi-bin/who')
      }
    })

    await t.test(
      'docker restart keeps the address of a container with a fixed MAC address',
      async () => {
        await onBoth(async (host) => {
          await host.sh(
            'docker run -d --name own --network starling --mac-address 02:00:00:00:00:07 stand-in',
          )
          const before = await addressOf(host, 'own')
          await host.sh('docker restart own')
          assert.equal(await addressOf(host, 'own'), before)
          await host.sh('docker rm -f own')
        })
      },
    )

    await t.test('COMPOSE_FILE in .env keeps that .env, and with it the data', async () => {
      await using shop = await folder('nested').write(
        { services: { db: { volumes: [`\${DATA:-/srv/empty}:/data`] } } },
        { path: 'deploy/compose.yml' },
      )
      await onBoth(async (host) => {
        await host.write(
          '/root/nested/.env',
          'COMPOSE_FILE=deploy/compose.yml\nDATA=/srv/db\nCOMPOSE_PROJECT_NAME=nested\n',
        )
        await host.sh('mkdir -p /srv/db; touch /srv/db/row')
        await shop.run(host, 'up -d --yes db')
        await shop.exec(host, 'db', 'ls /data/row')
        assert.match(await host.sh('docker compose ls'), /\/root\/nested\/deploy\/compose.yml$/)
      })
      // The variable would have another value with the override in it, and --file would lose the data.
      await shop.write(
        {
          services: {
            db: { environment: ['COMPOSE_FILE'], volumes: [`\${DATA:-/srv/empty}:/data`] },
          },
        },
        { path: 'deploy/compose.yml' },
      )
      await assert.rejects(
        shop.run(h1, 'up -d'),
        /nothing was changed, because Compose reads another project/,
      )
      await shop.run(h1, '-f deploy/compose.yml --env-file .env up -d')
      await shop.exec(h1, 'db', 'ls /data/row')
    })

    await t.test(
      '--compatibility keeps tiers apart, and a label that cannot be read confines',
      async () => {
        await using shop = await folder('old').write({
          services: { edge: {}, db: { networks: ['back'] }, job: { networks: ['back'] } },
          networks: { back: { internal: true } },
        })
        await Promise.all([
          shop.run(h1, '--compatibility up -d edge job'),
          shop.run(h2, '--compatibility up -d db'),
        ])
        const db = await addressOf(h2, 'old_db_1')
        await eventually(h1, `docker exec old_job_1 nc -w 1 ${db} 80 -e true`)
        await assert.rejects(shop.exec(h1, 'edge', `nc -w 1 ${db} 80 -e true`), /timed out/)
        await assert.rejects(
          shop.exec(h2, 'db', `nc -w 1 ${outsideAddress} 53 -e true`),
          /timed out/,
        )
        const callOutside = `nc -w 1 ${outsideAddress} 53 -e true`
        await h1.sh(
          'docker run -d --name unread --network starling --label starling.networks=nonsense stand-in',
        )
        await adviceFor(h1, 'label-wrong')
        await assert.rejects(h1.sh(`docker exec unread ${callOutside}`), /timed out/)
        await h1.sh('docker rm -f unread')
        await shop.exec(h1, 'edge', callOutside)
      },
    )

    await t.test('a starting internal service reaches no container without a project', async () => {
      await h2.sh('docker run -d --name open --network starling stand-in')
      const target = await addressOf(h2, 'open')
      const command = ['sh', '-c', `ping -c 20 -i 0.01 -w 1 ${target} & ${serve}`]
      await using shop = await folder('inner').write({
        services: {
          a: { command },
          b: { command, mac_address: '02:00:00:00:00:08' },
          c: { command },
        },
        networks: { default: { internal: true } },
      })
      await onBoth(async (host) => {
        await shop.run(host, 'up -d a b')
        await shop.run(host, 'restart')
        await host.sh(
          'cd inner; starling compose config c > /tmp/c.yml; docker compose -f /tmp/c.yml up -d',
        )
        await eventually(host, 'docker logs inner-c-1', /packets transmitted/)
      })
      const echoes = "docker exec open awk '/^Icmp: [0-9]/ { print $2 }' /proc/net/snmp"
      assert.equal(await h2.sh(echoes), '0')
      await h1.sh(`docker run --rm --network starling stand-in ping -c 1 -w 5 ${target}`)
      assert.notEqual(await h2.sh(echoes), '0')
      await h2.sh('docker rm -f open')
    })

    await t.test(
      "a service only on starling's network is apart from one only on the default one",
      async () => {
        await using shop = await folder('apart').write({
          services: {
            a: { networks: ['starling'] },
            b: {},
            both: { networks: ['default', 'starling'] },
          },
          networks: { starling: { external: true } },
        })
        await Promise.all([shop.run(h1, 'up -d a'), shop.run(h2, 'up -d b both')])
        await eventually(
          h2,
          'docker exec apart-both-1 sh -c "nc -w 1 a 80 -e true && nc -w 1 b 80 -e true"',
        )
        await assert.rejects(
          shop.exec(h1, 'a', `nc -w 1 ${await addressOf(h2, 'apart-b-1')} 80 -e true`),
          /timed out/,
        )
      },
    )

    await t.test(
      "a network keeps the default route, and with it the operator's rules",
      async () => {
        const network = (bridge: string, more = {}) => ({
          driver_opts: { 'com.docker.network.bridge.name': bridge },
          ...more,
        })
        await using shop = await folder('vpn').write({
          services: { a: { networks: ['fixed'] }, b: { networks: ['named'] } },
          networks: {
            fixed: network('br-fixed', { ipam: { config: [{ subnet: '10.201.0.0/24' }] } }),
            named: network('br-named'),
          },
        })
        await shop.run(h2, 'up -d')
        const callOutside = (service: string) =>
          shop.exec(h2, service, `nc -w 1 ${outsideAddress} 53 -e true`)
        await Promise.all(['a', 'b'].map(callOutside))
        await h2.sh(
          `nft 'table ip own { chain forward { type filter hook forward priority 0; iifname "br-*" ip daddr ${outsideAddress} drop; }; }'`,
        )
        await Promise.all(
          ['a', 'b'].map((service) => assert.rejects(callOutside(service), /timed out/)),
        )
        await h2.sh('nft delete table ip own')
        await assert.rejects(
          shop.run(h1, 'up -d a'),
          /nothing was changed, because the default route of a would lead past the network fixed/,
        )
      },
    )

    await t.test("a neighbour's names hide no other name", async () => {
      await onBoth(async (host) => {
        await using shop = await new ProjectFolder('shop', [host]).write({ services: { web: {} } })
        await using blog = await new ProjectFolder('blog', [host]).write({
          services: {
            site: { hostname: 'example.test' },
            files: { hostname: 'nas' },
            other: { hostname: 'nobody' },
          },
        })
        const lookUp = (name: string) =>
          shop.exec(host, 'web', `getent ahostsv4 ${name} | cut -d ' ' -f 1 | uniq`)
        await shop.run(host, 'up -d web')
        await assert.rejects(
          blog.run(host, 'up -d site'),
          /Docker would answer example.test with site/,
        )
        await blog.run(host, 'up -d --yes site files other')
        assert.deepEqual(await Promise.all(['example.test', 'nas', 'nobody'].map(lookUp)), [
          outsideAddress,
          lanNamesake,
          '',
        ])
      })
    })

    await t.test(
      "a container's changes to its files block no command, and the files go with it",
      async () => {
        await using shop = await folder('files').write({ services: { web: {} } })
        const files = () => h2.sh('cd /var/lib/starling; ls compose-files.* | xargs')
        await shop.run(h2, 'up -d')
        await shop.exec(h2, 'web', 'chmod 444 /etc/resolv.conf /etc/hosts; chown 7 /etc/hosts')
        await shop.run(h2, 'restart')
        await shop.exec(h2, 'web', `grep ${await addressOf(h2, 'files-web-1')} /etc/hosts`)
        await shop.run(h2, 'up -d --force-recreate')
        const before = await files()
        assert.equal(before.split(' ').length, 2)
        await shop.run(h2, 'run --rm -T web chmod 444 /etc/resolv.conf')
        await shop.run(h2, 'run --rm -T -v /etc/hosts:/etc/hosts:ro web true')
        await shop.run(h2, 'run --rm -d web sleep 1')
        await eventually(
          h2,
          'cd /var/lib/starling; ls compose-files.* | xargs',
          new RegExp(`^${before}$`),
        )
        await shop.run(h2, 'down')
        await assert.rejects(files())
      },
    )

    await t.test('a label that comes from an image speaks for no container', async () => {
      const mac = '06:53:4d:00:00:09'
      const label = { networks: [{ name: 'back', aliases: ['web'] }], hasLocalAliases: true, mac }
      await h1.write('/root/label', `LABEL starling.networks='${JSON.stringify(label)}'`)
      await h1.sh('docker import -c "$(cat label)" -c "CMD sleep 600" stand-in.tar copied')
      await using shop = await folder('copy').write({
        services: { web: { image: 'copied', stop_grace_period: '0s' } },
      })
      await h1.sh('cd copy; docker compose up -d')
      await shop.run(h1, 'up -d web')
      assert.notEqual(
        await h1.sh(
          "docker inspect -f '{{.NetworkSettings.Networks.starling.MacAddress}}' copy-web-1",
        ),
        mac,
      )
      assert.doesNotMatch(await h1.sh('cat /var/lib/starling/compose-projects'), new RegExp(mac))
    })

    await t.test('a container of run keeps its networks after its image is deleted', async () => {
      await h1.sh('docker import -c "CMD sleep 600" stand-in.tar deleted')
      // Docker 20.10 gives this MAC address to network a, so only the label tells the agent about the container.
      const job = { image: 'deleted', networks: ['a', 'back'], mac_address: '02:00:00:00:00:0a' }
      await using shop = await folder('once').write({
        services: { job, db: { networks: ['back'] } },
        networks: { a: { ipam: { config: [{ subnet: '10.200.0.0/24' }] } }, back: {} },
      })
      await shop.run(h2, 'up -d db')
      await shop.run(h1, 'run -d --name task job')
      // As after a restore from a backup, the agent has no record of which labels were the container's own.
      await h1.sh(`docker kill task; docker wait task; docker rmi -f $(docker images -q deleted)
        systemctl stop starling; rm /var/lib/starling/docker-labels
        systemctl start starling; starling status --wait; docker start task`)
      await eventually(
        h1,
        `docker exec task nc -w 1 ${await addressOf(h2, 'once-db-1')} 80 -e true`,
      )
    })

    await t.test('an external network is internal only while someone defines it so', async () => {
      await using shop = await folder('outer').write({
        services: { web: { networks: ['lent'] }, db: { networks: ['lent'] } },
        networks: { lent: { external: true } },
      })
      const callOutside = (host: DockerHost, service: string) =>
        shop.exec(host, service, `nc -w 1 ${outsideAddress} 53 -e true`)
      await h1.sh('docker network create --internal lent')
      await shop.run(h1, 'up -d web')
      await shop.run(h1, 'stop')
      await shop.run(h2, 'up -d db')
      await assert.rejects(callOutside(h2, 'db'), /timed out/)
      await shop.run(h1, 'down')
      await h1.sh('docker network rm lent; docker network create lent')
      await shop.run(h1, 'up -d')
      await callOutside(h1, 'web')
      await shop.run(h2, 'up -d')
      await callOutside(h2, 'db')
    })

    await t.test('a job that Docker retries has not failed until its last attempt', async () => {
      const job = (restart: string) => ({
        restart,
        command: ['sh', '-c', 'echo >> /tmp/runs; [ $(wc -l < /tmp/runs) = 5 ]'],
      })
      const after = (name: string) => ({
        depends_on: { [name]: { condition: 'service_completed_successfully' } },
      })
      await using shop = await folder('jobs').write({
        services: {
          old: job('on-failure'),
          new: job('on-failure:4'),
          brief: job('on-failure:2'),
          a: after('old'),
          b: after('new'),
          c: after('brief'),
        },
      })
      await Promise.all([shop.run(h1, 'up -d old b'), shop.run(h2, 'up -d new a')])
      assert.deepEqual(await onBoth((host) => shop.services(host)), ['b', 'a'])
      await Promise.all([
        shop.run(h1, 'up -d brief'),
        assert.rejects(shop.run(h2, 'up -d c'), /c needs brief, which has failed/),
      ])
    })

    await t.test("--remove-orphans removes a host's last service", async () => {
      await using shop = await folder('left').write({ services: { web: {}, a: {}, b: {} } })
      await Promise.all([shop.run(h1, 'up -d web'), shop.run(h2, 'up -d a')])
      await shop.write({ services: { web: {} } })
      await shop.run(h2, 'up -d')
      assert.equal(await shop.services(h2), 'a')
      await shop.run(h2, 'up -d --remove-orphans')
      assert.equal(await shop.services(h2, '-a'), '')
      await eventually(h1, 'cd left; starling compose ps 2>&1', /^(?!.*starling:)/s)
    })

    await t.test('status reports files that give a service different networks', async () => {
      const networks = { back: {} }
      await using shop = await folder('twice').write({ services: { web: {}, db: {} }, networks })
      await shop.write(
        { services: { web: {}, db: { networks: ['back'] } }, networks },
        { hosts: [h2] },
      )
      await Promise.all([shop.run(h1, 'up -d --yes web'), shop.run(h2, 'up -d --yes db')])
      await eventually(
        h1,
        'starling status --json || true',
        new RegExp(`gives db other networks here than on ${name2}`),
      )
      await shop.write({ services: { web: {}, db: {} }, networks })
      await shop.run(h2, 'up -d')
      await onBoth((host) => withoutProblem(host, 'compose-files-differ'))
    })

    await t.test(
      "a service's own resolver answers while the agent is down, and so do its neighbours",
      async () => {
        await using shop = await folder('dns').write({
          services: {
            web: { dns: [outsideAddress], networks: ['front', 'back'], links: ['db:sql'] },
            edge: { networks: ['front'] },
            spare: { networks: ['front'] },
            db: { networks: ['back'] },
          },
          networks: { front: {}, back: {} },
        })
        await shop.run(h1, 'up -d')
        await h1.sh('systemctl stop starling')
        try {
          const db = await addressOf(h1, 'dns-db-1')
          assert.equal(
            await shop.exec(h1, 'web', 'musl-lookup db; musl-lookup sql'),
            `${db}\n${db}`,
          )
          await eventually(
            h1,
            'docker exec dns-edge-1 musl-lookup example.test',
            new RegExp(outsideAddress),
          )
          assert.equal(
            await shop.exec(h1, 'web', 'musl-lookup example.test; musl-lookup private.test'),
            '192.0.2.81\n192.0.2.82',
          )
        } finally {
          await h1.sh('systemctl start starling; starling status --wait')
        }
      },
    )

    await t.test('a dependency on a dead host is called that', async () => {
      await using shop = await folder('dead').write({
        services: { web: { depends_on: ['db'] }, db: {} },
      })
      await shop.run(h1, 'up -d db')
      await eventually(h2, 'cd dead; starling compose ps 2>&1', new RegExp(`db is on ${name1}`))
      await h1.host.disconnect()
      try {
        await eventually(h2, 'cd dead; starling compose ps 2>&1', /which is down/)
        await assert.rejects(
          shop.run(h2, 'up -d --wait-timeout 1 web'),
          new RegExp(
            `to start on ${name1} \\(which is down\\).*whose host is down: bring ${name1} back`,
            's',
          ),
        )
      } finally {
        await h1.host.reconnect()
      }
    })
  }))
