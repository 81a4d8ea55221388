/** Installs from the image on one host, and then does to it what happens to hosts: mistakes, interruptions and reboots. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import type { DockerHostKind } from '../../../runtimes/docker-host.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import {
  bootWithImages,
  deriveImage,
  down,
  inventoryOf,
  starling,
  up,
  waitUntilOk,
} from '../../../runtimes/image-host.ts'
import { saveImages, webImage } from '../../../runtimes/images.ts'
import { adviceFor, eventually } from '../../../runtimes/machine.ts'
import {
  addNeighbouringHosts,
  addressesBehindHost,
  canPingAddress,
  reachableTargets,
} from '../../../runtimes/neighbouring-hosts.ts'

/** The IPv4 subnet has five addresses for containers. */
const flags =
  "--pool 10.48.0.0/24 --prefix-length 29 --pool 'fd00:10::/48' --interface eth0 --dns-resolver none"
const webs = ['api', 'db', 'mail', 'proxy']
const runningContainers = "docker ps --format '{{.Names}}' | sort | xargs"
const allContainers = "docker ps -a --format '{{.Names}}' | sort | xargs"
const everyContainer = `${webs.join(' ')} starling starling-resolver`

/** Starts a line in the background, in a container named `launcher`, and returns as soon as `condition` holds. */
const startAndWaitFor = (line: string, condition: string): string =>
  `${line.replace('--rm', '--rm --name launcher')} &> launcher.log &
  until ${condition}; do kill -0 $!; sleep .02; done`

export const testImageHost = (labName: string, kind: DockerHostKind): Promise<void> =>
  test(`one host with the image (${kind})`, (t) =>
    withLab(labName, async (lab) => {
      const images = await saveImages(lab, { starling: projectRoot })
      const host = await bootWithImages(await lab.addHost(), [images], kind)
      await using _host = { [Symbol.asyncDispose]: () => host.remove() }
      const { neighbour } = await addNeighbouringHosts(lab, host.host)
      const assertClosed = async () =>
        assert.deepEqual(await reachableTargets(neighbour, addressesBehindHost), [])
      // Without ufw, only Docker and starling keep the host closed.
      await host.sh('ufw disable || true')
      await host.boot()
      await assertClosed()
      const before = await inventoryOf(host)

      await t.test('changes nothing without the socket, the network or valid flags', async () => {
        const wrongLines = [
          up.replace(/-v \S+/, ''),
          up.replace('--network host', ''),
          up.replace('--rm', '--rm --name starling'),
          'docker run --rm starling up',
        ]
        for (const line of wrongLines) {
          const { exitCode, stderr } = await host.tryScript(`${line} ${flags}`)
          assert.equal(exitCode, 2)
          assert.equal(
            /^starling: nothing was changed.*; run: (.*)\n$/.exec(stderr)?.[1],
            `${up} ${flags}`,
          )
        }
        await assert.rejects(host.sh(`${up} --pool 10.48.0.0/99`), /exit code 2/)
        await assert.rejects(host.sh(`${up} --state-dir /srv`), /sets --state-dir itself/)
        assert.match(
          await host.sh(`${up} ${flags} --dry-run`),
          /would start the container starling/,
        )
        assert.match(await host.sh(down), /nothing to remove/)
        assert.equal(await inventoryOf(host), before)
      })

      await t.test('finishes an installation that was interrupted', async () => {
        await host.sh(`${startAndWaitFor(`${up} ${flags}`, 'docker plugin ls | grep -q relay')}
          docker kill launcher starling-setup || true; wait`)
        await host.sh(`${up} ${flags}; ${starling} doctor`)
        for (const name of webs)
          await host.sh(
            `docker run -d --name ${name} --restart always --network starling ${webImage}`,
          )
        await assertClosed()
      })

      await t.test('can read a rule with an ipset', async () => {
        const rule = 'INPUT -m set --match-set bans src -j DROP'
        await runShellCommand(host.host, 'ipset create bans hash:ip')
        await host.sh(`iptables -I ${rule}; iptables -F STARLING; docker restart starling`)
        await waitUntilOk(host)
        await host.sh(`iptables -S STARLING | grep -e '-j DROP'; iptables -D ${rule}`)
      })

      await t.test(
        'restarts dockerd without waiting for the driver, in a full subnet',
        async () => {
          await host.sh('systemctl start systemd-journald; systemctl restart docker')
          assert.equal(await host.sh(runningContainers), everyContainer)
          const log = await host.sh('journalctl --unit docker --output cat')
          assert.match(log, /Loading containers: done/)
          assert.doesNotMatch(log, /retrying in|does not answer/)
        },
      )

      await t.test('stays closed after a reboot, and keeps its default route', async () => {
        await runShellCommand(host.host, 'sysctl -w net.ipv6.conf.eth0.accept_ra=1')
        await host.boot()
        assert.equal(await host.sh(runningContainers), everyContainer)
        assert.equal(await host.sh('cat /proc/sys/net/ipv6/conf/eth0/accept_ra'), '2')
        await waitUntilOk(host)
        await assertClosed()
        const format = '{{.NetworkSettings.Networks.starling.GlobalIPv6Address}}'
        const address = await host.sh(`docker inspect -f '${format}' api`)
        await runShellCommand(host.host, `busybox ping -c 1 ${address}`)
        await eventually(host, `docker exec api ping -c 1 -W 1 ${addressesBehindHost.office6}`)
      })

      await t.test('stays closed while the agent cannot start, and then recovers', async () => {
        await host.sh(
          `docker exec starling sh -c 'echo "mistake: 1" >> /etc/starling/starling.yaml'`,
        )
        await host.boot()
        assert.equal(await host.sh(runningContainers), 'starling starling-resolver')
        await assertClosed()
        assert.ok(await canPingAddress(neighbour, 'fd00:1::1'), 'the host itself answers')
        await assert.rejects(host.sh(`${starling} status`), /see docker logs starling/)
        await host.sh(`${starling} set --unset mistake`)
        await eventually(host, runningContainers, new RegExp(`^${everyContainer}$`))
        await waitUntilOk(host)
        await assertClosed()
      })

      await t.test('reports a disabled managed plugin, and the advice repairs it', async () => {
        await host.sh('docker plugin disable $(docker plugin ls -q)')
        await host.sh(await adviceFor(host, 'check-failed', starling))
        await host.sh('docker restart api')
        await waitUntilOk(host)
      })

      await t.test('keeps an agent through an interrupted upgrade', async () => {
        const image = "docker inspect -f '{{.Config.Image}}' starling"
        const upgradeUntilRename = async (tag: string) => {
          await deriveImage(host, tag)
          const line = up.replace('starling up', `starling:${tag} up`)
          const hasBegun = 'docker inspect starling-previous &> /dev/null'
          return { line, start: startAndWaitFor(line, hasBegun) }
        }
        const first = await upgradeUntilRename('1')
        await host.sh(`${first.start}; docker kill --signal INT launcher || true; wait`)
        assert.equal(await host.sh(`${image}; ${allContainers}`), `starling:1\n${everyContainer}`)

        const second = await upgradeUntilRename('2')
        // A frozen agent takes ten seconds to stop, so the upgrade is certain to be unfinished.
        await host.sh("docker exec starling sh -c 'kill -STOP -1'")
        await host.sh(`${second.start}; docker kill starling-setup; wait`)
        await host.boot()
        assert.equal((await host.sh(runningContainers)).replace('-previous', ''), everyContainer)
        assert.match(await host.sh(second.line), /restored the container from before/)
        assert.equal(await host.sh(`${image}; ${allContainers}`), `starling:2\n${everyContainer}`)
      })

      await t.test('joins again after down, also if its container was pruned', async () => {
        const node = `${starling} status | grep ^node`
        const identity = await host.sh(node)
        await host.sh(
          `docker rm -f ${webs.join(' ')}; docker stop starling; docker container prune -f`,
        )
        assert.match(await host.sh(down), /left the cluster/)
        await host.sh(up)
        assert.equal(await host.sh(node), identity)
      })

      await t.test('removes the rules of a former protocol', async () => {
        const traces = `nft list tables | grep 'starling$' || true`
        assert.match(await host.sh(traces), /table inet starling/)
        await host.sh(`${starling} set protocol=90`)
        assert.equal(await host.sh(traces), '')
      })

      await t.test('comes back from a backup with its identity, key and settings', async () => {
        const guide = readCodeBlockFromGuide.bind(null, 'docs/guides/backup.md', 'With the image')
        const node = `${starling} status | grep -E '^(node|subnet)'; docker exec starling cat /etc/starling/cluster.key`
        const saved = await host.sh(node)
        await host.sh(guide(0))
        await waitUntilOk(host)
        // As after a reinstallation: the node has not left its cluster.
        await host.sh(`docker network rm starling; docker rm -f starling; docker plugin rm -f $(docker plugin ls -q)
          docker volume rm starling starling-settings`)
        await host.boot()
        await host.sh(guide(1))
        await waitUntilOk(host)
        assert.equal(await host.sh(node), saved)
      })

      await t.test('finishes a removal that was interrupted', async () => {
        const removal = `${down} --delete-settings`
        await host.sh(`${startAndWaitFor(removal, '! docker network inspect starling &> /dev/null')}
          docker kill launcher starling-setup || true; wait`)
        // The restored settings are not starling's to delete.
        assert.match(await host.sh(removal), /kept volume starling-settings/)
        await host.sh('docker volume rm starling-settings')
        assert.equal(await inventoryOf(host), before)
        await assertClosed()
      })
    }))
