/** Changes the settings that place the agent's things, and removes the package in the ways that sequences.test.ts does not draw. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../e2e/lab.ts'
import { DockerHost, makePackageAndImage } from '../docker-host.ts'
import { eventually } from '../machine.ts'
import { listOpenPorts } from './inventory.ts'

const clusterKey = 'ab'.repeat(32)
const pools = '10.48.0.0/12,fd00:10::/48'

test('the package takes back what it has changed', (t) =>
  withLab('apt-changes', async (lab) => {
    const peer = await lab.addHost()
    await peer.startAgent(['--cluster-key', clusterKey, '--pool', pools, '--tunnel', 'always'])
    const host = await DockerHost.createOn(await lab.addHost(), await makePackageAndImage(lab))
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    await host.boot()
    await host.sh('docker import stand-in.tar web')
    const install = 'apt install -y ./starling_*.deb'
    const up = `starling up --open-firewall --seed ${peer.address} --cluster-key ${clusterKey} --pool ${pools} --tunnel always --dns-resolver none`
    const openPorts = async () => (await listOpenPorts(host)).flat()
    const networks = 'docker network ls --format {{.Name}}'

    await t.test("up and down find Docker at the settings' socket", async () => {
      const other = 'DOCKER_HOST=unix:///run/other.sock'
      await host.sh(`${install}; mv /run/docker.sock /run/other.sock`)
      await host.sh(`${up} --docker-socket /run/other.sock`)
      assert.match(await host.sh(`${other} ${networks}`), /starling/)
      await host.sh('starling down --delete-settings; mv /run/other.sock /run/docker.sock')
      assert.doesNotMatch(await host.sh(networks), /starling/)
    })

    await t.test('another protocol leaves nothing of the former one', async () => {
      await host.sh(up)
      const traces = `ip -brief link; ip route; ip -6 route; nft list chains | grep -i starling`
      assert.match(await host.sh(traces), /starling-x .*proto 83/s)
      await host.sh('starling set protocol=90')
      await eventually(host, 'starling status', /^OK/)
      assert.doesNotMatch(await host.sh(traces), /starling-x |proto 83|table inet starling /)
      await host.sh('starling set --unset protocol')
      await eventually(host, 'starling status', /^OK/)
      assert.doesNotMatch(await host.sh(traces), /starling\S*90|proto 90/i)
    })

    await t.test(
      'a rule that the operator has taken over stays, and a removed one comes back',
      async () => {
        await host.sh('ufw allow 4790/udp comment mine; ufw delete allow 7871/tcp')
        await host.sh('starling set tunnel=never --open-firewall --timeout 0 || true')
        assert.deepEqual(await openPorts(), ['4790/udp', '7871/tcp'])
        await host.sh('ufw delete allow 4790/udp; starling set tunnel=always --open-firewall')
      },
    )

    await t.test('a port that the running agent still uses stays open', async () => {
      await host.sh('echo "port: 7881" >> /etc/starling/starling.yaml; starling set tunnel=always')
      assert.deepEqual(await openPorts(), ['4790/udp', '7871/tcp'])
      await host.sh("sed -i '/^port: 7881/d' /etc/starling/starling.yaml")
    })

    await t.test('up and down wait their turn', async () => {
      const printed = await host.sh(`starling set logLevel=debug > output &
        until [ -s output ]; do sleep .02; done; kill -STOP $!
        timeout 20 starling up 2>&1 || true; timeout 20 starling down 2>&1 || true
        kill -CONT $!; wait`)
      assert.equal(printed.match(/another command is changing/g)?.length, 2, printed)
    })

    await t.test(
      'apt remove keeps the node, and the next installation can still undo it',
      async () => {
        const subnet = 'ip -4 -brief address show starling0'
        const before = await host.sh(subnet)
        await host.sh('apt remove -y starling')
        assert.deepEqual(await openPorts(), ['4790/udp', '7871/tcp'])
        await host.sh(`${install}; starling up`)
        assert.equal(await host.sh(subnet), before)
        await host.sh('starling down --delete-settings')
        assert.deepEqual(await openPorts(), [])
        assert.ok(!(await host.succeeds('ls /etc/starling')))
      },
    )

    await t.test('a purge goes by the host as it is, not as it was at the removal', async () => {
      const saved = '/etc/starling/journal.removed'
      // As if the tarball had opened another port since the removal.
      await host.sh(`${up}; starling down --print-journal > earlier
        starling set port=7881 --open-firewall; docker network rm starling
        apt remove -y starling; mv earlier ${saved}; docker network create starling`)
      assert.doesNotMatch(await host.sh('apt purge -y starling'), /cannot/)
      assert.deepEqual(await openPorts(), [])
      await host.sh(`docker network rm starling; ${install}`)
    })

    await t.test('a purge does without valid settings, and names what it must leave', async () => {
      await host.sh(`${up}; docker run -d --name web --network starling web sleep 1d
        echo 'port: many' >> /etc/starling/starling.yaml; touch /etc/starling/notes`)
      const printed = await host.sh('apt purge -y starling')
      assert.match(printed, /starling: cannot remove network starling \(.*active endpoints/)
      assert.match(printed, /starling: cannot remove starling0 \(containers still use it\)/)
      assert.match(printed, /starling: the agent's own firewall rules stay/)
      assert.match(printed, /starling: ignored the settings: .*port/)
      assert.match(printed, /starling: kept \/etc\/starling\/notes/)
      assert.match(
        printed,
        /starling: kept \/etc\/starling\/starling.yaml, which you have written or changed/,
      )
      assert.deepEqual(await openPorts(), [])
      assert.equal(
        await host.sh('ls /etc/starling; ip route show proto 83'),
        'notes\nstarling.yaml',
      )
    })
  }))
