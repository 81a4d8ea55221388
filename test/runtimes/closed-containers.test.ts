/** Checks by packets that a new cluster's containers stay closed on a host with Docker 28 and no firewall. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, until, waitUntilReady, withLab } from '../e2e/lab.ts'
import { DockerHost, makePackageAndImage } from './docker-host.ts'
import { adviceFor, eventually } from './machine.ts'

const pool = '10.48.0.0/12'

const composeFile = `services:
  db: { image: web, ports: ['8080:80'], stop_signal: KILL, labels: ['starling.allow=*'] }
`

test('the containers of a new cluster are as closed as those of plain Compose', (t) =>
  withLab('closed-containers', async (lab) => {
    const machine = await DockerHost.createOn(await lab.addHost(), await makePackageAndImage(lab))
    await using _machine = { [Symbol.asyncDispose]: () => machine.remove() }
    const { host } = machine
    const peer = await lab.addHost()
    const stranger = await lab.addHost()
    await stranger.ip(`route add ${pool} via ${host.address}`)
    await machine.write('/etc/ufw/ufw.conf', 'ENABLED=no\n')
    await machine.write('/etc/docker/daemon.json', '{ "live-restore": true }\n')
    await machine.write('/root/shop/compose.yaml', composeFile)
    await machine.boot()
    await machine.sh(`docker import -c 'CMD httpd -f -p 80 -h /www' stand-in.tar web
      dpkg -i starling_*.deb; starling up --pool ${pool} --dns-resolver none
      cd shop; starling compose up -d`)
    const db = await machine.sh(
      "docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' $(docker ps -q)",
    )
    const key = await machine.sh('cat /etc/starling/cluster.key')
    await peer.startAgent(['--seed', host.address, '--cluster-key', key, '--pool', pool])
    await waitUntilReady([peer])
    const calls = (from: typeof peer, target: string) =>
      runShellCommand(from, `timeout 1 busybox wget -qO- http://${target}/cgi-bin/who`).then(
        Boolean,
        () => false,
      )
    const assertClosed = async () => {
      await until('the cluster gets in', () => calls(peer, db))
      await until('the published port answers', () => calls(stranger, `${host.address}:8080`))
      assert.equal(await calls(stranger, db), false)
    }

    await t.test('status names a stranger, and the command that admits it', async () => {
      await assertClosed()
      const status = (await eventually(machine, 'starling status')).replace(/\s+/g, ' ')
      const command = `starling set allowFrom=${stranger.address}/32`
      assert.ok(status.includes(command), status)
      await machine.sh(command)
      await until('it gets in', () => calls(stranger, db))
      await machine.sh('starling set allowFrom=none')
      await assertClosed()
    })

    await t.test('the service can read a rule with an ipset', async () => {
      await runShellCommand(host, 'ipset create bans hash:ip')
      await machine.sh(`iptables -I INPUT -m set --match-set bans src -j DROP
        iptables -F STARLING; systemctl restart starling`)
      await eventually(machine, 'starling status && iptables -S STARLING', /-j DROP/)
      await assertClosed()
    })

    await t.test("status reports a rule that drops the other hosts' subnets", async () => {
      const { gateway } = JSON.parse((await peer.cli('status', '--json')).stdout).claims[0]
      const rule = `DOCKER-USER -s ${gateway}/22 -m conntrack --ctstate NEW -j DROP`
      await machine.sh(`iptables -I ${rule}`)
      await adviceFor(machine, 'forward-dropped')
      await machine.sh(`iptables -D ${rule}`)
      await eventually(machine, 'starling status')
    })

    await t.test('a restart of dockerd closes them again while no agent runs', async () => {
      await machine.sh('systemctl stop starling; nft flush ruleset')
      assert.equal(await calls(stranger, db), true, 'the flush has opened the host')
      await machine.sh('systemctl restart docker')
      await assertClosed()
    })

    await t.test('so does a restart, a reload or a stop of nftables', async () => {
      await machine.write('/etc/nftables.conf', 'flush ruleset\n')
      for (const verb of ['restart', 'reload', 'stop']) {
        await machine.sh(`systemctl ${verb} nftables`)
        await until('the cluster gets in', () => calls(peer, db))
        assert.equal(await calls(stranger, db), false, verb)
      }
    })
  }))
