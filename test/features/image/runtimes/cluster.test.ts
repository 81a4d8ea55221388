/** Runs a cluster of two hosts that have only the image, on Docker 28 behind ufw and on 20.10, and one with the package. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import { type DockerHost, makePackageAndImage } from '../../../runtimes/docker-host.ts'
import {
  bootWithImages,
  containersGuide,
  deriveImage,
  down,
  inventoryOf,
  lineForOtherHosts,
  starling,
  up,
  upBehindFirewall,
  waitUntilOk,
} from '../../../runtimes/image-host.ts'
import { saveImages, webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { assertNoPingLost } from '../../../runtimes/pings.ts'

const ownFlags = '--dns-resolver none'
const runWeb = (name: string, project: string, flags = '') =>
  `docker run -d --name ${name} --hostname ${name} --restart unless-stopped --network starling --dns 169.254.83.53 \
    --label com.docker.compose.project=${project} --label com.docker.compose.service=${name} \
    ${flags} ${webImage}`
const fetchFrom = (container: string, target: string) =>
  `docker exec ${container} timeout 2 wget -qO- http://${target}/cgi-bin/who`
const addressOf = (host: DockerHost, container: string): Promise<string> =>
  host.sh(`docker inspect -f '{{.NetworkSettings.Networks.starling.IPAddress}}' ${container}`)

test('hosts with only Docker and the image', (t) =>
  withLab('image-cluster', async (lab) => {
    const files = [
      ...(await makePackageAndImage(lab)),
      await saveImages(lab, { starling: projectRoot }),
    ]
    const labHosts = [await lab.addHost(), await lab.addHost(), await lab.addHost()]
    const hosts = await Promise.all(
      labHosts.map((host, at) => bootWithImages(host, files, at === 0 ? 'ufw' : 'Docker 20.10')),
    )
    const [h1, h2, packaged] = hosts as [DockerHost, DockerHost, DockerHost]
    await using _hosts = {
      [Symbol.asyncDispose]: async () => void (await Promise.all(hosts.map((h) => h.remove()))),
    }
    const onBoth = <T>(step: (host: DockerHost) => Promise<T>) => Promise.all([h1, h2].map(step))
    const before = await onBoth(inventoryOf)
    const assertStrangerIsRefused = async (target: string) => {
      await eventually(h2, fetchFrom('stranger', 'stranger.other.starling.internal'), /^stranger /)
      assert.ok(!(await h2.succeeds(fetchFrom('stranger', target))))
    }
    const assertContainersTalk = async () => {
      await eventually(h1, fetchFrom('one', 'two'), /^two /)
      await eventually(h2, fetchFrom('two', 'one.shop.starling.internal'), /^one /)
    }

    await t.test('form a cluster with the line that up prints, also with the package', async () => {
      const join = lineForOtherHosts(await upBehindFirewall(h1, `${up} --isolate ${ownFlags}`))
      const [, expected = ''] = containersGuide('Run the agent as a container').split('\n')
      assert.equal(join.replace(/\S+$/, 'INVITATION'), expected)
      assert.match(await h2.sh(`${join} ${ownFlags}`), /1 of 1 path passed the test/)
      const invitation = lineForOtherHosts(await h2.sh(`${starling} up`))
        .split(' ')
        .at(-1)
      await packaged.sh(
        `apt install ./starling_*.deb; starling up --join ${invitation} ${ownFlags}`,
      )
      assert.match(await waitUntilOk(h1, '--cluster'), /all 3 hosts/)
      await onBoth((host) => host.sh(`${starling} doctor`))
    })

    await t.test('serve names and service addresses, and isolate projects', async () => {
      await h1.sh(runWeb('one', 'shop', '--label starling.address=auto'))
      await h2.sh(`${runWeb('two', 'shop')}; ${runWeb('stranger', 'other')}`)
      await packaged.sh(runWeb('three', 'shop'))
      await assertContainersTalk()
      await eventually(packaged, fetchFrom('three', 'one'), /^one /)
      const target = await addressOf(h1, 'one')
      assert.match(await h2.sh(`${starling} services one.shop`), new RegExp(`ready .*${target}`))
      assert.ok(await h2.succeeds(fetchFrom('two', target)))
      await assertStrangerIsRefused(target)
    })

    await t.test("resolve a container's host name on other hosts, with either Docker", async () => {
      const cases = [
        [h1, h2, 'two', 'primary'],
        [h2, h1, 'one', 'standby'],
      ] as const
      for (const [host, other, client, hostname] of cases) {
        await host.sh(runWeb('db', 'shop', `--hostname ${hostname}`))
        await eventually(other, fetchFrom(client, hostname), new RegExp(`^${hostname} `))
        await host.sh('docker rm -f db')
      }
    })

    await t.test('give the agent two capabilities, and show no secret', () =>
      onBoth(async (host) => {
        const key = await host.sh('docker exec starling cat /etc/starling/cluster.key')
        const everything = await host.sh(
          'docker inspect $(docker ps -aq); docker logs starling 2>&1',
        )
        assert.doesNotMatch(everything, new RegExp(`${key}|starling-invitation`))
        const status = await host.sh('docker exec starling cat /proc/1/status')
        assert.match(status, /^CapBnd:\s+0+3000$/m)
        assert.ok(!(await host.succeeds('docker exec starling sh -c ": > /file"')))
        assert.equal(await host.sh('cat /proc/sys/net/ipv4/conf/starling0/accept_redirects'), '0')
      }).then(() => undefined),
    )

    await t.test(
      "answer names without privileges, while the agent's container is stopped",
      async () => {
        const pid = '$(grep -l starling-resolv /proc/[0-9]*/comm | cut -d / -f 3)'
        assert.match(await h2.sh(`cat /proc/${pid}/status`), /^Uid:\s+65534.*^CapPrm:\s+0+$/ms)
        await h2.sh(`trap 'docker start starling' EXIT; docker stop starling; kill -9 ${pid}
        ${fetchFrom('two', 'one.shop.starling.internal')}`)
        await waitUntilOk(h1, '--cluster')
      },
    )

    const withoutLoss = async (act: () => Promise<unknown>) =>
      assertNoPingLost(
        (script) => h1.sh(`docker exec one sh -c '${script}'`),
        [await addressOf(h2, 'two')],
        act,
      )

    /** nslookup sends its query once, and gives up after two seconds. */
    const withoutLostLookup = async (act: () => Promise<unknown>) => {
      const lookUp = 'nslookup -type=a -retry=1 -timeout=2 one.shop.starling.internal 169.254.83.53'
      const asking = h2.sh(`docker exec two sh -c 'until [ -e /tmp/done ]; do
        { ${lookUp} > /dev/null 2>&1; echo $?; } & : > /tmp/started; usleep 50000; done; wait'`)
      await eventually(h2, 'docker exec two ls /tmp/started')
      await act().finally(() => h2.sh('docker exec two touch /tmp/done'))
      assert.deepEqual(new Set((await asking).split('\n')), new Set(['0']))
    }

    await t.test('change a setting, and take a bad one back', async () => {
      await withoutLoss(async () => {
        await h1.sh(containersGuide('Run commands'))
        assert.match(await h1.sh(`${starling} config`), /^logLevel +debug/m)
        await assert.rejects(
          h2.sh(`${starling} set metricsListen=127.0.0.1:7871`),
          /did not come back .*7871.* was restored, and the agent runs again: see docker logs starling/,
        )
        await waitUntilOk(h2)
      })
    })

    await t.test('upgrade, and go back if the new agent does not start', async () => {
      const upgrade = (tag: string) => containersGuide('Upgrade', 0, { NEW: tag })
      const container = "docker inspect -f '{{.Id}} {{.Config.Image}}' starling"
      await onBoth(async (host) => {
        await deriveImage(host, 'new')
        await deriveImage(host, 'broken', 'throw new Error("a defect")')
      })
      const upgradeBoth = () =>
        onBoth(async (host) => {
          const old = await host.sh(container)
          assert.match(await host.sh(`${upgrade('new')} --dry-run`), /would replace the container/)
          await assert.rejects(
            host.sh(upgrade('broken')),
            /did not start \(Error: a defect\), so the old container was put back, and its agent runs again/,
          )
          assert.equal(await host.sh(container), old)
          assert.match(lineForOtherHosts(await host.sh(upgrade('new'))), / starling:new up --join /)
          const upgraded = await host.sh(container)
          assert.match(upgraded, / starling:new$/)
          await host.sh(upgrade('new'))
          assert.equal(await host.sh(container), upgraded)
          assert.doesNotMatch(
            await host.sh('docker ps -a --format {{.Names}}'),
            /starling-(?!resolver$)/m,
          )
          assert.match(await host.sh(`${container}-resolver`), / starling:new$/)
        })
      await withoutLoss(() => withoutLostLookup(upgradeBoth))
    })

    await t.test('refuse where the package runs the agent', async () => {
      const inventory = await inventoryOf(packaged)
      for (const line of [up, down])
        await assert.rejects(
          packaged.sh(line),
          /nothing was changed, because starling.service runs/,
        )
      assert.equal(await inventoryOf(packaged), inventory)
    })

    await t.test('lock a host out', async () => {
      const target = await addressOf(h1, 'one')
      await eventually(packaged, fetchFrom('three', target), /^one /)
      await withoutLoss(async () => {
        const line = lineForOtherHosts(await h1.sh(`${starling} key rotate --without h3`))
        assert.ok(!(await packaged.succeeds(fetchFrom('three', target))))
        assert.match(await h2.sh(line), /locked out h3/)
        assert.match(await waitUntilOk(h1, '--cluster'), /all 2 hosts/)
      })
      await packaged.powerOff()
    })

    await t.test('encrypt', async () => {
      const printed = await h1.sh(`${starling} set encrypt=required --open-firewall`)
      assert.match(printed, /--open-firewall has no effect/)
      await h1.sh(printed.match(/^ {4}ufw .*/gm)?.join('\n') ?? assert.fail(printed))
      await h2.sh(`${starling} set encrypt=required`)
      await waitUntilOk(h1, '--cluster')
      await eventually(h1, `ip route get ${await addressOf(h2, 'two')}`, /dev starling-w /)
      await assertContainersTalk()
    })

    await t.test('come back after a power cut, with their containers', async () => {
      const identities = await onBoth((host) => host.sh(`${starling} claims | cut -c 1-30`))
      await onBoth(async (host) => {
        await host.boot()
        assert.doesNotMatch(
          await host.sh(
            "docker inspect -f '{{.Name}} {{.State.Status}} {{.State.Error}}' $(docker ps -aq)",
          ),
          / exited/,
        )
        assert.match(await host.sh('iptables -S FORWARD'), /^-P FORWARD DROP/)
      })
      await assertContainersTalk()
      await assertStrangerIsRefused(await addressOf(h2, 'two'))
      assert.match(await waitUntilOk(h1, '--cluster'), /all 2 hosts/)
      assert.deepEqual(
        await onBoth((host) => host.sh(`${starling} claims | cut -c 1-30`)),
        identities,
      )
      await onBoth((host) => host.sh(`${starling} doctor`))
    })

    await t.test('lose only their rules with down --rules-only, until the next start', async () => {
      await assert.rejects(
        h2.sh(`${starling} down --rules-only`),
        /run: docker .* down --rules-only/,
      )
      await h2.sh(`docker stop starling && ${down} --rules-only`)
      assert.doesNotMatch(await h2.sh('nft list ruleset'), /table \w+ starling|STARLING/)
      await h2.sh('docker start starling')
      await waitUntilOk(h2, '--cluster')
      await assertContainersTalk()
      await assertStrangerIsRefused(await addressOf(h2, 'two'))
    })

    await t.test('keep nothing after down', async () => {
      const removal = containersGuide('Remove')
      await assert.rejects(h2.sh(removal), /nothing was changed, because containers use/)
      await h2.sh('docker rm -f two stranger')
      await h1.sh('docker rm -f one')
      const inventory = await inventoryOf(h2)
      assert.match(await h2.sh(`${removal} --dry-run`), /would remove volume starling-settings/)
      assert.equal(await inventoryOf(h2), inventory)
      assert.match(await h2.sh(removal), /left the cluster/)
      await eventually(h1, `${starling} status || true`, /0 other nodes/)
      // ufw's rules are the operator's.
      await h1.sh(`${removal}; ufw --force reset`)
      await onBoth((host) => host.sh(removal))
      assert.deepEqual(await onBoth(inventoryOf), before)
    })
  }))
