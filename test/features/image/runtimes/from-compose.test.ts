/** Moves hosts from the compose file of the latest release over to `starling up`, as docs/reference/container.md says. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  checkOutEarlierVersion,
  latestReleaseCommit,
} from '../../../../simulations/chaos/earlier-version.ts'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { bootWithImages, down, starling, up, waitUntilOk } from '../../../runtimes/image-host.ts'
import { saveImages, webImage } from '../../../runtimes/images.ts'
import { adviceFor, eventually } from '../../../runtimes/machine.ts'
import { seedAddressesInGuides } from '../../../runtimes/pair.ts'
import { assertNoPingLost } from '../../../runtimes/pings.ts'

const reference = readCodeBlockFromGuide.bind(null, 'docs/reference/container.md')
const released = 'starling:released'
const key = 'c5'.repeat(32)

test('hosts with the compose file move over, and keep identity, subnet and containers', () =>
  withLab('image-compose', async (lab) => {
    const sources = await checkOutEarlierVersion(latestReleaseCommit)
    assert.ok(sources, 'this clone has the release')
    const files = [
      await saveImages(lab, { starling: projectRoot, [released]: sources }),
      join(sources, 'deploy/docker/docker-compose.yml'),
    ]
    const first = await lab.addHost()
    const second = await lab.addHost()
    const hosts = await Promise.all([
      bootWithImages(first, files, 'ufw'),
      bootWithImages(second, files, 'Docker 20.10'),
    ])
    const [h1] = hosts
    const onBoth = <T>(step: (host: DockerHost) => Promise<T>) => Promise.all(hosts.map(step))
    await using _hosts = {
      [Symbol.asyncDispose]: async () => void (await onBoth((host) => host.remove())),
    }
    const settings = reference('Start the agent', 1, {
      [seedAddressesInGuides]: first.address,
      '=KEY': `=${key}`,
    })
    await h1.sh('ufw allow 7871/tcp; ufw allow 4790/udp')
    await onBoth(async (host) => {
      await host.write(
        '/root/.env',
        `${settings}\nSTARLING_IMAGE=${released}\nSTARLING_DNS_RESOLVER=none\n`,
      )
      await host.sh('docker compose up -d')
    })
    await onBoth(async (host) => {
      await eventually(host, `${starling} status --wait`, /1 connected/)
      await host.sh(`${reference('Connect containers')}
        docker run -d --name web --restart always --network starling ${webImage}`)
    })
    const readState = (host: DockerHost) =>
      host.sh(`${starling} status | grep -E '^(node|subnet)' || true
        docker inspect -f '{{.State.StartedAt}} {{.NetworkSettings.Networks.starling.IPAddress}}' web`)
    const before = await onBoth(readState)
    const target = before[1]?.split(' ').at(-1) ?? ''
    await eventually(h1, `docker exec web ping -c 1 -W 1 ${target}`)

    for (const line of [up, down]) await assert.rejects(h1.sh(line), /see "Move over from Compose"/)
    await assertNoPingLost(
      (script) => h1.sh(`docker exec web sh -c '${script}'`),
      [target],
      async () => {
        for (const host of hosts) await host.sh(reference('Move over from Compose'))
      },
    )
    assert.deepEqual(await onBoth(readState), before)
    await h1.sh(await adviceFor(h1, 'dns-dropped', starling))
    await onBoth(async (host) => {
      assert.doesNotMatch(await host.sh('docker inspect starling'), new RegExp(key))
      await host.boot()
    })
    await waitUntilOk(h1, '--cluster')
    await eventually(h1, `${starling} names`, /^web .*\nweb /m)
  }))
