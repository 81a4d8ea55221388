/** Follows docs/reference/container.md on hosts that have only Docker and the image. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { projectRoot } from '../../../project-root.ts'
import { enableUfw, startDockerd } from '../../../runtimes/dockerd.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { webImage } from '../../../runtimes/images.ts'
import { adviceFor, eventually, type IsolatedMachine } from '../../../runtimes/machine.ts'
import {
  assertContainersConnectWithoutNat,
  prepareHostAsGuideDescribes,
  runOnBothMachines,
  seedAddressesInGuides,
  withTwoMachines,
} from '../../../runtimes/pair.ts'

const page = 'docs/reference/container.md'
const inWeb = 'docker exec web'
const start = (index: number, words: Readonly<Record<string, string>> = {}): string =>
  readCodeBlockFromGuide(page, 'Start the agent', index, words)
const starling = 'docker exec starling starling'
const names = 'STARLING_DNS=true\nSTARLING_DOCKER_SOCKET=/run/docker.sock'
const key = 'c5'.repeat(32)

async function openFirewallAsStatusSays(machine: IsolatedMachine, codes: readonly string[]) {
  for (const code of codes) await machine.sh(await adviceFor(machine, code, starling))
}

test('hosts with only the image', (t) =>
  withTwoMachines('compose', { starling: projectRoot }, async (pair, images) => {
    const [h1, h2] = pair
    const seed = h1.host.address
    const settings = start(1, { [seedAddressesInGuides]: seed, '=KEY': `=${key}` })
    await runOnBothMachines(pair, async (each) => {
      await enableUfw(each)
      await startDockerd(each, images)
      await each.sh(`rm -r deploy; test ! -e /run/netns; ${start(0)}`)
      assert.match(await each.sh('iptables -S FORWARD'), /-P FORWARD DROP/)
    })

    await t.test('start with Compose 5 without /run/netns, also after a reboot', async () => {
      await h1.write('/srv/.env', `STARLING_CLUSTER_KEY=${key}\n`)
      await h1.sh('docker compose up -d')
      await h1.reboot()
      await h1.sh('test ! -e /run/netns')
      await enableUfw(h1)
      await startDockerd(h1)
      await eventually(h1, `${starling} claims`)
      await h1.sh('docker compose down -v')
    })

    await runOnBothMachines(pair, prepareHostAsGuideDescribes)

    await t.test('need no .env with Compose 5 and 1.29, and pass on what one says', async () => {
      for (const compose of ['docker compose', 'docker-compose']) {
        const config = `${compose} run --rm -T starling config`
        await h2.sh(`rm -f .env; ${config}`)
        await h2.write('/srv/.env', 'STARLING_IMAGE=starling:latest\nSTARLING_CLUSTER=blue\n')
        assert.match(await h2.sh(config), /^cluster +blue/m)
      }
    })

    await t.test('refuse a host without the key in .env', async () => {
      await h1.write('/srv/.env', `${settings}\nSTARLING_NETNS_MODE=ro,rslave\n${names}`)
      await h1.sh(start(2))
      await openFirewallAsStatusSays(h1, ['port-closed', 'dns-dropped'])
      await h1.sh('ip netns add later')
      assert.match(await h1.sh('docker exec starling cat /proc/mounts'), /netns\/later nsfs/)
      await h2.write('/srv/.env', `STARLING_SEED=${seed}\n`)
      await h2.sh('docker-compose up -d')
      await eventually(
        h2,
        'docker logs starling 2>&1',
        /anybody could join.*STARLING_ADMIT_ANYONE=true/,
      )
      await h2.sh(
        'echo STARLING_ADMIT_ANYONE=true >> .env; docker-compose down; docker-compose up -d',
      )
      const status = await eventually(h2, `${starling} status || true`, /cluster key|1 connected/)
      assert.match(status, /0 connected/)
      assert.match(await h1.sh(`${starling} status || true`), /0 other nodes/)
      await h2.sh('docker-compose down -v')
    })

    await t.test('connect containers, with Compose and without', async () => {
      await h2.sh(start(3, { '10.0.1.70': seed, '=KEY': `=${key}` }))
      await openFirewallAsStatusSays(h2, ['port-closed'])
      await eventually(h2, `${starling} status --wait`)
      await h1.sh(readCodeBlockFromGuide(page, 'Connect containers', 0))
      assert.match(
        await h1.sh(readCodeBlockFromGuide(page, 'Connect containers', 1)),
        /with the right options/,
      )
      await h2.sh(readCodeBlockFromGuide(page, 'Connect containers', 1))
      await runOnBothMachines(pair, (each) =>
        each.sh(`docker run -d --name web --restart always --network starling ${webImage}`),
      )
      await assertContainersConnectWithoutNat(pair, inWeb)
      await eventually(h1, `${starling} names`, /^web /m)
      assert.doesNotMatch(await h1.sh(`${starling} status || true`), /dns-failed/)
    })

    await t.test("come back after a reboot, with Docker's policy", async () => {
      await runOnBothMachines(pair, async (each) => {
        await each.reboot()
        await enableUfw(each)
        await startDockerd(each)
        assert.match(await each.sh('iptables -S FORWARD'), /-P FORWARD DROP/)
      })
      await assertContainersConnectWithoutNat(pair, inWeb)
    })

    await t.test('keep nothing after the removal', async () => {
      // The address from before the reboot is still leased.
      const removal = readCodeBlockFromGuide(page, 'Remove it by hand', 0, {
        leave: 'leave --force',
      })
      await h1.sh(`docker rm -f web; ${removal}`)
      assert.doesNotMatch(
        await h1.sh(
          'ufw disable; docker ps -a; docker volume ls; ip link; ip route; nft list ruleset',
        ),
        /starling|proto 83/i,
      )
      await eventually(h2, `${starling} status || true`, /0 other nodes/)
    })
  }))
