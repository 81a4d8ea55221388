/** Boots a host with Docker with and without starling, and compares its sysctls, its rules and what a neighbour reaches. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Container } from '../../simulations/lab/container.ts'
import { run } from '../../simulations/lab/programs.ts'
import { version } from '../../src/config/version.ts'
import { runShellCommand, until, waitUntilReady, withLab } from '../e2e/lab.ts'
import { addContainerTo } from '../e2e/pair.ts'
import { DockerHost, makePackages } from './docker-host.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { eventually } from './machine.ts'
import {
  addNeighbouringHosts,
  addressesBehindHost,
  canPingAddress,
  networkBehindHost,
  reachableTargets,
} from './neighbouring-hosts.ts'

const pools = ['10.48.0.0/12', 'fd00:10::/48'] as const
const poolFlags = pools.flatMap((pool) => ['--pool', pool])
const install = `dpkg -i starling_${version}_amd64.deb`
const strangers = { private: '172.17.0.2', ...addressesBehindHost }

const ipv4AddressOf = "docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'"

/** Stands in for Incus, which starts before Docker, switches forwarding on, and masquerades its guests' bridge. */
const guestsService = `[Unit]
After=starling.service
Before=docker.service
[Service]
Type=oneshot
ExecStart=/bin/sh /root/start-guests
[Install]
WantedBy=multi-user.target
`
const startGuests = `echo 1 > /proc/sys/net/ipv4/ip_forward
ip link add guests0 up type bridge; ip address add 192.168.9.1/24 dev guests0; ip link set guest master guests0
nft 'table ip guests { chain c { type nat hook postrouting priority 100; ip saddr 192.168.9.0/24 masquerade; }; }'
`

const sysctls = `grep -rs . /proc/sys/net/ipv[46]/conf/{all,default,eth?} /proc/sys/net/ipv4/ip_* /proc/sys/net/bridge || true`
const rules = 'iptables -S; iptables -t nat -S; ip6tables -S'

test('a host with Docker routes for strangers only as it would without starling', (t) =>
  withLab('neighbourhood', async (lab) => {
    const packages = await makePackages(lab)
    const files = [...packages, '/usr/bin/busybox']
    const h1 = await DockerHost.createOn(await lab.addHost(), files, 'Docker 20.10')
    await using _host = { [Symbol.asyncDispose]: () => h1.remove() }
    const h2 = await lab.addHost()
    const { neighbour: nas, office } = await addNeighbouringHosts(lab, h1.host)
    await h1.host.ip(`route add default via ${h2.address}`)
    const reboot = async () => {
      await h1.boot()
      await until(
        'the private container runs',
        () => canPingAddress(h1.host, strangers.private),
        60_000,
      )
    }
    await h1.boot()
    await h1.sh(`tar c busybox | docker import - busybox
      docker run -d --restart always --stop-signal KILL busybox /busybox sleep inf`)
    const stateOfHost = async () => (await h1.sh(`${sysctls}; ${rules}`)).split('\n').sort()
    const withoutStarling = await stateOfHost()
    const assertClosed = async (others = {}) =>
      assert.deepEqual(await reachableTargets(nas, { ...strangers, ...others }), [])
    const isOpen = async () =>
      (await reachableTargets(nas, strangers)).length === Object.keys(strangers).length
    await assertClosed()

    await t.test('after the steps for an agent in a container', async () => {
      const guide = readCodeBlockFromGuide.bind(null, 'docs/reference/container.md')
      const ipv6 = guide('IPv6', 0, { POOL: pools[1] })
      // This Debian has no procps, and the reboot applies the file.
      await h1.sh(`${guide('Prepare the host', 0, { 'sysctl -ep': 'cat' })}\n${ipv6}`)
      await reboot()
      assert.equal(await h1.sh('cat /proc/sys/net/ipv6/conf/all/forwarding'), '1')
      await assertClosed()
      await h1.sh(guide('Remove it by hand').split('\n').at(-1) ?? '')
    })

    await t.test('if the package is only installed', async () => {
      await h1.sh(install)
      await reboot()
      assert.deepEqual(await stateOfHost(), withoutStarling)
      await assertClosed()
    })

    const printed = await h1.sh(
      `starling up ${poolFlags.join(' ')} --allow-from any --dns-resolver none --announce ${networkBehindHost}`,
    )
    const key = await h1.sh('cat /etc/starling/cluster.key')
    const joining = ['--seed', h1.host.address, '--cluster-key', key]
    await h2.startAgent([...joining, ...poolFlags, '--allow-from', 'any'])
    await waitUntilReady([h2])
    const far = await addContainerTo(h2)
    const ofH2 = { remote: far.at(4, 9) }
    const startWeb = 'docker run -d --name web --network starling busybox /busybox sleep inf'
    const assertClusterWorks = async () => {
      await h1.sh(startWeb)
      const format =
        '{{range .NetworkSettings.Networks}}{{.IPAddress}} {{.GlobalIPv6Address}}{{end}}'
      const web = (await h1.sh(`docker inspect -f '${format}' web`)).split(' ')
      for (const address of [...web, addressesBehindHost.plant])
        await until(`h2's container reaches ${address}`, () =>
          canPingAddress(far.container, address),
        )
      await until('h2 itself reaches the announced network', () =>
        canPingAddress(h2, addressesBehindHost.plant),
      )
      await h1.sh('docker rm -f web')
    }

    await t.test('after starling up, and after a reboot', async () => {
      assert.doesNotMatch(printed, /no firewall limits/)
      assert.match(printed, /any machine .* can reach its containers .*allowFrom=none/s)
      await assertClusterWorks()
      await assertClosed(ofH2)
      await reboot()
      await assertClosed()
      await assertClusterWorks()
      await assertClosed(ofH2)
      await eventually(h1, 'starling status')
    })

    await t.test("and Docker's internal networks stay apart from starling's", async () => {
      await h1.sh(`${startWeb}; docker network create --internal back
        docker run -d --name db --network back busybox /busybox sleep inf`)
      for (const [from, to] of [
        ['web', 'db'],
        ['db', 'web'],
      ]) {
        const ping = `docker exec ${from} /busybox ping -c 1 -W 1 $(${ipv4AddressOf} ${to})`
        assert.match(await h1.sh(`! ${ping} 2>&1`), /100% packet loss|unreachable/)
      }
      await h1.sh('docker rm -f web db; docker network rm back')
    })

    await t.test(
      'unless the operator lets the LAN reach the pool, as the manual shows',
      async () => {
        await h1.sh(
          readCodeBlockFromGuide('docs/guides/outside-access.md', 'From a LAN', 0, {
            LAN: '10.0.0.0/16',
          }),
        )
        await until('the neighbour reaches the container', () => canPingAddress(nas, ofH2.remote))
        await assertClosed()
        await h1.sh('starling set allowFrom=any')
      },
    )

    await t.test('while the agent is stopped, also if Docker starts only then', async () => {
      await h1.sh('systemctl disable docker docker.socket')
      await h1.boot()
      await eventually(h1, 'starling doctor || true', /no firewall limits it/)
      await h1.sh('systemctl stop starling; systemctl enable --now docker.socket docker')
      await until('the private container runs', () => canPingAddress(h1.host, strangers.private))
      await assertClosed(ofH2)
      await until('the announced network is reached', () =>
        canPingAddress(far.container, addressesBehindHost.plant),
      )
    })

    await t.test('after down', async () => {
      await h1.sh('starling down')
      await assertClosed()
      // With the value 2, the uplink accepts router advertisements as it did with 1 and without forwarding.
      const state = (await stateOfHost()).map((line) => line.replace(/accept_ra:2/, 'accept_ra:1'))
      assert.deepEqual(state, withoutStarling)
    })

    await t.test(
      'after an upgrade from the latest release without openForward, which loses no packet',
      async (t) => {
        if (packages.length < 2) return t.skip('the release is not in the history of this clone')
        await h1.sh(`dpkg -i released.deb
        printf '%s\\n' STARLING_SEED=${h2.address} STARLING_OPEN_FORWARD=false >> /etc/default/starling
        systemctl enable starling`)
        await reboot()
        await eventually(h1, 'starling docker network starling')
        await assertClosed(ofH2)
        await assertClusterWorks()
        const plant = new Container('plant', office.namespace, addressesBehindHost.plant)
        await plant.start()
        await using _plant = { [Symbol.asyncDispose]: () => plant.stop() }
        const stop = await far.container.startPinging(plant)
        await h1.sh(install)
        await assertClosed(ofH2)
        await assertClusterWorks()
        const { sent, received } = await stop()
        assert.equal(received, sent)
        await eventually(h1, 'starling status')
      },
    )

    await t.test('guests keep working if their program starts before Docker', async () => {
      const guest = await lab.addHost()
      await h1.host.ip(`link add guest up type veth peer name eth1 netns ${guest.namespace}`)
      await runShellCommand(
        guest,
        `set -e; ip link delete eth0; ip link set eth1 up
        ip address add 192.168.9.2/24 dev eth1; ip route add default via 192.168.9.1`,
      )
      await h1.write('/etc/systemd/system/guests.service', guestsService)
      await h1.write('/root/start-guests', startGuests)
      await h1.sh(
        'systemctl enable guests; systemctl add-wants sysinit.target systemd-journald.service',
      )
      await reboot()
      await until('the guest reaches the LAN', () => canPingAddress(guest, nas.address))
      await assertClosed()
      await eventually(h1, 'journalctl --output=cat', /set the policy of IPv4 FORWARD to DROP/)
      await h1.sh('systemctl disable guests')
    })

    await t.test("Docker's ip-forward-no-drop also holds after a firewall reload", async () => {
      await h1.write('/etc/default/docker', 'UNUSED=--ip-forward-no-drop\n')
      await h1.sh(
        "iptables-save | sed '/STARLING/d; s/^:FORWARD DROP/:FORWARD ACCEPT/' | iptables-restore",
      )
      await eventually(h1, 'cat /proc/sys/net/ipv4/conf/lo/tag', /^8\d3\d$/)
      assert.match(await h1.sh('iptables -S FORWARD; rm /etc/default/docker'), /^-P FORWARD ACCEPT/)
    })

    await t.test('and a host that its operator made a router stays one', async () => {
      const settings = 'net.ipv4.ip_forward = 1\nnet.ipv6.conf.all.forwarding = 1\n'
      await h1.write('/etc/sysctl.d/99-router.conf', settings)
      await h1.sh('systemctl enable starling')
      await reboot()
      await until('it routes', isOpen)
    })

    await t.test('the containers stay reachable when Docker is upgraded to 28', async () => {
      await h1.sh(`sed -i /OPEN_FORWARD/d /etc/default/starling; systemctl restart starling
        ${startWeb.replace('-d', '-d --restart always')}; sync`)
      await h1.powerOff()
      const upgraded = await DockerHost.createOn(h1.host, files)
      await using _upgraded = { [Symbol.asyncDispose]: () => upgraded.powerOff() }
      await upgraded.boot()
      await upgraded.sh(`${install}; systemctl stop docker.socket docker; rm -r /var/lib/docker`)
      for (const path of [
        '/var/lib/docker',
        '/var/lib/starling',
        '/etc/starling',
        '/etc/default/starling',
      ])
        await run(['cp', '-a', '-T', h1.outerPathOf(path), upgraded.outerPathOf(path)])
      await upgraded.sh('systemctl enable starling')
      await upgraded.boot()
      const web = await eventually(upgraded, `${ipv4AddressOf} web`, /\d/)
      assert.match(await upgraded.sh('iptables -t raw -S'), / ! -i starling0 -j DROP/)
      await until('packets flow again', () => canPingAddress(far.container, web))
      await upgraded.sh('starling up --open-firewall')
      await eventually(upgraded, 'starling status && starling doctor')
    })
  }))
