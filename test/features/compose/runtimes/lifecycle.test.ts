/** Takes one project through its life on two hosts: Docker 20.10 with Compose 2, and Docker 28 with Compose 5 and ufw. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, until, withLab } from '../../../e2e/lab.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { adviceFor, eventually } from '../../../runtimes/machine.ts'
import { ComposeLab, formCluster, lanNamesake, outsideAddress } from './hosts.ts'

const serve = 'trap exit TERM; httpd -f -p 0.0.0.0:80 -h /www & wait'
/** db and migrate call the outside as their first act. The dependencies lead from h2 to h1 and back. */
const callOutside = `ping -c 20 -i 0.01 -w 1 ${outsideAddress} > /dev/null 2>&1 &`
const shop = `
x-base: &base { image: stand-in, restart: unless-stopped }
services:
  db:
    <<: *base
    networks: { back: { aliases: [db.example.org] } }
    command: [sh, -c, "${callOutside} ${serve}"]
    environment: { PASSWORD: "\${PASSWORD}" }
    healthcheck: { test: test -e /data/ready, interval: 1s, start_period: 10m }
    volumes: [data:/data, /anonymous]
  migrate:
    image: stand-in
    networks: [back]
    command: [sh, -c, "${callOutside} wget -qO- db.example.org/cgi-bin/who"]
    depends_on: { db: { condition: service_healthy } }
  worker:
    <<: *base
    networks: [back]
    depends_on: { migrate: { condition: service_completed_successfully } }
  web: { <<: *base, networks: [front, back], depends_on: [worker] }
  edge: { <<: *base, networks: [front] }
  side: { image: stand-in, network_mode: "service:db", profiles: [debug] }
networks: { front: {}, back: { internal: true } }
volumes: { data: {} }
`
const secret = 'correct-horse'

const compose = (host: DockerHost, words: string): Promise<string> =>
  host.sh(`cd shop; starling compose ${words} 2>&1`)
const running = (host: DockerHost): Promise<string> =>
  host.sh('docker ps --format {{.Names}} | sort | xargs')
const call = (from: string, to: string): string =>
  `docker exec shop-${from}-1 wget -qO- ${to}/cgi-bin/who`

/** Returns what glibc and musl answer in a service's container. Rejects if a lookup cannot run. */
async function lookUp(host: DockerHost, service: string, name: string): Promise<string[]> {
  const ask = async (program: string, exitCodeIfUnknown: number): Promise<string> => {
    const script = `${program} ${name} || { [ $? = ${exitCodeIfUnknown} ] && echo unknown; }`
    const answer = await host.sh(`docker exec shop-${service}-1 sh -c '${script}'`)
    return answer.split(/\s/)[0] ?? ''
  }
  return [await ask('getent ahosts', 2), await ask('musl-lookup', 1)]
}

test('a project across two hosts', (t) =>
  withLab('spread-life', async (lab) => {
    await using site = await ComposeLab.create(lab, ['db'])
    const h1 = await site.boot('Docker 20.10', 2)
    const h2 = await site.boot('ufw', 5)
    const onBoth = <T>(step: (host: DockerHost) => Promise<T>) => Promise.all([step(h1), step(h2)])
    await formCluster([h1, h2])
    await onBoth((each) => each.write('/root/shop/compose.yaml', shop))
    await onBoth((each) => each.write('/root/shop/.env', `PASSWORD=${secret}\n`))
    await runShellCommand(
      site.router,
      `nft 'table ip seen { chain input { type filter hook input priority 0; ip daddr ${outsideAddress} counter; }; }'`,
    )
    const listSeen = () => runShellCommand(site.router, 'nft list table ip seen')
    await h2.sh(`echo > /dev/udp/${outsideAddress}/9`)
    await until("the router counts a host's packet", async () =>
      /packets 1 /.test(await listSeen()),
    )
    const assertNothingEscaped = async () => assert.match(await listSeen(), /packets 1 /)
    await h2.sh(
      'cd shop; docker compose up -d db; docker exec shop-db-1 touch /data/row /anonymous/row',
    )
    const assertDataStayed = () => h2.sh('docker exec shop-db-1 ls /data/row /anonymous/row')

    await t.test('is refused with isolate=off, with the command that helps', async () => {
      await h1.sh('starling set isolate=off')
      const { exitCode, stderr } = await h1.tryScript('cd shop; starling compose up -d web')
      assert.equal(exitCode, 1)
      assert.equal(await h1.sh('docker ps -aq'), '')
      await h1.sh(/run (starling set .*)\n$/.exec(stderr)?.[1] ?? assert.fail(stderr))
      await onBoth((each) => eventually(each, 'cd shop; starling compose config'))
    })

    await t.test(
      'gives up on a missing dependency, which is not looked for on the LAN',
      async () => {
        await assert.rejects(
          compose(h1, 'up -d --wait-timeout 1 migrate web edge'),
          /waiting for db to be healthy.*migrate needs db, which plain Compose runs: .* up -d db; web needs worker, which no host has: .* up -d worker\n/s,
        )
        assert.equal(await running(h1), 'shop-edge-1')
        assert.deepEqual(await lookUp(h1, 'edge', 'db.lan'), [lanNamesake, lanNamesake])
        assert.deepEqual(await lookUp(h1, 'edge', 'db'), ['unknown', 'unknown'])
        await assert.rejects(compose(h1, 'up -d side'), /network_mode ties side to the host of db/)
      },
    )

    await t.test('starts in the order of its dependencies, and keeps its data', async () => {
      const starts = onBoth((each) => compose(each, 'up -d'))
      await eventually(h2, 'docker ps -f network=starling', /shop-db-1/)
      assert.deepEqual(await onBoth(running), ['shop-edge-1', 'shop-db-1'])
      await h2.sh('docker exec shop-db-1 touch /data/ready')
      await starts
      assert.deepEqual(await onBoth(running), ['shop-edge-1 shop-web-1', 'shop-db-1 shop-worker-1'])
      assert.equal(await h1.sh('docker logs shop-migrate-1 | wc -l'), '1')
      await assertDataStayed()
      await onBoth((each) => eventually(each, 'starling status'))
    })

    await t.test(
      'is not recreated by a second up, and leaves no secret or file behind',
      async () => {
        const before = await onBoth((each) => each.sh('docker ps -aq'))
        await onBoth((each) => compose(each, 'up -d'))
        assert.deepEqual(await onBoth((each) => each.sh('docker ps -aq')), before)
        // During a health check, runc has the container's variables in a file.
        assert.equal(
          await h2.sh(
            `grep -rl --exclude='runc-*' ${secret} /var/lib/starling /run/starling /tmp || ls -A shop | xargs`,
          ),
          '.env compose.yaml',
        )
      },
    )

    await t.test(
      'keeps an internal service from the outside, and from the other addresses of its host',
      async () => {
        await assertNothingEscaped()
        await h1.sh(`docker exec shop-web-1 ping -c 1 ${h1.host.address}`)
        await h2.sh('docker exec shop-db-1 ping -c 1 127.0.0.1')
        await assert.rejects(
          h2.sh(`docker exec shop-db-1 ping -c 1 -W 1 ${h2.host.address}`),
          /1 packets transmitted, 0 packets received|Network is unreachable/,
        )
      },
    )

    await t.test(
      'has explain name the missing network, and a client without the resolver',
      async () => {
        await assert.rejects(
          h1.sh('starling explain edge.shop db.shop'),
          /must\s+share\s+its\s+network\s+shop_back/,
        )
        await h1.sh('docker run -d --name plain --network starling stand-in')
        await eventually(
          h1,
          'starling explain plain web.shop || true',
          /plain was not given starling's resolver/,
        )
        await h1.sh('docker rm -f plain')
      },
    )

    await t.test(
      "runs a one-off container with the service's networks, but without its name",
      async () => {
        const script = 'wget -qO- db/cgi-bin/who && exit $((6 + $(musl-lookup web all | wc -l)))'
        const { exitCode, stderr } = await h1.tryScript(
          `cd shop; starling compose run --rm -T web sh -c '${script}'`,
        )
        assert.equal(exitCode, 7, stderr)
      },
    )

    await t.test('finds the services of all hosts while the agent hangs', async () => {
      await h2.sh(`trap 'systemctl kill -s CONT starling' EXIT; systemctl kill -s STOP starling
        cd shop; starling compose exec -T worker musl-lookup db; ${call('worker', 'db')}; ${call('worker', 'web')}`)
    })

    await t.test('returns after a power cut, and lets nothing out meanwhile', async () => {
      await h2.boot()
      await eventually(h1, call('web', 'db'))
      await h2.sh(call('worker', 'web'))
      await assertNothingEscaped()
    })

    await t.test('reports a service that plain Compose has taken off the network', async () => {
      await h2.sh('cd shop; docker compose up -d db')
      await assertDataStayed()
      assert.match(await adviceFor(h2, 'compose-detached'), /run starling compose up -d;/)
      await compose(h2, 'up -d')
      await eventually(h2, 'starling status --json || true', /^(?!.*compose-detached)/s)
      await eventually(h1, call('web', 'db'))
    })

    await t.test("stops at Ctrl-C, and ends with Compose's exit code", async () => {
      await compose(h1, 'stop edge')
      const interrupt =
        'until docker exec shop-edge-1 true 2> /dev/null; do sleep .2; done; kill -INT -$!; wait $! || echo $?'
      const codeOf = (command: string) =>
        h1.sh(`cd shop; set -m; ${command} up edge &> /dev/null & ${interrupt}`)
      const ours = await codeOf('starling compose')
      assert.equal(await running(h1), 'shop-web-1')
      assert.equal(ours, await codeOf('docker compose'))
    })

    await t.test('remembers its hosts through down, and runs from a printed file', async () => {
      await compose(h2, 'down')
      await compose(h1, 'down -v')
      await compose(h1, 'create')
      assert.doesNotMatch(await h1.sh('docker ps -a'), /shop-db/)
      await h2.sh(
        'cd shop; starling compose forget; starling compose config db > /tmp/stack.yml; docker compose -f /tmp/stack.yml up -d',
      )
      await compose(h1, 'up --exit-code-from migrate migrate')
      assert.equal(await running(h2), 'shop-db-1')
      await assertNothingEscaped()
    })

    await t.test('reports the end of isolation, and leaves nothing at the end', async () => {
      await h2.sh('starling set isolate=off || true')
      await adviceFor(h2, 'compose-unprotected')
      await onBoth((each) => compose(each, 'down -v'))
      await onBoth((each) => eventually(each, 'ls /var/lib/starling', /^(?!.*compose)/s))
    })
  }))
