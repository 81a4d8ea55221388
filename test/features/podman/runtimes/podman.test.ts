/** Follows docs/guides/podman.md on a host with the command and Docker beside podman, and on one with only the image. */

import assert from 'node:assert/strict'
import { basename } from 'node:path'
import { test } from 'node:test'
import { findUnusedSlash24 } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import { startDockerd } from '../../../runtimes/dockerd.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { webImage } from '../../../runtimes/images.ts'
import type { IsolatedMachine } from '../../../runtimes/machine.ts'
import { eventually } from '../../../runtimes/machine.ts'
import {
  containerIpv4Address,
  observedSourceAddress,
  prepareHostAsGuideDescribes,
  runOnBothMachines,
  withTwoMachines,
} from '../../../runtimes/pair.ts'
import { configurePodman } from '../../../runtimes/podman.ts'

const page = 'docs/guides/podman.md'
const pools = '--pool 172.16.0.0/12,fd00:10::/40'
const key = 'c5'.repeat(32)
const exec = 'podman exec web'
const run = 'podman run --network starling'
const named = { IMAGE: `--name web ${webImage}` }

test('podman', (t) =>
  withTwoMachines('podman', { starling: projectRoot }, async (pair, images) => {
    const [h1, h2] = pair
    const seed = h1.host.address
    const [agent, ...dockerSteps] = readCodeBlockFromGuide(
      'docs/reference/by-hand.md',
      'Docker',
      0,
      {
        '10.0.1.71,10.0.1.72': `${seed} ${pools}`,
        IMAGE: `-d ${named.IMAGE}`,
      },
    ).split('\n')
    const startAgent = async (flags = ''): Promise<void> => {
      await h1.startDaemon('agent', `${agent} ${flags}`)
      await eventually(h1, 'starling status --wait')
    }
    await runOnBothMachines(pair, (each) => configurePodman(each, images))
    await startDockerd(h1, images)
    await h1.installStarling()
    await h1.sh(`echo ${key} | install -D -m 600 /dev/stdin /etc/starling/cluster.key`)
    await startAgent()

    await t.test('gets its network from one command, which is safe to repeat', async () => {
      await fails(h1, 'starling podman network starling --plugin-dir /opt', /netavark_plugin_dirs/)
      await h1.sh(readCodeBlockFromGuide(page, 'podman', 0, named))
      assert.match(await h1.sh('starling podman network starling --json'), /"created": false/)
      assert.equal(await h1.sh('find /etc -name "*.conflist"'), '')
    })

    await t.test('needs only the image', async () => {
      await prepareHostAsGuideDescribes(h2)
      await h2.sh('sysctl -w net.ipv6.conf.all.forwarding=1')
      const words = {
        'docker run': 'podman run',
        '10.0.1.70': `${seed} ${pools}`,
        '=KEY': `=${key}`,
      }
      await h2.sh(
        readCodeBlockFromGuide('docs/reference/container.md', 'Start the agent', 3, words),
      )
      await eventually(h2, 'podman exec starling starling status --wait')
      await h2.sh(
        `${readCodeBlockFromGuide('docs/reference/podman.md', 'From the image')}; ${run} -d ${named.IMAGE}`,
      )
    })

    await t.test("reaches other hosts in both families, and Docker's containers", async () => {
      await h1.sh(dockerSteps.join('\n'))
      const [first, second] = await runOnBothMachines(pair, (each) =>
        containerIpv4Address(each, exec),
      )
      const target = await containerIpv4Address(h1, 'docker exec web')
      assert.equal(await observedSourceAddress(h2, { exec, target: first }), second)
      assert.equal(await observedSourceAddress(h2, { exec, target }), second)
      assert.equal(await observedSourceAddress(h1, { exec, target }), first)
      const ipv6 = await h2.sh(
        "podman inspect -f '{{.NetworkSettings.Networks.starling.GlobalIPv6Address}}' web",
      )
      await h1.sh(
        `${run} --rm --cap-add NET_RAW ${webImage} sh -c 'for i in $(seq 30); do ping -c 1 -W 1 ${ipv6} && exit; sleep .2; done; false'`,
      )
    })

    await t.test('gets the addresses and ports that it asks for, and releases them', async () => {
      const taken = [
        await containerIpv4Address(h1, exec),
        await containerIpv4Address(h1, 'docker exec web'),
      ]
      const four = `${findUnusedSlash24('172.16.0.0/22', taken.join())}.99`
      const wishes = `--ip ${four} --ip6 fd00:10::99 --mac-address 02:00:00:00:00:99`
      await h1.sh(`${run} -d --name fixed ${wishes} -p 8079-8080:79-80 -p 53:53/udp ${webImage}`)
      assert.match(
        await h1.sh('podman exec fixed ip address'),
        new RegExp(`02:00:00:00:00:99.*${four}/.*fd00:10::99/`, 's'),
      )
      assert.equal(await observedSourceAddress(h2, { target: `${seed}:8080` }), h2.host.address)
      await observedSourceAddress(h1, { target: '127.0.0.1:8080' })
      await fails(h1, `${run} --rm --ip ${four} ${webImage} true`, new RegExp(four))
      await h1.sh('podman restart fixed')
      await observedSourceAddress(h2, { target: `${seed}:8080` })
      await h1.sh('podman rm -f fixed')
      assert.doesNotMatch(
        await h1.sh('starling ip list; iptables-save; ip6tables-save'),
        new RegExp(`${four}|::99\\b|dport 8080`),
      )
    })

    await t.test(
      'starts no container while its database is locked, unless isolate is off',
      async () => {
        const plugin = await h1.sh('ls /usr/local/libexec/netavark/*')
        const moved = `/opt/${basename(plugin)}`
        await h1.sh(`mv ${plugin} ${moved}`)
        await h1.write(plugin, whileLocked(moved), 0o755)
        await fails(h1, `${run} --rm ${webImage} true`, /cannot read the container's labels/)
        await h1.stopDaemon('agent')
        await startAgent('--isolate off')
        await h1.sh(`${run} -d --name api --label starling.address=auto ${webImage}
        mv ${moved} ${plugin}`)
        const shown = await eventually(h1, 'starling services api', /\n {2}ready/)
        await observedSourceAddress(h1, { exec, target: shown.split(/\s+/)[1] ?? '' })
        await h1.sh('podman rm -f --time 0 api')
        await eventually(h1, 'starling services api --forget')
      },
    )

    await t.test('says what is missing or in the way', async () => {
      await fails(h1, `${run} --rm -p 2000-2399:2000-2399 ${webImage} true`, /at most 100 ports/)
      await h1.sh('mv /usr/lib/cni/bridge /opt')
      for (const script of ['starling podman network other', `${run} --rm ${webImage} true`])
        await fails(h1, script, /no CNI plugin bridge.*install containernetworking-plugins/)
      await h1.sh(`starling podman network other --bin-dir /opt
        ${run.replace('starling', 'other')} --rm ${webImage} true
        podman network rm other; mv /opt/bridge /usr/lib/cni`)
      await fails(h1, 'starling podman network podman', /its driver is bridge/)
      await fails(h1, 'PATH=/none /usr/local/bin/starling podman network x', /not in the PATH/)
      await fails(h1, 'starling podman uninstall', /first run podman network rm starling/)
    })

    await t.test('ends containers while the agent is down, and starts none', async () => {
      const id = await h1.sh("podman inspect -f '{{.Id}}' web")
      assert.ok((await h1.sh('starling ip list --json')).includes(id))
      await h1.stopDaemon('agent')
      await h1.sh('podman rm -f web')
      await fails(h1, `${run} --rm ${webImage} true`, /agent of this host does not answer/)
      assert.equal(await h1.sh('ip -o link show master starling0 | wc -l'), '1', "only Docker's")
      await startAgent()
      await eventually(h1, 'starling ip list --json', new RegExp(`^(?!.*${id})`, 's'))
    })

    await t.test("leaves Docker's network working when it is removed", async () => {
      await h1.sh(readCodeBlockFromGuide(page, 'Remove'))
      assert.equal(await h1.sh('ls -A /usr/local/libexec/netavark'), '')
      await observedSourceAddress(h2, {
        exec,
        target: await containerIpv4Address(h1, 'docker exec web'),
      })
    })
  }))

/** A program that runs another one while it holds podman's database, as a second podman may. */
const whileLocked = (program: string): string => `#!${process.execPath}
const database = new (require('node:sqlite').DatabaseSync)('/var/lib/containers/storage/db.sql', { timeout: 9000 })
database.exec('BEGIN EXCLUSIVE')
process.exitCode = require('node:child_process').spawnSync('${program}', process.argv.slice(2), { stdio: 'inherit' }).status
database.close()
`

async function fails(machine: IsolatedMachine, script: string, message: RegExp): Promise<void> {
  const { exitCode, stderr } = await machine.tryScript(script)
  assert.notEqual(exitCode, 0, script)
  assert.match(stderr, message)
}
