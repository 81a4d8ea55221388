/** Changes a running cluster of three booted hosts with the manual's commands, while its containers talk to each other. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../e2e/lab.ts'
import { DockerHost, makePackageAndImage } from './docker-host.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { eventually } from './machine.ts'
import { assertNoPingLost } from './pings.ts'

const inApi = (host: DockerHost, script: string): Promise<string> =>
  host.sh(`docker exec store-api-1 sh -c '${script}'`)
const addressOf = (host: DockerHost): Promise<string> =>
  host.sh(`docker inspect -f '{{.NetworkSettings.Networks.starling.IPAddress}}' store-api-1`)
const reaches = (host: DockerHost, container: string, address: string): Promise<boolean> =>
  host.succeeds(`docker exec ${container} timeout 2 busybox wget -qO- http://${address}/`)
const shows = (host: DockerHost, text: RegExp): Promise<string> =>
  eventually(host, 'starling status | tr -s " \\n" " " || true', text)

/** Runs the first line of a block of a guide, and returns the line that it prints for the other hosts. */
async function rotate(host: DockerHost, block: string): Promise<string> {
  const [first = '', second = ''] = block.replace(/^h\d# /gm, '').split('\n')
  const line = (await host.sh(first)).split('\n').at(-1)?.trim() ?? ''
  assert.ok(line.startsWith(second.replace('...', '')), line)
  return line
}

test('a running cluster changes with one command on each host', (t) =>
  withLab('rollout', async (lab) => {
    const files = await makePackageAndImage(lab)
    const labHosts = [await lab.addHost(), await lab.addHost(), await lab.addHost()]
    const hosts = await Promise.all(labHosts.map((host) => DockerHost.createOn(host, files)))
    const [h1, h2, h3] = hosts as [DockerHost, DockerHost, DockerHost]
    const onAll = <T>(step: (host: DockerHost) => Promise<T>) => Promise.all(hosts.map(step))
    await using _hosts = {
      [Symbol.asyncDispose]: async () => void (await onAll((host) => host.remove())),
    }
    await onAll(async (host) => {
      await host.boot()
      await host.sh(`systemctl start systemd-journald; docker import stand-in.tar nginx; apt install ./starling_*.deb
        cp -r /usr/share/doc/starling/examples/store .`)
    })
    const invite = async () =>
      /starling up --join .*/.exec(
        await h1.sh('starling up --open-firewall --dns-resolver none'),
      )?.[0] ?? ''
    const firstInvitation = await invite()
    await Promise.all([h2, h3].map((host) => host.sh(`${firstInvitation} --dns-resolver none`)))
    const cluster = readCodeBlockFromGuide('docs/guides/monitoring.md', 'All hosts at once')
    const allAreWell = () => eventually(h2, cluster, /^OK /)

    await t.test("any host shows that Docker has removed another host's network", async () => {
      await allAreWell()
      await h3.sh('docker system prune -f; docker import stand-in.tar nginx')
      const worstFirst = /\nh3 .* docker-network-missing\nh1 +OK .*\nh2 +OK /
      await eventually(h1, `! ${cluster}`, worstFirst)
      await h1.sh('starling status')
      await h3.sh('starling docker network starling')
      await allAreWell()
    })

    await onAll((host) => host.sh('starling compose --project-directory store up -d api'))
    await h2.sh('docker run -d --name stranger --network starling nginx sleep inf')
    // Only the setting isolates a project that starling compose has not started.
    const [plainOnH1 = '', plainOnH2 = ''] = await Promise.all(
      [h1, h2].map((host) =>
        host.sh(`docker run -d --name plain --network starling -l com.docker.compose.project=plain \
            nginx httpd -f -p 80 -h /www > /dev/null; docker exec plain sh -c 'echo > /www/index.html; hostname -i'`),
      ),
    )
    const [first = '', second = '', third = ''] = await onAll(addressOf)
    await eventually(h1, 'starling services api.store', /(\n {2}ready .*){3}$/)
    const withoutLoss = (addresses: readonly string[], act: () => Promise<unknown>) =>
      assertNoPingLost((script) => inApi(h1, script), addresses, act)

    await h2.sh(readCodeBlockFromGuide('docs/guides/backup.md', 'Back up and restore'))

    await t.test('isolation waits for the last host, and the project loses nothing', async () => {
      const command = readCodeBlockFromGuide(
        'docs/guides/policy.md',
        'Switch it on in a running cluster',
      )
      await withoutLoss([second, third], async () => {
        await h2.sh(command)
        assert.match(await h1.sh(command), /waits for h3 \[setting-staged]/)
        assert.ok(await reaches(h2, 'stranger', plainOnH1))
        await h3.sh(command)
        await allAreWell()
      })
      assert.ok(!(await reaches(h2, 'stranger', plainOnH1)))
      assert.ok(await reaches(h3, 'store-api-1', first))
    })

    await t.test('the key changes without a loss, also on a host whose agent is down', async () => {
      await withoutLoss([second, third], async () => {
        await h3.sh('systemctl stop starling')
        const line = await rotate(
          h1,
          readCodeBlockFromGuide('docs/guides/key.md', 'Change the cluster key'),
        )
        await shows(h2, /lacks the new cluster key of h1/)
        await h2.sh(`${line}; ${line}`)
        await h3.sh('systemctl start starling')
        await shows(h1, /the old cluster key is still in use on h3 /)
        await h3.sh(await h2.sh('starling key show'))
        await allAreWell()
      })
    })

    await t.test(
      'a restored host still isolates, and a new invitation brings it back',
      async () => {
        await h2.sh(`systemctl stop starling; rm -r /var/lib/starling
        tar -xzf starling-backup.tgz -C / var/lib/starling etc/starling/cluster.key; systemctl start --no-block starling`)
        await shows(h2, /handshake-failed/)
        assert.equal(await h2.sh('cat /etc/starling/starling.yaml.enforced'), 'isolate')
        assert.ok(!(await reaches(h2, 'stranger', plainOnH2)))
        assert.match(await h2.sh(await invite()), /wrote the invitation's newer key/)
        await allAreWell()
        assert.ok(!(await reaches(h2, 'stranger', plainOnH2)))
        assert.ok(await reaches(h3, 'store-api-1', second))
      },
    )

    await t.test('a setting that the agent cannot start with is taken back', async () => {
      const read = 'cat /etc/starling/starling.yaml'
      const before = await h2.sh(read)
      await withoutLoss([second], async () => {
        // The agent itself listens there.
        const failed = h2.sh('starling set metricsListen=127.0.0.1:7871')
        await assert.rejects(failed, /did not come back .*7871.* was restored, and the agent runs/)
        await allAreWell()
      })
      assert.equal(await h2.sh(read), before)
    })

    await t.test('encryption waits for the last host, and connections survive', async () => {
      const command = readCodeBlockFromGuide(
        'docs/guides/encryption.md',
        'Switch it on in a running cluster',
      )
      await h2.sh('docker exec -d store-api-1 busybox nc -l -p 5432 -e cat')
      const talk = `while :; do echo $((n += 1)); sleep .1; done | busybox nc ${second} 5432 > /tmp/echoed`
      await h1.sh(`docker exec -d store-api-1 sh -c '${talk}'`)
      await h1.sh(command)
      assert.match(await h2.sh(command), /waits for h3 \[setting-staged]/)
      assert.ok(await reaches(h3, 'store-api-1', first))
      await h3.sh(command)
      await allAreWell()
      await onAll((host) => shows(host, /encrypt required/))
      const count = 'docker exec store-api-1 busybox wc -l /tmp/echoed | cut -d " " -f 1'
      await eventually(h1, `[ $(${count}) -gt ${await h1.sh(count)} ]`)
    })

    await t.test('a stolen host is locked out of each host that has run the line', async () => {
      const invitation = await invite()
      const subnet = third.replace(/\d+\.\d+$/, (end) => `${Number.parseInt(end, 10) & 252}.0/22`)
      const publicKey = await h3.sh('wg show starling-w public-key')
      const everything = `ip route; wg show starling-w peers; nft list ruleset
        starling peers; starling names; starling services api.store`
      const tracesOn = async (host: DockerHost) => {
        const text = await host.sh(everything)
        return [subnet, third, publicKey, ' h3'].filter((trace) => text.includes(trace))
      }
      await withoutLoss([second], async () => {
        assert.equal((await tracesOn(h1)).length, 4)
        const line = await rotate(
          h1,
          readCodeBlockFromGuide('docs/guides/lock-out.md', 'Lock a stolen host out', 0, {
            h4: 'h3',
          }),
        )
        assert.ok(!(await reaches(h3, 'store-api-1', first)))
        assert.deepEqual(await tracesOn(h1), [])
        assert.ok(await reaches(h3, 'store-api-1', second), 'h2 has not switched yet')

        await h3.sh(`docker rm -f store-api-1; systemctl stop starling
          rm -r /var/lib/starling; echo 'name: thief' >> /etc/starling/starling.yaml
          sed -i 's/${h1.host.address}/${h2.host.address}/' /etc/starling/starling.yaml; systemctl start --no-block starling`)
        await eventually(h2, 'starling claims', /thief/)
        assert.doesNotMatch(await h1.sh('starling peers; starling claims'), /thief/)

        assert.match(await h2.sh(line), /locked out thief/)
        assert.deepEqual(await tracesOn(h2), [], 'as soon as the command has returned')
        await allAreWell()
        assert.deepEqual(await tracesOn(h2), [])
      })
      // The thief has edited the settings, so they stay.
      await h3.sh('starling down --delete-settings; rm /etc/starling/starling.yaml')
      await assert.rejects(h3.sh(`${invitation} --timeout 3`), /handshake-failed/)
      assert.match(await h1.sh(cluster), /^OK +all 2 hosts/)
    })

    await t.test('down deletes the rotated key, and names a key of the operator', async () => {
      const printed = await h2.sh(`docker rm -f plain stranger store-api-1
        cp /etc/starling/cluster.key /etc/starling/own.key; starling down --delete-settings`)
      assert.match(printed, /did not write: \/etc\/starling\/own\.key$/m)
      assert.equal(await h2.sh('ls /etc/starling'), 'own.key')
    })
  }))
