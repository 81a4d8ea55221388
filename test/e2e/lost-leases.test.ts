/** Tests containers on a host whose state was lost or restored from an old copy: they keep their addresses. */

import assert from 'node:assert/strict'
import { cp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { CniRuntime } from '../../simulations/lab/cni-runtime.ts'
import type { Container } from '../../simulations/lab/container.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import {
  fetchLeases,
  startHosts,
  until,
  waitForConvergence,
  waitUntilReady,
  withLab,
} from './lab.ts'

/** With few addresses, an agent that forgot one would soon grant it again. */
const small = ['--pool', '10.200.0.0/16', '--prefix-length', '28']

async function granted(host: LabHost, id: string): Promise<string | undefined> {
  const { exitCode, stdout } = await host.cli('ip', 'allocate', id)
  return exitCode === 0 ? stdout.trim() : undefined
}

async function attached(host: LabHost, id: string): Promise<Container> {
  const address = await granted(host, id)
  const { subnets } = await host.callApi('Leases')
  return host.addContainer(`${address}/28`, subnets[0]?.gateway ?? '')
}

async function reaches(one: Container, other: Container): Promise<boolean> {
  const { sent, received } = await one.ping(other)
  return sent === received
}

async function restarted(host: LabHost, options: readonly string[]): Promise<void> {
  await host.stopAgent('SIGKILL')
  await host.startAgent(options)
  await until('the agent answers', () => host.callApi('Leases').catch(() => undefined))
}

test('after an old copy of the state is restored, no address of a running container is granted again', () =>
  withLab('restored', async (lab) => {
    const [witness, host] = (await startHosts(lab, 2, small)) as [LabHost, LabHost]
    await waitForConvergence(witness, host)
    const options = ['--seed', witness.address, ...small]
    const state = join(host.directory, 'state')
    const backup = join(host.directory, 'backup')
    const first = await attached(host, 'first')
    await host.stopAgent()
    await cp(state, backup, { recursive: true })
    await host.startAgent(options)
    await waitForConvergence(witness, host)
    const later = [await attached(host, 'second'), await attached(host, 'third')]
    await host.stopAgent('SIGKILL')
    await rm(state, { recursive: true })
    await cp(backup, state, { recursive: true })
    await host.startAgent(options)
    for (const code of ['leases-sought', 'leases-found']) await host.waitForNote(code)
    await waitForConvergence(witness, host)
    const running = new Set([first, ...later].map(({ address }) => address))
    const held = (await fetchLeases(host)).map(({ address }) => address)
    assert.deepEqual(new Set(held), running)
    for (let count = 0; ; count += 1) {
      const address = await granted(host, `new-${count}`)
      if (address === undefined) break
      assert.ok(!running.has(address), `${address} is granted again`)
    }
    // The runtime asks for the address that the container had, so it is the same container.
    const [second] = later
    const again = await host.cli('ip', 'allocate', 'second', '--address', second?.address ?? '')
    assert.equal(again.exitCode, 0, again.stderr)
  }))

test('after the state is lost, running containers are reachable again under their addresses', () =>
  withLab('lost', async (lab) => {
    const [witness, host] = (await startHosts(lab, 2, small)) as [LabHost, LabHost]
    await waitForConvergence(witness, host)
    const far = await attached(witness, 'far')
    const near = await attached(host, 'near')
    assert.ok(await reaches(far, near))
    await host.stopAgent('SIGKILL')
    await rm(join(host.directory, 'state'), { recursive: true })
    await restarted(host, ['--seed', witness.address, ...small])
    await host.waitForNote('leases-found')
    await until('they reach each other', () => reaches(far, near))
    // The others now find that a new node is at its address, and no longer route to the former one's subnet.
    const streams = [await far.startPinging(near), await near.startPinging(far)]
    await witness.waitForNote('node-down')
    await until('the former subnet is unreachable', async () =>
      (await witness.routes()).some(({ type }) => type === 'unreachable'),
    )
    for (const stop of streams) {
      const { sent, received } = await stop()
      assert.ok(sent - received <= 2, `${sent - received} of ${sent} echoes are lost`)
    }
    assert.ok(await reaches(near, far))
    assert.ok((await fetchLeases(host)).some(({ address }) => address === near.address))
    const fresh = await attached(host, 'fresh')
    assert.ok(await reaches(far, fresh))
    assert.ok(await reaches(near, fresh))
  }))

test('after the state is lost, the address of an ended container is freed', () =>
  withLab('ended', async (lab) => {
    const [host] = (await waitUntilReady(await startHosts(lab, 1, small))) as [LabHost]
    const runtime = new CniRuntime(host)
    await runtime.install()
    const name = `${host.namespace}-ends`
    await ip(`netns add ${name}`)
    const attachment = { id: 'ends', ifname: 'eth0', netns: `/run/netns/${name}` }
    const added = await runtime.add(attachment)
    await host.stopAgent('SIGKILL')
    await rm(join(host.directory, 'state'), { recursive: true })
    await restarted(host, ['--seed', host.address, ...small])
    await until('it is found', async () => (await fetchLeases(host)).length === 1)
    assert.equal(await runtime.del(attachment, added), undefined)
    assert.deepEqual(await fetchLeases(host), [])
  }))
