/** Manages an installation from the image with other tools than its own `up` and `down`. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until, withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import { type DockerHost, makePackageAndImage } from '../../../runtimes/docker-host.ts'
import {
  bootWithImages,
  deriveImage,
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
} from '../../../runtimes/neighbouring-hosts.ts'

const flags = '--interface eth0 --dns-resolver none --pool 10.48.0.0/12'
const startContainer = `docker run --rm --network starling ${webImage} true`

/** Replaces the agent's container by a copy of its description with another image, as Watchtower and Portainer do. */
async function recreateAgent(host: DockerHost, image: string, apiVersion: string): Promise<void> {
  const [{ Config, HostConfig }] = JSON.parse(await host.sh('docker inspect starling'))
  const body = JSON.stringify({ ...Config, Image: image, HostConfig })
  const request = `POST ${apiVersion}/containers/create?name=starling HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`
  await host.write('/root/request', request)
  await host.sh('docker stop starling; docker rm starling')
  // dockerd would abandon the request if the input ended.
  const send = 'docker system dial-stdio < <(cat request; exec sleep 60 2> /dev/null)'
  assert.match(await host.sh(send), /^HTTP\S+ 201 /)
  await host.sh('docker start starling')
}

for (const kind of ['Docker 20.10', 'ufw'] as const)
  test(`the image beside other tools (${kind})`, (t) =>
    withLab('image-tools', async (lab) => {
      const files = [
        ...(await makePackageAndImage(lab)),
        await saveImages(lab, { starling: projectRoot }),
      ]
      const host = await bootWithImages(await lab.addHost(), files, kind)
      await using _host = { [Symbol.asyncDispose]: () => host.remove() }
      const { neighbour } = await addNeighbouringHosts(lab, host.host)
      await host.sh('ufw disable || true')
      await host.boot()
      await host.sh(`${up} ${flags} --pool fd00:10::/48`)

      await t.test('a copy of its container with a new image upgrades the agent', async () => {
        const node = `${starling} status | grep ^node`
        const before = await host.sh(node)
        await deriveImage(host, 'new')
        // Watchtower uses the older version of the API.
        for (const apiVersion of ['', '/v1.25']) {
          await recreateAgent(host, 'starling:new', apiVersion)
          await waitUntilOk(host)
          assert.equal(await host.sh(node), before)
          await host.sh(startContainer)
        }
        assert.match(
          await host.sh(up),
          /replaced the container starling, using the image starling$/m,
        )
      })

      await t.test('after leave, the host forwards IPv6 only if its operator says so', async () => {
        await host.sh(`${starling} leave; docker wait starling`)
        await host.boot()
        await eventually(host, '! ip -6 rule | grep blackhole && echo gone')
        const isForwarded = () => canPingAddress(neighbour, addressesBehindHost.office6)
        assert.ok(!(await isForwarded()))
        await host.sh(
          'echo 1 > /proc/sys/net/ipv6/conf/all/forwarding; ip6tables -P FORWARD ACCEPT',
        )
        await until('packets pass', isForwarded)
      })

      await t.test("the package's up names the command that removes a stopped agent", async () => {
        await host.sh('apt install ./starling_*.deb')
        const { stderr } = await host.tryScript(`starling up ${flags}`)
        assert.ok(!(await host.succeeds('ls /etc/starling/starling.yaml')))
        await host.sh(/another installation.* run: (.*)/.exec(stderr)?.[1] ?? assert.fail(stderr))
        assert.doesNotMatch(await host.sh(`starling up ${flags} --dry-run`), /warning|relay/)
      })

      await t.test("the package's up removes a managed plugin that was left behind", async () => {
        await host.sh(`${up} ${flags}; docker network rm starling; docker rm -f starling`)
        const { steps } = JSON.parse(await host.sh(`starling up ${flags} --json`))
        const printed = JSON.stringify(steps)
        assert.match(printed, /removed plugin starling-relay/)
        await host.sh(/docker volume rm [^"]*/.exec(printed)?.[0] ?? assert.fail(printed))
        await host.boot()
        await host.sh(startContainer)
        await eventually(host, 'starling status', /^OK/)
      })

      await t.test('status warns that a disabled service will not return', async () => {
        await host.sh('systemctl disable starling; systemctl restart starling')
        await host.sh(await adviceFor(host, 'lost-at-boot'))
        await eventually(host, 'starling status', /^OK/)
      })

      await t.test("the image's up names what the package has left, and outlasts it", async () => {
        await host.sh('starling down')
        assert.match(
          await host.sh(`${up} ${flags} --json`),
          /the package has left .* rm -r \/etc\/starling/,
        )
        await host.sh(`apt purge -y starling; ${startContainer}`)
        await waitUntilOk(host)
      })
    }))
