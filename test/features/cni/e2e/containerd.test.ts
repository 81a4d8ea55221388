/**
 * Runs containers of real containerds on two hosts, with `ctr run --cni` and the network that `starling cni install`
 * writes.
 */

import assert from 'node:assert/strict'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { waitForExit } from '../../../../simulations/lab/programs.ts'
import {
  addressesLeasedTo,
  fetchLeases,
  fetchProblems,
  routeDestinations,
  statusOf,
  until,
} from '../../../e2e/lab.ts'
import { withContainerdHosts } from './containerds.ts'

test('containers of two containerds ping each other, and disappear with their leases', () =>
  withContainerdHosts('containerd', [], async (hosts, containerds) => {
    const [h1, h2] = hosts
    const [one, two] = containerds
    assert.ok(h1 && h2 && one && two)
    const running = [one.run('web', '--rm'), two.run('web', '--rm')]
    const containers = []
    for (const [index, containerd] of containerds.entries()) {
      const host = hosts[index] as LabHost
      const lease = await until(`${host.name} leases`, async () => (await fetchLeases(host))[0])
      assert.deepEqual([lease.id, lease.network], ['default-web', 'starling'])
      await until('the container runs', () => containerd.pidOf('web'))
      containers.push(await containerd.startEchoServer('web', lease.address))
    }
    const [from, to] = containers
    assert.ok(from && to)
    assert.equal((await from.ping(to, 3)).received, 3)
    assert.equal((await to.ping(from, 3)).received, 3)

    // A container ends while no agent runs, and its lease ends with the next agent.
    await h2.stopAgent('SIGKILL')
    for (const containerd of containerds) await containerd.ctr('task', 'kill', '-s', 'KILL', 'web')
    for (const child of running) assert.equal(await waitForExit(child), 137)
    assert.deepEqual(await fetchLeases(h1), [])
    await h2.startAgent(['--seed', h1.address])
    await until('an agent answers', () => statusOf(h2))
    await until('its lease ends', async () => (await fetchLeases(h2)).length === 0)
  }))

test('a new container with the name of one that nobody deleted gets its own lease', () =>
  withContainerdHosts('containerds', [], async ([host], [containerd]) => {
    assert.ok(host && containerd)
    // With --detach, ctr never calls DEL.
    assert.equal(await waitForExit(containerd.run('db', '--detach')), 0)
    const [former] = await fetchLeases(host)
    await containerd.removeContainer('db')
    assert.equal(await waitForExit(containerd.run('db', '--detach')), 0)
    const [lease, ...more] = await fetchLeases(host)
    assert.deepEqual(more, [])
    assert.equal(lease?.address, former?.address)
    const container = await containerd.startEchoServer('db', lease?.address ?? '')
    assert.equal((await container.ping(await gatewayOf(host), 1)).sent, 1)
    await containerd.removeContainer('db')
  }))

test("lost leases are adopted from CNI's cache", () =>
  withContainerdHosts('ctrlost', [], async (hosts, containerds) => {
    const [h1, h2] = hosts
    const [one, two] = containerds
    assert.ok(h1 && h2 && one && two)
    for (const containerd of containerds)
      assert.equal(await waitForExit(containerd.run('web', '--detach')), 0)
    const [kept = ''] = await addressesLeasedTo(h1, 'default-web')
    const [remote = ''] = await addressesLeasedTo(h2, 'default-web')
    const web = await one.startEchoServer('web', kept)
    const far = await two.startEchoServer('web', remote)
    assert.equal(await h1.stopAgent(), 'SIGTERM')
    for (const name of ['leases', 'leases-wal'])
      await rm(join(h1.directory, 'state', name), { force: true })
    const after = h1.logLines.length
    await h1.startAgent(['--seed', h2.address])
    await h1.waitForNote('in-sync', { after })

    assert.notEqual(await waitForExit(one.run('refused', '--rm')), 0)
    assert.match((await fetchProblems(h1)).get('leases-unreadable') ?? '', /starling ip adopt/)
    assert.deepEqual(await fetchLeases(h1), [])
    assert.equal((await h2.cli('announce', '10.70.0.0/24')).exitCode, 0)
    await until('routes go on', async () => (await routeDestinations(h1)).includes('10.70.0.0/24'))
    assert.equal((await web.ping(far)).received, 3)

    const adopted = await h1.cli('ip', 'adopt', '--from', one.cacheDir)
    assert.equal(adopted.exitCode, 0, adopted.stderr)
    assert.deepEqual(await addressesLeasedTo(h1, 'default-web'), [kept])
    assert.equal((await fetchProblems(h1)).has('leases-unreadable'), false)
    assert.equal(await waitForExit(one.run('next', '--detach')), 0)
    const [next = ''] = await addressesLeasedTo(h1, 'default-next')
    assert.notEqual(next, kept)
    assert.equal((await web.ping(await one.startEchoServer('next', next))).received, 3)
  }))

const gatewayOf = async (host: LabHost): Promise<string> =>
  (await host.callApi('Status')).claims[0]?.gateway ?? ''
