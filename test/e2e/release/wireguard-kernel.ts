/** Tests the kernel's own WireGuard device. wireguard-kernel.test.ts runs this in an emulated machine. */

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { test } from 'node:test'
import { ip } from '../../../simulations/lab/iproute.ts'
import { run } from '../../../simulations/lab/programs.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../../simulations/parse-or-throw.ts'
import { formatEndpoint } from '../../../src/adapters/netlink/wireguard/control.ts'
import { KernelWireguardControl } from '../../../src/adapters/netlink/wireguard/kernel-control.ts'
import type { WireguardPeer } from '../../../src/core/kernel/resources.ts'
import { WireguardPeerPlanner } from '../../../src/core/paths/encryption/wireguard-peer-planner.ts'
import { runShellCommand, until, withLab } from '../lab.ts'
import { canPing, dualStackPoolFlags, startHostPair, waitUntilAllHealthy } from '../pair.ts'
import { startCanaryTraffic, startPlaintextDetector } from '../plaintext-detector.ts'

test('a device takes 1,000 peers, one of them with 2,000 prefixes, and reads back as written', async () => {
  await ip('link add many type wireguard')
  const control = new KernelWireguardControl('many')
  const makePrefixes = (length: number, at: number) =>
    Array.from({ length }, (_, index) =>
      parsePrefixOrThrow(`fd00:${at + 1}:${(index + 1).toString(16)}::/64`),
    )
  const peers = Array.from(
    { length: 1_000 },
    (_, at): WireguardPeer => ({
      publicKey: randomBytes(32).toString('base64'),
      allowed: [
        parsePrefixOrThrow(`10.${at >> 8}.${at & 255}.0/24`),
        ...makePrefixes(at === 500 ? 1_999 : 1, at),
      ],
      endpoints: [
        { address: parseAddressOrThrow(at % 2 ? '192.0.2.1' : '2001:db8::1'), port: 1 + at },
      ],
      keepaliveSeconds: at % 3 ? 25 : 0,
      failures: 0,
    }),
  )
  const fewer = peers.slice(100).map((peer) => ({ ...peer, allowed: peer.allowed.slice(1) }))
  try {
    const planner = new WireguardPeerPlanner()
    for (const wanted of [peers, fewer]) {
      await control.writePeers(planner.planChanges(wanted, (await control.read()).peers))
      assert.deepEqual(planner.planChanges(wanted, (await control.read()).peers), [])
      const [, ...shown] = (await run(['wg', 'show', 'many', 'dump'])).trim().split('\n')
      assert.deepEqual(
        shown.map((line) => {
          const [key, , endpoint, allowed = '', , , , keepalive] = line.split('\t')
          return `${key} ${endpoint} ${allowed.split(',').sort()} ${keepalive}`
        }),
        wanted.map(
          ({ publicKey, endpoints, allowed, keepaliveSeconds }) =>
            `${publicKey} ${endpoints.map(formatEndpoint)} ${allowed.map(({ text }) => text).sort()} ${keepaliveSeconds || 'off'}`,
        ),
      )
    }
  } finally {
    await control.close()
    await ip('link del many')
  }
})

test('agents encrypt both families with it', (t) =>
  withLab('kernel-wireguard', async (lab) => {
    const options = ['--encrypt', 'required']
    const [near, far] = await startHostPair(lab, { options })
    await waitUntilAllHealthy(lab)
    for (const { host } of [near, far]) {
      assert.match(await host.ip('link show type wireguard'), /starling-w/)
      assert.equal((await host.callApi('Status')).encryption?.userspace, false)
    }
    await using captured = await startPlaintextDetector(lab)

    await t.test('no packet is lost while agents are killed and prefixes change', async () => {
      const streams = await Promise.all(
        ([4, 6] as const).map((family) => near.container.startPinging(far.at(family, 9), 5)),
      )
      for (const { host } of [near, far]) await host.stopAgent('SIGKILL')
      for (const { host } of [near, far])
        await host.startAgent(['--seed', '10.1.0.71', ...dualStackPoolFlags, ...options])
      await waitUntilAllHealthy(lab)
      const prefix = '10.77.0.0/24'
      const isAllowed = async () =>
        (await runShellCommand(near.host, 'wg show starling-w allowed-ips')).includes(prefix)
      await far.host.callApi('Announce', { prefix })
      await until('the prefix is allowed', isAllowed)
      await far.host.callApi('Withdraw', { prefix })
      await until('the prefix is gone', async () => !(await isAllowed()))
      for (const stop of streams) {
        const { sent, received } = await stop()
        assert.ok(sent > 50, `only ${sent} echoes`)
        assert.equal(received, sent)
      }
    })

    await t.test('a deleted device comes back, and nothing leaks meanwhile', async () => {
      await using traffic = await startCanaryTraffic(near, far)
      await traffic.waitForEchoes()
      await near.host.ip('link del starling-w')
      await until('packets pass', () => canPing(near, far))
      await traffic.waitForEchoes()
      assert.equal(captured.plaintextCount, 0)
    })
  }))
