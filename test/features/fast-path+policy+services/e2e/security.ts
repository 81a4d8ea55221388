/** Tests that isolation, encryption and lock-outs hold for connections on the fast path. */

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { ip } from '../../../../simulations/lab/iproute.ts'
import { run } from '../../../../simulations/lab/programs.ts'
import { rotateKey } from '../../../e2e/backups.ts'
import { runShellCommand, until, withLab } from '../../../e2e/lab.ts'
import { startPlaintextDetector } from '../../../e2e/plaintext-detector.ts'
import {
  type FastCluster,
  isolatingFlags,
  restartAgents,
  startAgent,
  startCluster,
} from '../cluster.ts'
import { closeAll, connect, inJob, startContainer } from '../containers.ts'
import {
  assertEndWithinTwoSeconds,
  assertOnOrdinaryPath,
  nft,
  waitUntilOffloaded,
} from '../observer.ts'
import { progressOf, waitForProgress } from '../talker.ts'
import { testFirewall } from './firewall.ts'

test('hosts with the fast path', (t) =>
  withLab('fast-path-security', async (lab) => {
    await run(['modprobe', 'br_netfilter'])
    const cluster = await startCluster(lab, ['--allow-from', 'any'])
    await testFirewall(t, cluster)
    const connections = await connect(cluster.first, cluster.near)
    await restartAgents([cluster.first.host, cluster.near.host], isolatingFlags)
    await waitUntilOffloaded(cluster.hosts, connections)
    await closeAll(connections)
    await testPromises(t, cluster)
  }))

async function testPromises(t: TestContext, cluster: FastCluster): Promise<void> {
  const { lab, hosts, first, near, far } = cluster

  await t.test("a container cannot send in its neighbour's flow", async () => {
    const forger = await startContainer(first.host, inJob('blog'))
    const streams = await connect(first, near, ['one-way'])
    await waitUntilOffloaded(hosts, streams)
    for (const each of streams) await each.setIdle(true)
    // It knows its gateway's MAC address from these pings, so that it needs no ARP under the forged address.
    for (const to of near.addresses)
      await runShellCommand(forger, `busybox ping -c 1 -W 1 ${to} || true`)
    const before = await progressOf(streams)
    for (const [at, { request }] of streams.entries()) {
      const from = first.addresses[at] ?? ''
      await ip(`-n ${forger.namespace} addr add ${from} dev eth0`)
      await forger.talker.open(near.talker, { ...request, from })
    }
    await sleep(1_000)
    assert.deepEqual(await progressOf(streams), before)
    assert.match(
      await runShellCommand(forger, 'cat /proc/net/snmp'),
      /^Udp:( \d+){3} [1-9]/m,
      'it has sent',
    )
    await forger.stop()
    for (const each of streams) await each.setIdle(false)
    await waitForProgress(streams)
    await closeAll(streams)
  })

  await t.test("a container does not inherit the flows of its address's last holder", async () => {
    const member = await startContainer(first.host, inJob('shop'))
    const streams = await connect(member, near, ['one-way'])
    await waitUntilOffloaded(hosts, streams)
    await member.stop()
    const stranger = await startContainer(first.host, `${inJob('blog')};IP=${member.addresses}`)
    assert.deepEqual(stranger.addresses, member.addresses)
    const before = await progressOf(streams)
    const seen = () => nft(first.host, 'list set inet observer ports')
    await until(
      'the observer forgets',
      async () => !(await seen()).includes(`${streams[0]?.request.port}`),
    )
    for (const { request } of streams) await stranger.talker.open(near.talker, request)
    await until('the stranger sends', async () =>
      (await seen()).includes(`${streams[0]?.request.port}`),
    )
    // Its own host holds it back for two seconds, and only the other host's rules stop it after that.
    await sleep(4_000)
    assert.deepEqual(await progressOf(streams), before)
    await stranger.stop()
  })

  await t.test('the connections of a host end when it is locked out', async () => {
    // On the LAN, nothing but the rules of isolation stops its packets.
    const connections = await connect(near, first, ['tcp', 'one-way'])
    await waitUntilOffloaded(hosts, connections)
    await rotateKey([first.host], '--without', near.host.name)
    await assertEndWithinTwoSeconds(connections)
    await closeAll(connections)
  })

  await t.test('down leaves nothing', async () => {
    const { host } = near
    await near.stop()
    await until('the table is there', async () =>
      /starling-fast/.test(await nft(host, 'list tables')),
    )
    const { exitCode, stderr } = await host.cliInNamespace('down')
    assert.equal(exitCode, 0, stderr)
    assert.doesNotMatch(await nft(host, 'list ruleset'), /starling|flowtable/)
  })

  const remaining = [first.host, far.host]
  const connections = await connect(first, far, ['tcp', 'udp', 'one-way'])

  await t.test("an isolated container's connections leave it while no agent runs", async () => {
    await waitUntilOffloaded(remaining, connections)
    await first.host.stopAgent('SIGKILL')
    await assertOnOrdinaryPath([first.host], connections)
  })

  await t.test('once encryption is required, no older connection leaks plaintext', async () => {
    await startAgent(first.host, [...isolatingFlags, '--encrypt', 'required'])
    await restartAgents([far.host], ['--fast-path', '--encrypt', 'required'])
    for (const host of remaining)
      await until('the kill switch is in place', async () =>
        /starling-encrypt/.test(await nft(host, 'list tables')),
      )
    await using captured = await startPlaintextDetector(lab)
    await waitUntilOffloaded(remaining, connections)
    // Without the device, the container's packets follow the default route, and only the kill switch stops them.
    first.host.signalAgent('SIGSTOP')
    await first.host.ip('link del starling-w')
    await sleep(1_000)
    first.host.signalAgent('SIGCONT')
    await waitUntilOffloaded(remaining, connections)
    assert.equal(captured.plaintextCount, 0)
  })

  await closeAll(connections)
}
