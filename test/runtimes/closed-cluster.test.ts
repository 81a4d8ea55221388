/** Follows the advice that `starling status` gives in a new cluster whose hosts have neither Docker nor a firewall. */

import assert from 'node:assert/strict'
import { rm } from 'node:fs/promises'
import { basename } from 'node:path'
import { test } from 'node:test'
import { latestReleaseCommit } from '../../simulations/chaos/earlier-version.ts'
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
    const packages = await makePackages(lab, latestReleaseCommit)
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
    await t.test('a host that joins with the latest release', { skip }, async () => {
      const h2 = await addMachine()
      const join = /starling up --join .*/.exec(printed)?.[0]
      await h2.sh(`dpkg -i ${released}; ${join} --dns-resolver none`)
      const { gateway } = JSON.parse(await eventually(h2, 'starling status --json')).claims[0]
      const container = gateway.replace(/1$/, '9')
      await h2.host.addContainer(`${container}/22`, gateway)
      const stranger = await lab.addHost()
      await stranger.ip(`route add ${pool} via ${h2.host.address}`)
      await until('the stranger gets in', () => canPingAddress(stranger, container))

      const command = await commandAfter(h1, /earlier\s+version/)
      await h2.sh(`dpkg -i ${own}; ${command}`)
      await until('the cluster gets in', () => canPingAddress(h1.host, container))
      assert.equal(await canPingAddress(stranger, container), false)
    })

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
  }))
