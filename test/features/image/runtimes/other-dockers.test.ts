/** Installs from the image where Docker or its host differs from the defaults, as in bug reports about similar agents. */

import assert from 'node:assert/strict'
import { rm } from 'node:fs/promises'
import { test } from 'node:test'
import { startDnsmasq } from '../../../../simulations/lab/dns.ts'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import { bootWithImages, starling, up, waitUntilOk } from '../../../runtimes/image-host.ts'
import { saveImages, webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'

const socket = '/srv/docker/engine.sock'
const daemonJson = { 'live-restore': true, init: true, dns: ['192.0.2.1'] }

test('a host with iptables-legacy, live-restore, and a dockerd that makes its own socket', (t) =>
  withLab('image-other', async (lab) => {
    const images = await saveImages(lab, { starling: projectRoot })
    const host = await bootWithImages(await lab.addHost(), [images], 'Docker 20.10')
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    const peer = await lab.addHost()
    await using _resolver = await startDnsmasq(peer, peer.address, [
      '--host-record=example.com,192.0.2.7',
    ])
    const runDockerd = async (flags: string) => {
      // A dockerd that finds no containerd starts its own, and after a restart then loses its running containers.
      const unit = '[Unit]\nRequires=containerd.service\nAfter=containerd.service\n'
      await host.write(
        '/etc/systemd/system/docker.service',
        `${unit}[Service]\nType=notify\nKillMode=process\nExecStart=/usr/sbin/dockerd ${flags}\n`,
      )
      await host.boot()
    }
    await host.write('/etc/docker/daemon.json', JSON.stringify(daemonJson))
    await host.sh(`systemctl disable docker.socket; mkdir -p /srv/docker
      for name in ip{,6}tables{,-save,-restore}; do ln -sf xtables-legacy-multi /usr/sbin/$name; done`)
    await runDockerd('')
    const runWeb = (name: string) =>
      `docker run -d --name ${name} --network starling --dns 169.254.83.53 ${webImage}`

    await t.test("leaves the operator's containers alone if they have its names", async () => {
      for (const name of ['starling-previous', 'starling-setup']) {
        await host.sh(`docker create --name ${name} ${webImage}`)
        const { stderr } = await host.tryScript(up)
        await host.sh(
          /did not make the container .*: run (.*)/.exec(stderr)?.[1] ?? assert.fail(stderr),
        )
      }
    })

    await t.test("opens Docker's legacy firewall, and ignores a proxy", async () => {
      await host.write(
        '/root/.docker/config.json',
        '{"proxies":{"default":{"httpProxy":"http://127.0.0.1:9"}}}',
      )
      await host.sh(`${up}; ${runWeb('first')}`)
      await rm(host.outerPathOf('/root/.docker'), { recursive: true })
      assert.match(await host.sh('iptables-legacy -S'), /STARLING/)
      await eventually(host, `docker exec first ping -c 1 -W 1 ${peer.address}`)
    })

    await t.test("follows the host's resolv.conf when it is replaced", async () => {
      await host.sh(`echo nameserver ${peer.address} > /etc/resolv.new; mv /etc/resolv.{new,conf}`)
      await eventually(host, 'docker exec first nslookup -type=A example.com', /192\.0\.2\.7/)
      await waitUntilOk(host)
    })

    await t.test('learns new containers after dockerd has made a new socket', async () => {
      const startedAt = "docker inspect -f '{{.State.StartedAt}}' starling"
      const before = await host.sh(startedAt)
      await host.sh(`systemctl restart docker; ${runWeb('second')}`)
      assert.equal(await host.sh(startedAt), before)
      await eventually(host, `${starling} names`, /^second /m)
    })

    await t.test("holds no other container's network namespace", async () => {
      await host.sh('docker restart starling')
      assert.doesNotMatch(await host.sh('docker exec starling cat /proc/mounts'), /nsfs/)
    })

    await t.test('keeps its identity under a new host name and with another socket', async () => {
      const id = `${starling} status --json | grep '"node":'`
      await waitUntilOk(host)
      const before = await host.sh(id)
      await host.sh('docker rm -f first second; echo renamed > /etc/hostname')
      await runDockerd(`--host unix://${socket}`)
      const line = up.replace('-v /var/run/docker.sock', `-v ${socket}`)
      const sh = (script: string) => host.sh(`export DOCKER_HOST=unix://${socket}; ${script}`)
      await sh(`hostname renamed; ${line}; ${runWeb('third')}`)
      assert.equal(await sh(id), before)
      await eventually(host, `DOCKER_HOST=unix://${socket} ${starling} names`, /^third .* renamed/m)
    })
  }))
