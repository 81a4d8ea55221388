/** Follows README on two hosts with ufw, Docker, podman and containerd. test/deploy/debian.test.ts adds systemd. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { enableUfw, startDockerd } from './dockerd.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { webImage } from './images.ts'
import { eventually, type IsolatedMachine } from './machine.ts'
import { assertNameResolvesQuickly, commandToIdentifyWebServer } from './names.ts'
import {
  assertContainersConnectWithoutNat,
  containerIpv4Address,
  observedSourceAddress,
  runOnBothMachines,
  runSetupAndStartAgent,
  withTwoMachines,
} from './pair.ts'
import { configurePodman } from './podman.ts'

const readme = readCodeBlockFromGuide.bind(null, 'README.md', 'Install and run')
const [found = '', join = ''] = readCodeBlockFromGuide('README.md', 'starling')
  .split('\n')
  .map((line) => line.replace(/^h\d# | +#.*/g, ''))
const names = readCodeBlockFromGuide.bind(null, 'docs/guides/names.md')
const written = 'find /etc/starling /etc/cni -type f -printf "%p %m %i %T@\\n" | sort'

test('starling up connects the containers of two hosts', (t) =>
  withTwoMachines('up', {}, async (pair, images) => {
    const [first, second] = pair
    await runOnBothMachines(pair, async (machine) => {
      await machine.installStarling()
      await enableUfw(machine)
      await startDockerd(machine, images)
      await configurePodman(machine, images)
    })
    let joinLine = ''

    await t.test(
      'a dry run changes nothing, and avoids the networks of host and Docker',
      async () => {
        await first.sh('ip route add 10.50.0.0/16 dev eth0')
        await first.write(
          '/etc/docker/daemon.json',
          '{"default-address-pools": [{"base": "10.120.0.0/16", "size": 24}]}',
        )
        const printed = await first.sh(`${found} --dry-run`)
        assert.match(printed, /^cluster +pool 10\.64\.0\.0\/12 /m)
        assert.match(printed, /^Docker +would run /m)
        assert.doesNotMatch(
          await first.sh('find /etc /var/lib /run -maxdepth 3; docker network ls'),
          /starling/,
        )
      },
    )

    await t.test(
      'the first host prints the same line before and after its agent runs',
      async () => {
        const [invitation = ''] =
          /starling-invitation:\S+/.exec(await runSetupAndStartAgent(first, found)) ?? []
        joinLine = join.replace('INVITATION', invitation)
        const printed = await first.sh(found)
        assert.ok(printed.endsWith(joinLine), printed)
        assert.equal(await first.sh('stat -c %a /etc/starling/*'), '600\n600\n600')
      },
    )

    await t.test('a host whose packets are lost is told so, and gets no network', async () => {
      await second.sh('iptables -I INPUT -p udp ! --dport 53 -j DROP')
      await runSetupAndStartAgent(second, joinLine)
      await eventually(second, 'starling status || true', /path-silent/)
      const { exitCode, stdout, stderr } = await second.tryScript(`${joinLine} --timeout 1`)
      assert.equal(exitCode, 1)
      assert.match(stdout, /\[path-silent\]/)
      assert.match(stderr, /^starling: the network does not work .*\n$/)
      assert.doesNotMatch(await second.sh('docker network ls'), /starling/)
      await second.sh('iptables -D INPUT -p udp ! --dport 53 -j DROP')
    })

    await t.test('containers of all runtimes reach the other host, and the LAN', async () => {
      assert.match(await second.sh(`${joinLine} --timeout 200`), / 1 of 1 path passed the test/)
      await runOnBothMachines(pair, async (machine) => {
        await machine.sh(readme(0, { nginx: webImage }))
        await machine.sh(readme(0, { docker: 'podman', nginx: webImage }))
      })
      for (const runtime of ['docker', 'podman'])
        await assertContainersConnectWithoutNat(pair, `${runtime} exec web`)
      const ctr = 'ctr --address /run/docker/containerd/containerd.sock'
      await first.sh(`${ctr} images import '${images}'`)
      const exec = `${ctr} run --rm --cni --cgroup ${first.controlGroup}/c docker.io/library/${webImage} c$RANDOM`
      const target = await containerIpv4Address(second, 'docker exec web')
      assert.match((await observedSourceAddress(first, { exec, target })) ?? '', /^10\.64\./)
      await second.sh(`ufw allow 80/tcp; docker run -d --network host ${webImage}`)
      assert.equal(
        await observedSourceAddress(first, {
          exec: 'docker exec web',
          target: second.host.address,
        }),
        first.host.address,
      )
    })

    await t.test("podman's containers find each other by name, and after a move", async (t) => {
      const [db = '', ping = ''] = names('podman and Nomad', 0, { IMAGE: webImage })
        .replace(/^h\d# /gm, '')
        .split('\n')
      await first.sh(db.replace('-d', '-d --network-alias sql'))
      await eventually(second, ping.replace('--rm', '--rm --cap-add NET_RAW'))
      await second.sh(`podman exec web ${commandToIdentifyWebServer('sql')} | grep .`)
      await first.sh('podman rm -f db')
      const start = async () => (await second.sh(db)).slice(0, 12)
      t.diagnostic(`after ${await assertNameResolvesQuickly(first, 'podman exec web', start)} ms`)
      await first.sh(names('Docker', 0, { 'IMAGE getent hosts': `${webImage} ping -c 1` }))
      await second.sh('podman rm -f db')
    })

    await t.test(
      'a Compose application spans both hosts, beside another with the same services',
      async (t) => {
        const shop = 'cd deploy/examples/shop'
        const [web, db] = ['web', 'db'].map((each) => `docker compose up -d --no-deps ${each}`)
        const idOf = (machine: IsolatedMachine, compose: string) =>
          machine.sh(`${shop}; ${compose} ps -q db | cut -c -12`)
        await runOnBothMachines(pair, (machine) =>
          machine.sh(`${shop}; printf '%s_IMAGE=${webImage}\\n' WEB DB > .env`),
        )
        const [ofService = '', ofFile] = [0, 1].map((index) =>
          readCodeBlockFromGuide('docs/reference/compose.md', 'Without starling compose', index),
        )
        const lines = ofService.replace('default, ', '').replace(/^/gm, '    ')
        const byHand = `services:\n  web:\n${lines}\n  db:\n${lines}\n${ofFile}\n`
        await runOnBothMachines(pair, (machine) =>
          machine.write('/srv/deploy/examples/shop/docker-compose.override.yml', byHand),
        )
        const blog = 'docker-compose -p blog'
        await first.sh(`${shop}; ${web}; ${db}; ${blog} up -d`)
        const inWeb = 'docker exec shop-web-1'
        assert.equal(
          await first.sh(`${inWeb} ${commandToIdentifyWebServer('db')}`),
          await idOf(first, 'docker compose'),
        )
        await first.sh(`${shop}; docker compose rm -sf db`)
        const start = async () => {
          await second.sh(`${shop}; ${db}`)
          return second.sh('docker ps -q --filter name=shop-db')
        }
        t.diagnostic(`after ${await assertNameResolvesQuickly(first, inWeb, start)} ms`)
        assert.equal(
          await first.sh(`docker exec blog_web_1 ${commandToIdentifyWebServer('db')}`),
          await idOf(first, blog),
        )
        // This lookup comes before Docker has reported the container to the agent.
        const atOnce = `${shop}; docker compose run --rm --no-deps -T web ${commandToIdentifyWebServer('db')}`
        assert.equal(await first.sh(atOnce), await idOf(second, 'docker compose'))
        assert.match(await second.sh('starling names'), /^db\.blog .* h1\ndb\.shop .* h2$/m)
      },
    )

    await t.test('that application moves to starling compose, one host at a time', async () => {
      for (const machine of pair) {
        await machine.sh('cd deploy/examples/shop; rm *.override.yml; starling compose up -d')
        assert.equal(
          await eventually(
            first,
            `docker exec shop-web-1 ${commandToIdentifyWebServer('db')}`,
            /./,
          ),
          await second.sh(
            'docker ps -q --filter name=shop- --filter label=com.docker.compose.service=db',
          ),
        )
      }
      assert.equal(
        await first.sh('docker ps --format {{.Names}} --filter label=starling.networks'),
        'shop-web-1',
      )
    })

    await t.test('status reports a missing CNI plugin, as doctor does', async () => {
      await second.sh('rm /usr/lib/cni/starling-ipam')
      await eventually(
        second,
        '! starling status',
        /starling-ipam is missing.*starling cni install/s,
      )
      await second.sh('starling cni install && starling status --wait')
    })

    await t.test('a repeat changes nothing', async () => {
      // The network is edited, and the plugin is that of another version.
      await second.sh(
        'echo >> /etc/cni/net.d/10-starling.conflist; echo >> /usr/lib/cni/starling-ipam',
      )
      const before = await second.sh(written)
      for (const line of [found, joinLine]) assert.match(await second.sh(line), /^settings +kept /)
      assert.equal(await second.sh(written), before)
      await runOnBothMachines(pair, (machine) => machine.sh('starling status --wait'))
    })

    await t.test(
      'set replaces old plugins, and gives only an unedited network the resolver',
      async () => {
        const network = '/etc/cni/net.d/10-starling.conflist'
        const setDns = async (value: boolean): Promise<string> => {
          await second.sh(`starling set dns=${value}`)
          await second.stopDaemon('agent')
          await runSetupAndStartAgent(second, found)
          return second.sh(`starling set dns=${value}`)
        }
        await second.sh('echo >> /usr/local/libexec/netavark/starling')
        const edited = await second.sh(`cksum ${network}`)
        await setDns(false)
        await second.sh('cmp /usr/lib/cni/starling-ipam /usr/local/libexec/netavark/starling')
        assert.doesNotMatch(await second.sh('starling set dns=false'), /^(CNI|podman) /m)
        assert.equal(await second.sh(`cksum ${network}`), edited)
        await second.sh(`starling cni install; ! grep addsDns ${network}`)
        await setDns(true)
        await second.sh(`grep addsDns ${network}`)
      },
    )

    await t.test(
      'a repeat notices a pending restart, and a LAN that hides the other host',
      async () => {
        await first.sh('echo "mtu: 1400" >> /etc/starling/starling.yaml')
        await assert.rejects(first.sh(found), /differs from its settings in mtu/)
        await second.stopDaemon('agent')
        await second.sh('ip address add 10.64.0.9/24 dev eth0')
        await runSetupAndStartAgent(second, joinLine)
        await eventually(second, 'starling status || true', /10\.64\.0\.0\/24/)
        await assert.rejects(second.sh(`${found} --timeout 5`), /the network does not work/)
      },
    )

    await t.test(
      'down removes what all runtimes got, also after a crash of the agent',
      async () => {
        await second.sh('docker rm -f $(docker ps -aq); podman stop -t 0 web')
        await assert.rejects(second.sh('starling down'), /nothing was changed.* remove web first/)
        await second.sh('podman rm web; ip address del 10.64.0.9/24 dev eth0')
        await second.stopDaemon('agent', 'SIGKILL')
        await second.sh('starling down --delete-settings')
        const left = `find /etc /usr/local /usr/lib/cni /var/lib -maxdepth 3 ! -path '/usr/local/bin/*'; docker network ls; podman network ls
        ip link; ip route; nft list ruleset; ufw status`
        assert.doesNotMatch(await second.sh(left), /starling|proto 83/i)
        await eventually(first, 'starling status || true', /0 other nodes/)
      },
    )
  }))
