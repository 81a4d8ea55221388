/** Runs whole projects from one host, through Debian's sshd with its defaults. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { ComposeLab, formCluster } from './hosts.ts'
import { idle, ProjectFolder, serve } from './operator.ts'
import { addOperator, allowLogins } from './ssh.ts'

const on = ({ host }: DockerHost) => ({
  deploy: { placement: { constraints: [`node.hostname == ${host.name}`] } },
})
const healthcheck = { test: 'wget -qO- 127.0.0.1/cgi-bin/who', interval: '300ms', retries: 20 }

test('one host runs a project on three', (t) =>
  withLab('compose-cluster', async (lab) => {
    await using site = await ComposeLab.create(lab)
    const h1 = await site.boot('Docker 20.10', 2)
    const h2 = await site.boot('ufw', 5)
    const h3 = await site.boot('ufw', 5)
    const hosts = [h1, h2, h3] as const
    const [name1, name2, name3] = hosts.map(({ host }) => host.name)
    await formCluster(hosts)
    await allowLogins(h1, [h2, h3])
    await allowLogins(h2, [h3])
    // Only the host of the command has the file.
    const write = (name: string, file: Parameters<ProjectFolder['write']>[0]) =>
      new ProjectFolder(name, hosts).write(file, { hosts: [h1] })
    const whereabouts = (folder: ProjectFolder, flags = '') =>
      Promise.all(hosts.map((host) => folder.services(host, flags)))
    const assertRefused = async (folder: ProjectFolder, words: string, expected: RegExp) => {
      const listing = () => Promise.all(hosts.map((host) => host.sh('docker ps -aq')))
      const before = await listing()
      const { exitCode, stderr } = await folder.try(h1, `--cluster ${words}`)
      assert.match(stderr, expected)
      assert.equal(stderr.trim().split('\n').length, 1)
      assert.notEqual(exitCode, 0)
      assert.deepEqual(await listing(), before)
    }

    await t.test('the guide, on hosts that have neither the file nor the images', async () => {
      await h1.sh(`docker tag stand-in nginx
        docker commit -c 'CMD trap exit TERM; httpd -f -p 6379 & wait' $(docker create --name base stand-in) redis; docker rm base`)
      const follow = (title: string) =>
        readCodeBlockFromGuide('docs/guides/docker.md', title)
          .replace(/^h1# /gm, '')
          .replaceAll('h2', `${name2}`)
      const started = await h1.sh(`export DB_HOST=${name2}\n${follow('Start the application')}`)
      assert.match(
        started,
        new RegExp(`db +${name2} .*running.*\nweb +${name1} .*\nweb reaches db$`),
      )
      const operated = await h1.sh(`export DB_HOST=${name2}; cd forum\n${follow('Operate it')}`)
      assert.match(operated, new RegExp(`same\n.*\nweb +${name2} `, 's'))
      for (const host of hosts) assert.equal(await host.sh('docker ps -aq'), '')
    })

    await t.test('dependencies, files and builds follow a service to its host', async () => {
      await h1.sh(`mkdir -p shop/app; cd shop; printf 'old\\0' > password; chown 33:44 password; chmod 640 password
        echo one > app/version; printf 'FROM stand-in\\nCOPY version /www\\n' > app/Dockerfile; echo conf > conf; echo A=1 > variables`)
      await using shop = await write('shop', {
        services: {
          db: {
            ...on(h2),
            healthcheck,
            command: ['sh', '-c', `sleep 2; ${serve}`],
            secrets: ['password'],
            read_only: true,
          },
          migrate: {
            ...on(h3),
            command: 'sh -c "wget -qO- db/cgi-bin/who && sleep 1"',
            depends_on: { db: { condition: 'service_healthy' } },
          },
          web: {
            ...on(h2),
            image: 'shop-web',
            build: 'app',
            pull_policy: 'never',
            env_file: 'variables',
            configs: [{ source: 'conf', target: '/etc/a b.conf', mode: 0o400, uid: '7' }],
            depends_on: { migrate: { condition: 'service_completed_successfully' } },
          },
          local: { configs: [{ source: 'conf', mode: 0o600 }] },
        },
        secrets: { password: { file: 'password' } },
        configs: { conf: { file: 'conf' } },
      })
      assert.match(
        await shop.run(h1, '--cluster up --dry-run'),
        new RegExp(`3 +${name2} +up web +migrate on ${name3}`),
      )
      assert.deepEqual(await whereabouts(shop, '-a'), ['', '', ''])
      await shop.run(h1, '--cluster up -d')
      assert.deepEqual(await whereabouts(shop, '-a'), ['local', 'db web', 'migrate'])
      const timeOf = async (host: DockerHost, name: string, field: string) =>
        Date.parse(await host.sh(`docker inspect -f '{{.State.${field}}}' shop-${name}-1`))
      assert.ok(
        (await timeOf(h3, 'migrate', 'FinishedAt')) < (await timeOf(h2, 'web', 'StartedAt')),
      )
      const describe = (path: string) => `stat -c '%u:%g %a %s' '${path}'; head -c 3 '${path}'`
      assert.equal(await shop.exec(h2, 'db', describe('/run/secrets/password')), '33:44 640 4\nold')
      assert.equal(await shop.exec(h2, 'web', describe('/etc/a b.conf')), '7:0 400 5\ncon')
      assert.equal(await shop.exec(h1, 'local', describe('/conf')), '0:0 600 5\ncon')
      assert.equal(
        await h2.sh('docker export shop-db-1 | tar -xO run/secrets/password | wc -c'),
        '0',
      )

      const differing = async () =>
        (await shop.run(h1, '--cluster ps')).match(/^\w+(?=.* differs$)/gm)
      assert.equal(await differing(), null)
      await h1.sh('cd shop; echo new > password; echo A=2 > variables; echo two > app/version')
      assert.deepEqual(await differing(), ['db', 'web'])
      await shop.run(h1, '--cluster up -d --build')
      assert.equal(await differing(), null)
      assert.equal(await shop.exec(h2, 'web', 'cat /www/version'), 'two')
      assert.equal(await shop.exec(h2, 'db', 'cat /run/secrets/password'), 'new')
      assert.match(
        await h1.sh('starling compose --cluster ps'),
        new RegExp(`^shop +migrate +${name3} `, 'm'),
      )
      assert.match(
        await shop.run(h1, '--cluster logs'),
        new RegExp(`^${name3} +migrate-1 +\\| `, 'm'),
      )

      const hostile = `'a b; touch /pwned $(touch /pwned) "x'`
      assert.equal(
        await shop.run(h1, `--cluster exec -T web echo ${hostile}`),
        hostile.slice(1, -1),
      )
      assert.equal(
        await h1.sh(
          'cd shop; head -c 50M /dev/zero | starling compose --cluster exec -T web cat | wc -c',
        ),
        `${50 * 2 ** 20}`,
      )
      assert.equal((await shop.try(h1, `--cluster exec web sh -c 'exit 7'`)).exitCode, 7)
      assert.match((await shop.runInTerminal(h1, '--cluster exec web tty')).stdout, /\/dev\/pts/)
      const run = await shop.try(
        h1,
        `--cluster run --rm db sh -c 'cat /run/secrets/password; exit 3'`,
      )
      assert.deepEqual([run.stdout, run.exitCode], ['new\n', 3])

      await shop.run(h1, '--cluster stop')
      assert.deepEqual(await whereabouts(shop), ['', '', ''])
      assert.ok((await timeOf(h2, 'web', 'FinishedAt')) < (await timeOf(h2, 'db', 'FinishedAt')))
      await shop.run(h1, '--cluster start db local')
      const before = await timeOf(h2, 'db', 'StartedAt')
      await shop.run(h1, '--cluster restart db')
      assert.ok((await timeOf(h2, 'db', 'StartedAt')) > before)
      await shop.run(h1, '--cluster down')
      for (const host of hosts)
        assert.doesNotMatch(
          await host.sh('ls /var/lib/starling; docker ps -aq'),
          /\.file|^[0-9a-f]{12}$/m,
        )
    })

    await t.test('nothing changes if one host would refuse, or cannot be reached', async () => {
      await h1.sh('mkdir -p /srv/pages')
      await using shop = await write('checked', {
        services: { a: {}, b: on(h2), c: { ...on(h3), volumes: ['/srv/pages:/www:ro'] } },
      })
      await assertRefused(shop, 'up -d', new RegExp(`c mounts /srv/pages, which ${name3} lacks`))
      await h3.sh('test ! -e /srv/pages; mkdir -p /srv/pages; systemctl stop ssh')
      await assertRefused(shop, 'up -d', new RegExp(`cannot reach ${name3} .*refused`))
      await shop.run(h1, '--cluster up -d a b')
      await h3.sh('systemctl start ssh')
      await h1.sh(
        `cp .ssh/config config; sed -i s/${h3.host.address}/${h2.host.address}/ .ssh/config`,
      )
      await assertRefused(shop, 'up -d', new RegExp(`ssh ${name3} leads to another host`))
      // Without an entry, the node's address serves.
      await h1.sh(': > .ssh/config')
      await shop.run(h1, '--cluster up -d')
      await h1.sh('mv config .ssh/config')
      await h3.sh('systemctl stop ssh')
      const { stdout, exitCode } = await shop.try(h1, '--cluster ps')
      assert.match(stdout, new RegExp(`^c +${name3} .*running`, 'm'))
      assert.equal(exitCode, 1)
      await h3.sh('systemctl start ssh')
    })

    await t.test('services move, and data does not', async () => {
      const services = {
        db: { volumes: ['data:/data'] },
        app: {},
        side: { network_mode: 'service:app', command: idle },
      }
      await using shop = await write('moving', { services, volumes: { data: {} } })
      await shop.run(h1, `--cluster move db ${name2}`)
      await shop.run(h1, '--cluster up -d')
      await assertRefused(shop, `move app ${name2}`, /app must stay with side/)
      await shop.run(h1, `--cluster move app side ${name2}`)
      assert.deepEqual(await whereabouts(shop, '-a'), ['', 'app db side', ''])
      await assertRefused(shop, `drain ${name2}`, new RegExp(`data of db would stay on ${name2}`))
      await shop.write(
        { services: { ...services, db: { ...services.db, ...on(h3) } }, volumes: { data: {} } },
        { hosts: [h1] },
      )
      await assertRefused(shop, 'up -d', /data of db would stay/)
      await shop.run(h1, '--cluster up -d --yes')
      await shop.run(h1, `--cluster drain ${name2}`)
      assert.deepEqual(await whereabouts(shop, '-a'), ['app side', '', 'db'])
      await eventually(h1, 'docker exec moving-app-1 wget -qO- db/cgi-bin/who')
      const ports = ['8000:80']
      for (const name of ['before', 'renamed']) {
        await shop.write({ services: { [name]: { ports } } }, { hosts: [h1] })
        await shop.run(h1, '--cluster up -d --remove-orphans')
        assert.deepEqual(await whereabouts(shop, '-a'), [name, '', ''])
      }
      await h2.sh('docker run -d --name taken -p 8000:80 stand-in')
      assert.equal((await shop.try(h1, `--cluster move renamed ${name2}`)).exitCode, 1)
      await h2.sh('docker rm -f taken')
      assert.deepEqual(await whereabouts(shop, '-a'), ['renamed', '', ''])
    })

    await t.test('a stack starts no empty database while another host has the volume', async () => {
      const file = (keys: object) => ({
        services: { db: { volumes: ['data:/data'], ...keys } },
        volumes: { data: {} },
        networks: { default: { driver: 'overlay' } },
      })
      await using shop = await write('left', file(on(h3)))
      await h2.sh('docker volume create left_data')
      await assertRefused(
        shop,
        'up -d',
        new RegExp(`${name2} may have the data of db: name the host`),
      )
      await h3.sh('docker volume create left_data')
      await shop.write(file({}), { hosts: [h1] })
      await assertRefused(shop, 'up -d', /may have the data of db: choose with .* move db HOST/)
      await shop.run(h1, `--cluster move db ${name2}`)
      assert.deepEqual(await whereabouts(shop), ['', 'db', ''])
    })

    await t.test('a key that is added later is refused, and consent is needed once', async () => {
      const file = (deploy: object) => ({
        services: { web: { ports: ['8001:80'], deploy: { ...on(h2).deploy, ...deploy } } },
      })
      await using shop = await write('later', file({}))
      await shop.run(h1, '--cluster up -d')
      await shop.write(file({ update_config: { order: 'start-first' } }), { hosts: [h1] })
      await assertRefused(shop, 'up -d', /web has order: start-first, but would stop first/)
      await shop.run(h1, '--cluster up -d --yes')
      await shop.run(h1, '--cluster up -d')
      await assertRefused(shop, 'up -d --scale web=2', /web has replicas with published ports/)
      await shop.run(h1, '--cluster up -d --scale web=2 --yes')
      await h2.sh('docker rm -f later-web-1')
      await shop.run(h1, '--cluster up -d --scale web=2')
      await eventually(h1, `docker run --rm stand-in wget -qO- ${h2.host.address}:8001/cgi-bin/who`)
    })

    await t.test('jobs, pauses and signals work on another host', async () => {
      const job = { deploy: { ...on(h3).deploy, mode: 'replicated-job' }, command: 'echo done' }
      await using shop = await write('signals', { services: { web: on(h2), job } })
      for (let run = 0; run < 2; run += 1) await shop.run(h1, '--cluster up -d')
      assert.equal(await h3.sh('docker logs signals-job-1'), 'done\ndone')
      const state = `docker inspect -f '{{.State.Status}} {{.State.ExitCode}}' signals-web-1`
      await shop.run(h1, '--cluster pause web')
      assert.equal(await h2.sh(state), 'paused 0')
      await shop.run(h1, '--cluster unpause web')
      for (const command of ['exec', 'run --rm']) {
        const waits = `sh -c "trap \\"exit 9\\" INT; touch /tmp/waits; while :; do sleep 0.1; done"`
        await h1.sh(`cd signals; rm -f go code
          ({ until test -e go; do sleep 0.1; done; printf '\\3'; until test -e code; do sleep 0.1; done; } |
            { script -qec 'starling compose --cluster ${command} web ${waits}' /dev/null || echo $? > code; }) &> log &`)
        await eventually(h2, 'docker exec $(docker ps -ql) rm /tmp/waits')
        await h1.sh('touch signals/go')
        await eventually(h1, 'cat signals/code', /^9$/)
      }
      await shop.run(h1, '--cluster kill web')
      await eventually(h2, state, /^exited 137$/)
    })

    await t.test('another project of the same name is not replaced', async () => {
      await using shop = await write('twin', { services: { web: { environment: ['A=1'] } } })
      await shop.write({ services: { web: {} } }, { hosts: [h2] })
      await shop.run(h2, 'up -d')
      await eventually(h1, 'starling compose --cluster ps', /twin/)
      await assertRefused(shop, 'up -d', /has a project twin from another file/)
    })

    await t.test(
      'forty services take one login, and an interrupted up can be repeated',
      async () => {
        const names = Array.from({ length: 40 }, (_, at) => `s${at}`)
        await using many = await write('many', {
          services: Object.fromEntries(names.map((name) => [name, on(h2)])),
        })
        await h1.sh(
          'cd many; setsid starling compose --cluster up -d &> /dev/null & echo $! > /run/up.pid',
        )
        await eventually(h2, 'docker ps -aq', /./)
        await h1.sh('kill -9 -- -$(cat /run/up.pid)')
        await eventually(h2, '! pgrep -f "[d]ial-stdio"')
        await h1.sh(
          `printf '#!/bin/sh\\necho "$*" >> /run/logins; exec /usr/bin/ssh "$@"' > /usr/sbin/ssh; chmod +x /usr/sbin/ssh`,
        )
        await many.run(h1, '--cluster up -d')
        assert.equal(await many.services(h2), names.toSorted().join(' '))
        await many.run(h1, '--cluster down')
        assert.equal(await h1.sh('rm /usr/sbin/ssh; wc -l < /run/logins'), '2')
      },
    )

    await t.test('DOCKER_HOST acts on one host, and Ctrl-C stops its containers', async () => {
      await using shop = await write('remote', { services: { web: {} } })
      await h3.sh('docker network prune -f')
      await h1.sh(
        `cd remote; set -m; DOCKER_HOST=ssh://${name3} starling compose up &> log & echo $! > pid`,
      )
      await eventually(h3, 'docker exec remote-web-1 true')
      await h1.sh('kill -INT -- -$(cat remote/pid)')
      await eventually(h3, 'docker ps -a', /Exited/)
      await h1.sh(
        `docker context create there --docker host=ssh://${name3}; cd remote; DOCKER_CONTEXT=there starling compose start`,
      )
      assert.deepEqual(await whereabouts(shop), ['', '', 'web'])
    })

    await t.test(
      'a member of the group docker goes through a jump host, to an sshd without forwarding',
      async () => {
        await using shop = await write('member', { services: { web: on(h3) } })
        await h3.sh(`${addOperator}; echo echo welcome > /home/ops/.bashrc
        echo 'DisableForwarding yes' > /etc/ssh/sshd_config.d/hard.conf; systemctl restart ssh`)
        await h1.sh(
          `printf 'Host ${name3}\\n  User ops\\n  ProxyJump ${name2}\\n  RequestTTY force\\n' >> .ssh/config`,
        )
        await assertRefused(shop, 'up -d', /starling set socketGroup=docker/)
        await h3.sh('starling set socketGroup=docker')
        await shop.run(h1, '--cluster up -d')
        assert.deepEqual(await whereabouts(shop), ['', '', 'web'])
      },
    )
  }))
