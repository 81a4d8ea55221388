/** Follows the advice that `starling status` gives in a new cluster whose hosts have neither Docker nor a firewall. */

import assert from 'node:assert/strict'
import { rm } from 'node:fs/promises'
import { basename } from 'node:path'
import { test } from 'node:test'
import { until, withLab } from '../e2e/lab.ts'
import { DockerHost, makePackages } from './docker-host.ts'
import { eventually } from './machine.ts'
import { addNeighbouringHosts, addressesBehindHost, canPingAddress } from './neighbouring-hosts.ts'

const pool = '10.48.0.0/12'

/** Waits for the row of `status` about strangers that matches `row`, and returns the command at its end. */
async function commandAfter(machine: DockerHost, row: RegExp): Promise<string> {
  const status = await eventually(machine, 'starling status', row)
  const rows = status.split(/\n(?=\S)/).map((each) => each.replace(/\s+/g, ' '))
  return rows.find((each) => row.test(each))?.replace(/.* run( there)?: /, '') ?? ''
}

test('status names what a new cluster closes or leaves open, with a command that helps', (t) =>
  withLab('closed-cluster', async (lab) => {
    const packages = await makePackages(lab)
    const [own, released] = packages.map((path) => basename(path))
    await using machines = new AsyncDisposableStack()
    const addMachine = async () => {
      const machine = await DockerHost.createOn(await lab.addHost(), packages, 'Docker 20.10')
      machines.defer(() => machine.remove())
      for (const link of [
        'multi-user.target.wants/docker.service',
        'sockets.target.wants/docker.socket',
      ])
        await rm(machine.outerPathOf(`/etc/systemd/system/${link}`))
      await machine.boot()
      await machine.host.ip('route add default dev eth0')
      return machine
    }
    const h1 = await addMachine()
    const printed = await h1.sh(`dpkg -i ${own}; starling up --pool ${pool} --dns-resolver none`)

    const skip = !released && 'the released version is not in the history of this clone'
    /** Joins a new host with the line that `up` has printed, and expects it to admit only the cluster. */
    const assertJoinsClosed = async (
      deb: string | undefined,
      founder: DockerHost,
      output: string,
    ) => {
      const joiner = await addMachine()
      const join = /starling up --join .*/.exec(output)?.[0]
      await joiner.sh(`dpkg -i ${deb}; ${join} --dns-resolver none`)
      const { claims, strangers } = JSON.parse(await eventually(joiner, 'starling status --json'))
      assert.deepEqual(strangers.allowFrom, ['none'])
      const container = claims[0].gateway.replace(/1$/, '9')
      await joiner.host.addContainer(`${container}/22`, claims[0].gateway)
      const stranger = await lab.addHost()
      await stranger.ip(`route add ${pool} via ${joiner.host.address}`)
      await until('the cluster gets in', () => canPingAddress(founder.host, container))
      assert.equal(await canPingAddress(stranger, container), false)
      await joiner.sh('starling set allowFrom=any')
      await until('the stranger gets in once it may', () => canPingAddress(stranger, container))
      await joiner.sh('starling leave --force')
      await joiner.powerOff()
    }

    await t.test('the latest release takes an invitation of this version', { skip }, () =>
      assertJoinsClosed(released, h1, printed),
    )

    await t.test('a host that becomes a router later', async () => {
      const { neighbour } = await addNeighbouringHosts(lab, h1.host)
      const isRouted = () => canPingAddress(neighbour, addressesBehindHost.office)
      assert.equal(await isRouted(), false)
      await h1.sh(await commandAfter(h1, /did not route/))
      await until('the host routes', isRouted)
      await h1.boot()
      await eventually(h1, 'starling status')
      assert.equal(await isRouted(), true)
    })

    await t.test('this version takes an invitation of the latest release', { skip }, async () => {
      await h1.powerOff()
      const founder = await addMachine()
      const output = await founder.sh(
        `dpkg -i ${released}; starling up --pool ${pool} --dns-resolver none`,
      )
      await assertJoinsClosed(own, founder, output)
    })
  }))
