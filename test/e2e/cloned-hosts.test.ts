/** Tests cloned machines: two hosts with the same disk, and so with one identity. */

import assert from 'node:assert/strict'
import { cp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { readIdentity } from '../../src/adapters/store/identity.ts'
import { readStoredState } from '../../src/adapters/store/store.ts'
import { recordUnlessTombstone } from '../../src/core/records/record.ts'
import {
  fetchProblems,
  isHealthy,
  runShellCommand,
  startHosts,
  subnetOf,
  until,
  waitForConvergence,
  waitUntilReady,
  withLab,
} from './lab.ts'

/** Copies the disk of a running machine. Its lock is a socket, which no copy includes. */
async function copyDisk(from: LabHost, to: LabHost): Promise<void> {
  // Temporary files may be renamed at any moment.
  const filter = (source: string) => !/\/lock$|\.tmp$/.test(source)
  await cp(join(from.directory, 'state'), join(to.directory, 'state'), { recursive: true, filter })
}

const gatewayOf = async (host: LabHost, subnet: string): Promise<string | undefined> =>
  (await host.routes()).find(({ dst }) => dst === subnet)?.gateway

const reports = (host: LabHost, code: string, ...places: readonly LabHost[]): Promise<unknown> =>
  until(`${host.name} says ${code}`, async () => {
    // An agent that has just started does not answer yet.
    const found = await fetchProblems(host).catch(() => new Map<string, string>())
    const text = found.get(code) ?? ''
    return places.every(({ address }) => text.includes(address))
  })

test('a clone takes nothing from the original, however often it starts, and every status names both addresses', () =>
  withLab('clone', async (lab) => {
    const [witness, original] = (await startHosts(lab, 2)) as [LabHost, LabHost]
    await waitForConvergence(witness, original)
    const subnet = await subnetOf(original)
    const clone = await lab.addHost()
    await copyDisk(original, clone)
    const options = ['--seed', witness.address]
    const gateways = new Set<string | undefined>()
    for (let start = 0; start < 3; start += 1) {
      await clone.startAgent(options)
      await reports(clone, 'duplicate-identity', original, clone)
      gateways.add(await gatewayOf(witness, subnet))
      await reports(original, 'duplicate-identity', original, clone)
      await reports(witness, 'node-twice', original, clone)
      gateways.add(await gatewayOf(witness, subnet))
      await clone.stopAgent('SIGKILL')
    }
    assert.deepEqual([...gateways], [original.address])
    assert.equal(await subnetOf(original), subnet)
    await until(
      'the copy is forgotten',
      async () => !(await fetchProblems(witness)).has('node-twice'),
    )
    await waitForConvergence(witness, original)
  }))

test('a clone that started first gives way to the original, which keeps its identity', () =>
  withLab('clone-first', async (lab) => {
    const [witness, original] = (await startHosts(lab, 2)) as [LabHost, LabHost]
    await waitForConvergence(witness, original)
    const subnet = await subnetOf(original)
    await original.stopAgent('SIGKILL')
    const clone = await lab.addHost()
    await copyDisk(original, clone)
    const options = ['--seed', witness.address]
    await clone.startAgent(options)
    await until(
      'the clone is taken for the node',
      async () => (await gatewayOf(witness, subnet)) === clone.address,
    )
    await original.startAgent(options)
    await reports(clone, 'duplicate-identity', original, clone)
    await reports(original, 'duplicate-identity', original, clone)
    await until(
      'the original has its routes again',
      async () => (await gatewayOf(witness, subnet)) === original.address,
    )
    assert.equal(await subnetOf(original), subnet)
    // This is the fix that status names: the copy becomes a new node.
    await clone.stopAgent()
    await rm(join(clone.directory, 'state'), { recursive: true })
    await clone.startAgent(options)
    await clone.waitForNote('claim-confirmed')
    await waitForConvergence(witness, original, clone)
  }))

test('a host that restarts on another interface does not take itself for a clone', () =>
  withLab('two-nics', async (lab) => {
    const [witness, host] = (await waitUntilReady(await startHosts(lab, 2))) as [LabHost, LabHost]
    const subnet = await subnetOf(host)
    await runShellCommand(
      host,
      `ip link add eth1 type veth peer name eth1 netns ${witness.namespace}`,
    )
    await runShellCommand(host, 'ip addr add 10.5.0.2/24 dev eth1; ip link set eth1 up')
    await runShellCommand(witness, 'ip addr add 10.5.0.1/24 dev eth1; ip link set eth1 up')
    await host.stopAgent()
    await host.startAgent(['--seed', witness.address, '--interface', 'eth1'])
    await until('the route follows', async () => (await gatewayOf(witness, subnet)) === '10.5.0.2')
    await until('all is well', () => isHealthy(host))
    assert.ok(!host.logLines.some(({ code }) => code === 'duplicate-identity'))
  }))

test('a host whose public address is its seed does not take itself for a clone', () =>
  withLab('hairpin', async (lab) => {
    await lab.addLan(1)
    const host = await lab.addHost()
    const nat = await lab.addHost()
    const inner = await lab.moveToLan(host, 1)
    const outer = await lab.moveToLan(nat, 1)
    await runShellCommand(
      nat,
      `sysctl -qw net.ipv4.ip_forward=1; nft 'table ip nat {
        chain in { type nat hook prerouting priority -100; dnat to ${inner}; }
        chain out { type nat hook postrouting priority 100; snat to ${outer}; }; }'`,
    )
    await host.startAgent(['--seed', outer])
    assert.match((await host.waitForNote('in-sync')).msg, /seeds-are-self/)
    await waitUntilReady([host])
    assert.deepEqual([...(await fetchProblems(host)).keys()], [])
  }))

test('a template that boots takes nothing from a clone that has long been the node', () =>
  withLab('template', async (lab) => {
    const quick = ['--tenure-ms', '100']
    const [witness, template] = (await waitUntilReady(await startHosts(lab, 2, quick))) as [
      LabHost,
      LabHost,
    ]
    const subnet = await subnetOf(template)
    await template.stopAgent()
    const clone = await lab.addHost()
    await copyDisk(template, clone)
    const options = ['--seed', witness.address, ...quick]
    await clone.startAgent(options)
    const state = join(clone.directory, 'state')
    const keys = await readIdentity(state)
    assert.ok(keys)
    await until(
      'the clone has settled',
      async () =>
        recordUnlessTombstone((await readStoredState(state, keys.id)).own.entry)?.moves === 1,
    )
    await clone.stopAgent()
    await clone.startAgent(options)
    await waitForConvergence(witness, clone)
    const after = witness.logLines.length
    await template.startAgent(options)
    await reports(template, 'duplicate-identity', template, clone)
    assert.match((await fetchProblems(template)).get('duplicate-identity') ?? '', /takes no part/)
    await reports(witness, 'node-twice', template, clone)
    assert.equal(await gatewayOf(witness, subnet), clone.address)
    assert.ok(!witness.logLines.slice(after).some(({ code }) => code === 'routes-written'))
  }))
