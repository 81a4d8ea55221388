/** Tests that Compose's commands, options and signals keep their meaning, and that each says where things run. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { formHostPair } from './host-pair.ts'
import { ComposeLab } from './hosts.ts'
import { ProjectFolder } from './operator.ts'

test('the commands of Compose across two hosts', (t) =>
  withLab('spread-commands', async (lab) => {
    await using site = await ComposeLab.create(lab)
    const { h1, h2, name1, name2, onBoth, folder } = await formHostPair(site)

    await t.test(
      "a command names the host of another host's service, with Compose's exit code",
      async () => {
        await using shop = await folder('shop').write({
          services: { web: {}, db: { healthcheck: { test: 'true', interval: '1s' } } },
        })
        await Promise.all([shop.run(h1, 'up -d web'), shop.run(h2, 'up -d --wait db')])
        const table = new RegExp(
          `shop-web-1.*SERVICE +HOST +STATE +HEALTH\\s+db +${name2} +running +healthy`,
          's',
        )
        await eventually(h1, "cd shop; script -qec 'starling compose ps' /dev/null", table)
        const commands = [
          ...[
            'stop -t 1',
            'restart',
            'start',
            'logs -n 5',
            'kill -s HUP',
            'pause',
            'rm -f',
            'top',
            'ps',
            'down',
          ].map((each) => `${each} db`),
          ...[
            'exec -u root db true',
            'port db 80',
            'cp db:/www /tmp/www',
            '-p shop restart db',
            'ps -q',
          ],
        ]
        for (const words of commands) {
          const ours = await shop.try(h1, words)
          const plain = await h1.tryScript(`cd shop; docker compose ${words}`)
          assert.match(ours.stderr, new RegExp(`^starling: db is on ${name2},`, 'm'), words)
          assert.deepEqual(
            [words, ours.exitCode, ours.stdout],
            [words, plain.exitCode, plain.stdout],
          )
        }
        for (const words of ['restart web', 'restart', 'logs', 'up -d'])
          assert.doesNotMatch(await shop.run(h1, words), /starling:/, words)
        assert.equal(await shop.services(h2), 'db')

        await h1.sh('chmod 755 /root /root/shop; chmod 644 /root/shop/*')
        const asUser = (words: string) =>
          h1.tryScript(
            `cd shop; HOME=/tmp setpriv --reuid 65534 --regid 65534 --groups docker starling compose ${words}`,
          )
        for (const words of ['down web', 'down -v', 'up -d --force-recreate', 'restart']) {
          const { exitCode, stderr } = await asUser(words)
          assert.deepEqual(
            [exitCode, /^starling: .*socketGroup=docker\n$/.test(stderr)],
            [3, true],
            stderr,
          )
        }
        assert.equal(await shop.services(h1), 'web')
        await h1.sh('starling set socketGroup=docker')
        assert.equal((await asUser('up -d --force-recreate')).exitCode, 0)
      },
    )

    await t.test('the same command on each host starts a stack file', async () => {
      const on = (...constraints: string[]) => ({ placement: { constraints } })
      const networks = ['mesh']
      await using stack = await folder('stack').write({
        services: {
          db: {
            networks,
            deploy: { ...on(`node.hostname == ${name2}`), update_config: { order: 'start-first' } },
          },
          web: {
            networks,
            depends_on: ['db'],
            deploy: { replicas: 2, ...on(`node.hostname!=${name2}`) },
          },
          agent: { networks, volumes: ['/state'], deploy: { mode: 'global' } },
          anywhere: { networks },
        },
        networks: {
          mesh: { driver: 'overlay', attachable: true, name: 'mesh' },
        },
      })
      await onBoth((host) => stack.run(host, 'up -d'))
      const placed = await onBoth((host) => stack.services(host))
      assert.deepEqual(
        placed.map((each) => each.replace('anywhere ', '')),
        ['agent web web', 'agent db'],
      )
      assert.equal(placed.join().match(/anywhere/g)?.length, 1)
      await eventually(h1, 'docker exec stack-web-2 wget -qO- db/cgi-bin/who')
      assert.doesNotMatch(
        (await onBoth((host) => stack.run(host, 'up -d'))).join(),
        /starling:|Creat/,
      )
      assert.doesNotMatch(await h1.sh('starling status'), /separate data/)
    })

    await t.test('options that name services mean what they mean on one host', async () => {
      await using shop = await folder('flags').write({
        services: {
          migrate: { command: 'true' },
          worker: {},
          web: { depends_on: { migrate: { condition: 'service_completed_successfully' } } },
          test: { command: ['sh', '-c', 'exit 7'] },
          secret: { env_file: 'only-there.env', profiles: ['rare'] },
        },
      })
      await shop.run(h2, 'create migrate worker')
      await shop.run(h1, 'create web')
      await assert.rejects(
        shop.run(h2, 'up --wait --scale web=3 --scale worker=2'),
        /no host has test/,
      )
      assert.equal(await shop.services(h2), 'worker worker')
      await assert.rejects(
        shop.run(h2, 'up --exit-code-from web'),
        new RegExp(`web, which is on ${name1}`),
      )
      assert.equal((await shop.try(h1, 'up --attach worker --exit-code-from test')).exitCode, 7)
      for (const words of [
        'up --timeout',
        'up -d --pull',
        'run --entrypoint',
        'up -d nobody',
        'scale web',
      ])
        assert.equal(
          (await shop.try(h1, words)).exitCode,
          (await h1.tryScript(`cd flags; docker compose ${words}`)).exitCode,
          words,
        )
      await shop.run(h1, 'up -d --no-start --no-start=false web')
      assert.equal(await shop.services(h1), 'web')
      await h1.sh('cd /; starling compose -p flags restart')
      await using other = await folder('other').write({ services: { unrelated: {} } })
      assert.match(await other.run(h1, '-p flags restart web'), /flags-web-1 +Started/)
    })

    await t.test('an up that has failed halfway can be repeated', async () => {
      await using shop = await folder('half').write({
        services: { db: {}, api: { container_name: 'taken', depends_on: ['db'] } },
      })
      await h1.sh('docker create --name taken stand-in')
      await assert.rejects(shop.run(h1, 'up -d'), /already in use/)
      await h1.sh('docker rm taken')
      await shop.run(h1, 'up -d')
      assert.equal(await shop.services(h1), 'api db')
      await shop.run(h1, 'down api')
      await assert.rejects(shop.run(h1, 'up -d'), /no host has api/)
      assert.equal(await shop.services(h1), 'db')
    })

    await t.test(
      'a failed up does not take a service that another host has had since',
      async () => {
        await using shop = await folder('late').write({
          services: { web: {}, db: { container_name: 'taken', depends_on: ['web'] } },
        })
        await h1.sh('docker create --name taken stand-in')
        await assert.rejects(shop.run(h1, 'up -d'), /already in use/)
        await h1.sh('docker rm taken')
        await shop.run(h2, 'up -d --no-deps db')
        await eventually(h1, 'cd late; starling compose ps 2>&1', new RegExp(`db is on ${name2}`))
        await shop.run(h2, 'down db')
        await eventually(h1, 'cd late; starling compose ps 2>&1', /^(?!.*starling:)/s)
        await assert.rejects(shop.run(h1, 'up -d'), /no host has db/)
        assert.equal(await shop.services(h1), 'web')
      },
    )

    await t.test(
      'a service of another profile is no orphan, and any file that Compose runs is read',
      async () => {
        await using shop = await folder('kinds').write({
          services: {
            web: { build: { context: '.', ssh: ['key=/root/key'] } },
            db: { profiles: ['live'], container_name: 'store' },
            fake: { profiles: ['test'], container_name: 'store' },
          },
        })
        await Promise.all([shop.run(h1, 'up -d web'), shop.run(h2, 'up -d db')])
        await h2.write('/root/kinds/.env', 'COMPOSE_REMOVE_ORPHANS=1')
        await shop.run(h2, 'up -d')
        assert.equal(await shop.services(h2), 'db')
        await shop.write({ services: { web: {} } })
        await shop.run(h2, 'up -d')
        assert.equal(await shop.services(h2, '-a'), '')
      },
    )

    await t.test("users' text stays text", async () => {
      await onBoth(async (host) => {
        await using shop = await new ProjectFolder('text', [host]).write({
          services: {
            '-a': {
              networks: { default: { aliases: ['db:5432', 'a$$b', 'with space', 'né\u0085'] } },
            },
            b: {
              extra_hosts: ['x$$y=192.0.2.1'],
              dns_search: ['a$$b'],
              environment: { A: '$$HOME' },
            },
          },
        })
        await shop.run(host, 'up -d -- -a b')
        assert.match(
          await shop.exec(host, 'b', 'cat /etc/hosts /etc/resolv.conf; echo "$A"'),
          /\sx\$y\n.* a\$B\n.*\n\$HOME$/s,
        )
        assert.match(await host.sh('docker inspect text--a-1'), /starling.networks.*"a\$b\\"/)
        await host.sh(
          'cd text; starling compose config -o /tmp/text.yml; docker compose -f /tmp/text.yml config -q',
        )
      })
    })

    await t.test('a service may have a name that is too long for a file', async () => {
      const name = 'long'.repeat(75)
      await using shop = await new ProjectFolder('long', [h1, h2]).write({
        services: { [name]: { networks: { default: { aliases: ['short'] } } }, client: {} },
      })
      await shop.run(h1, `up -d ${name}`)
      await shop.run(h2, 'up -d client')
      await eventually(h2, 'docker exec long-client-1 wget -qO- short/cgi-bin/who')
      await shop.run(h1, `run --rm ${name} wget -qO- client/cgi-bin/who`)
      assert.doesNotMatch(await shop.run(h1, 'up -d'), /Recreate/)
    })

    await t.test('a signal reaches Compose once, whoever sends it', async () => {
      const command = [
        'sh',
        '-c',
        'trap "sleep 1; echo clean; exit" TERM; echo ready; sleep 600 & wait',
      ]
      await using shop = await folder('signals').write({ services: { web: { command } } })
      const outcomeOf = async (host: DockerHost, start: string, signal: string) => {
        await host.write(
          '/root/signal.sh',
          `set -m; cd /root/signals; ${start} up web > /tmp/out 2>&1 &
          until grep -qs ready /tmp/out; do sleep .1; done; ${signal}; wait $!; echo $?; rm /tmp/out`,
        )
        const code = await host.sh(
          host === h1 ? "script -qec 'bash /root/signal.sh' /dev/null" : 'bash /root/signal.sh',
        )
        return `${/\d+$/.exec(code)} ${await host.sh('docker logs signals-web-1 | tail -1; docker rm -f signals-web-1 > /dev/null')}`
      }
      await onBoth(async (host) => {
        for (const signal of ['kill -INT -$!', 'kill -TERM -$!'])
          assert.equal(await outcomeOf(host, 'starling compose', signal), '130 clean', signal)
        assert.equal(
          await outcomeOf(host, 'nohup starling compose', 'kill -HUP -$!; sleep 1; kill -INT -$!'),
          '130 clean',
        )
        assert.equal(
          await outcomeOf(
            host,
            'starling compose',
            'kill -INT $!; sleep 3; kill -KILL -$! 2> /dev/null',
          ),
          await outcomeOf(
            host,
            'docker compose',
            'kill -INT $!; sleep 3; kill -KILL -$! 2> /dev/null',
          ),
        )
      })
      assert.equal(await shop.services(h1), '')
    })

    await t.test(
      'a printed file grows with the number of services, and too many are refused',
      async () => {
        await using large = folder('large')
        const printFor = async (count: number) => {
          const services = Object.fromEntries(
            Array.from({ length: count }, (_, at) => [`s${at}`, {}]),
          )
          return (await large.write({ services })).run(h2, 'config | tee /tmp/large.yml | wc -c')
        }
        const small = Number(await printFor(100))
        const double = Number(await printFor(200))
        assert.ok(double < 2.1 * small, `${small} and ${double} bytes`)
        await h2.sh(
          'docker compose -f /tmp/large.yml up -d s0 s199; docker exec large-s0-1 wget -qO- s199/cgi-bin/who',
        )
        await printFor(501).then(assert.fail, (error) =>
          assert.match(error.message, /501 services, and a project may have 500/),
        )
      },
    )
  }))
