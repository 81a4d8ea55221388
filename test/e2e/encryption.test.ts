/** Encrypts between real agents with wireguard-go, while a capture on the router looks for plaintext. */

import assert from 'node:assert/strict'
import { mkdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { starlingExecutable } from '../../simulations/lab/agent-host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import { LineBasedProcess } from '../../simulations/lab/line-program.ts'
import { runAllowingFailure } from '../../simulations/lab/programs.ts'
import { wg } from '../../simulations/lab/wireguard.ts'
import { assertConnectedNetworksWin } from './announced-lan.ts'
import { fetchProblems, runShellCommand, statusOf, until, withLab } from './lab.ts'
import {
  canPing,
  dualStackPoolFlags,
  type HostWithContainer,
  listenAndRecordSourceAddresses,
  sendUdpPacket,
  startHostPair,
  waitUntilAllHealthy,
} from './pair.ts'
import { startCanaryTraffic, startPlaintextDetector } from './plaintext-detector.ts'

/** Agents then use it, and not wireguard-go. */
const hasKernelDevice =
  (await runAllowingFailure(['unshare', '--net', 'ip', 'link', 'add', 'type', 'wireguard']))
    .exitCode === 0
const required = ['--encrypt', 'required']

async function restart({ host }: HostWithContainer, mode: string, program?: string): Promise<void> {
  await host.stopAgent('SIGKILL')
  await host.startAgent(['--seed', '10.1.0.71', ...dualStackPoolFlags, '--encrypt', mode], program)
}

const secretOf = ({ host }: HostWithContainer): string =>
  join(host.directory, 'state/wireguard-secret')

const hasProblem = ({ host }: HostWithContainer, code: string) =>
  until(`${host.name} reports ${code}`, async () =>
    (await statusOf(host))?.problems.find((one) => one.code === code),
  )

/** Resolves once the host has dropped more plaintext, which shows that containers have sent some meanwhile. */
async function dropsMore({ host }: HostWithContainer, set: 'covered' | 'pools'): Promise<void> {
  const counter = new RegExp(`(?<=^\\s*ip.*daddr @${set}.* packets )\\d+`, 'gm')
  const counts = async () =>
    (await runShellCommand(host, 'nft list table inet starling-encrypt')).match(counter) ?? []
  const before = await counts()
  assert.equal(before.length, 2)
  await until('both families are dropped', async () =>
    (await counts()).every((count, at) => Number(count) > Number(before[at])),
  )
}

describe('encryption', { concurrency: 2 }, () => {
  for (const lan of [1, 2]) {
    test(`goes from off to required and back without breaking a connection, ${lan === 1 ? 'on one LAN' : 'across a router'}`, () =>
      withLab(`rolling${lan}`, async (lab) => {
        const sides = await startHostPair(lab, { lan })
        const [near, far] = sides
        await using traffic = await startCanaryTraffic(near, far)
        for (const [mode, ...isPlain] of [
          ['on', true, false],
          ['required', false, false],
          ['on', false, false],
          ['off', true, true],
        ] as const) {
          for (const [at, side] of sides.entries()) {
            await restart(side, mode)
            await waitUntilAllHealthy(lab)
            await using captured = await startPlaintextDetector(lab)
            await traffic.waitForEchoes()
            if (isPlain[at]) await until('plaintext shows', async () => captured.plaintextCount > 0)
            else assert.equal(captured.plaintextCount, 0)
            if (mode !== 'on' || !isPlain[at]) continue
            const { stdout } = await near.host.cli('status')
            assert.match(stdout, /not encrypted: h2.*protects little/s)
            assert.equal(stdout.includes('wireguard-go: slower'), !hasKernelDevice)
          }
        }
        for (const { host } of sides)
          assert.doesNotMatch(
            await runShellCommand(host, 'ip link; nft list tables'),
            /starling-(w|encrypt)/,
          )
      }))
  }

  test('leaks nothing through restarts, a lost device, a purge, a new key, a boot and a leave', () =>
    withLab('leaks-nothing', async (lab) => {
      const [near, far] = await startHostPair(lab, { options: required })
      await using captured = await startPlaintextDetector(lab)
      await using traffic = await startCanaryTraffic(near, far)
      const recovers = async () => {
        await waitUntilAllHealthy(lab)
        await until('packets pass', () => canPing(near, far))
        assert.equal(captured.plaintextCount, 0)
      }
      const stop = await near.container.startPinging(far.container, 5)
      for (const side of [near, far]) {
        await restart(side, 'required')
        await recovers()
      }
      const { sent, received } = await stop()
      assert.equal(received, sent)

      await near.host.ip('link del starling-w')
      await recovers()
      for (const harm of ['set starling-w down', 'del starling-w']) {
        await near.host.stopAgent('SIGKILL')
        await near.host.ip(`link ${harm}`)
        await dropsMore(near, 'covered')
        await restart(near, 'required')
        await recovers()
      }

      await near.host.callApi('Purge')
      await dropsMore(near, 'covered')
      await near.host.callApi('Resync')
      await recovers()

      const oldKey = await wg(far.host, 'show starling-w peers')
      await rm(secretOf(near))
      await restart(near, 'required')
      await recovers()
      const newKey = (await near.host.callApi('Status')).encryption?.publicKey
      assert.notEqual(newKey, oldKey)
      assert.equal(await wg(far.host, 'show starling-w peers'), newKey)
      await traffic.waitForEchoes()

      // The container is faster than the agent, and no peer answers.
      for (const { host } of [near, far]) await host.stopAgent('SIGKILL')
      await runShellCommand(
        near.host,
        'sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0; ip addr flush starling0 scope global; ip link del starling-w; nft flush ruleset',
      )
      await restart(near, 'required')
      await until('the rules are back', async () =>
        (await runShellCommand(near.host, 'nft list tables')).includes('encrypt'),
      )
      await dropsMore(near, 'covered')
      await restart(far, 'required')
      await recovers()

      await far.host.callApi('AllocateLease', { id: 'c1' })
      assert.match((await far.host.cli('leave', '--force')).stdout, /kill switch stays/)
      await dropsMore(near, 'pools')
      await using _back = await startCanaryTraffic(far, near)
      await dropsMore(far, 'covered')
      assert.equal(captured.plaintextCount, 0)
    }))

  test('allows exactly the routed prefixes, loses no packet when they change, and keeps its key to itself', () =>
    withLab('allowed-ips', async (lab) => {
      const [near, far] = await startHostPair(lab, { options: required })
      const stop = await near.container.startPinging(far.container, 2)
      for (const [command, count] of [
        ['announce', 3],
        ['withdraw', 2],
      ] as const) {
        await far.host.cli(command, '10.77.0.0/24')
        await until('the prefixes follow', async () => {
          const [, ...allowed] = (await wg(near.host, 'show starling-w allowed-ips')).split(/\s+/)
          const routed = [...(await near.host.routes(4)), ...(await near.host.routes(6))].map(
            ({ dst }) => dst,
          )
          return routed.length === count && `${allowed.sort()}` === `${routed.sort()}`
        })
      }
      const { sent, received } = await stop()
      assert.equal(received, sent)

      const { stdout } = await near.host.cli('explain', near.at(4, 9), far.at(4, 9))
      assert.match(stdout, /starling-w encrypts it/)
      assert.doesNotMatch(stdout, /cannot tell|drops/)
      assert.match(
        (await near.host.cli('explain', near.at(4, 9), '172.20.0.9')).stdout,
        /the kill switch drops it/,
      )

      const key = Buffer.from(
        await wg(near.host, 'show starling-w private-key'),
        'base64',
      ).subarray(3, 30)
      const bundle = join(lab.directory, 'bundle.tar.gz')
      const doctor = await near.host.cliInNamespace('doctor', '--bundle', bundle)
      const shown = `${doctor.stdout}${await runShellCommand(near.host, `tar -xzOf ${bundle}`)}${JSON.stringify(near.host.logLines)}`
      assert.ok(shown.includes(await wg(near.host, 'show starling-w public-key')))
      for (const secret of [
        key.toString('base64'),
        key.toString('hex'),
        (await readFile(secretOf(near), 'utf8')).trim(),
      ])
        assert.ok(!shown.includes(secret))
    }))

  test('leaves a LAN to the interface that is plugged into it', () =>
    withLab('plugged-in', async (lab) =>
      assertConnectedNetworksWin(await startHostPair(lab, { options: required })),
    ))

  test('forwards nothing that it decrypts for a prefix that its table does not list, whatever its peer believes', () =>
    withLab('stale-prefix', async (lab) => {
      // The default of allowFrom would drop the packet before this table sees it.
      const options = [...required, '--allow-from', 'any']
      const [near, far] = await startHostPair(lab, { options })
      // The router stands for the way out. A new prefix is in the same state until the table follows.
      const router = { namespace: far.host.switch }
      await ip(`-n ${router.namespace} addr add 10.77.0.5/32 dev lo`)
      await ip(`-n ${router.namespace} route add ${near.at(4, 9)} via 10.2.0.72`)
      using outside = await listenAndRecordSourceAddresses(router)
      const table = () => runShellCommand(far.host, 'nft list table inet starling-encrypt')
      await far.host.cli('announce', '10.77.0.0/24')
      await until('an announced prefix is forwarded', async () => {
        await sendUdpPacket(near.container, '10.77.0.5').catch(() => undefined)
        return outside.sources.length > 0
      })
      await near.host.stopAgent('SIGKILL')
      await far.host.cli('withdraw', '10.77.0.0/24')
      await until('the table follows', async () => !(await table()).includes('10.77.0.0/24'))
      outside.sources.length = 0
      await sendUdpPacket(near.container, '10.77.0.5')
      await until(
        'the packet arrives or is dropped',
        async () => outside.sources.length > 0 || /@own4 counter packets [1-9]/.test(await table()),
      )
      assert.deepEqual(outside.sources, [])
    }))

  test('tracks outer packets only while the firewall needs it, and lets nothing pass for one', () =>
    withLab('outer-packets', async (lab) => {
      const [near, far] = await startHostPair(lab, { lan: 1, options: required })
      const isUntracked = async () =>
        (await runShellCommand(far.host, 'nft list table inet starling-encrypt')).includes(
          'notrack',
        )
      await until('they are not tracked', isUntracked)
      assert.ok(await canPing(near, far))

      const ports = { port: 7873, fromPort: 7873 }
      using listener = await listenAndRecordSourceAddresses(far.container, ports.port)
      await runShellCommand(
        { namespace: near.host.switch },
        `ip route add ${far.at(4, 9)} via 10.1.0.72; ip addr add ${near.at(4, 8)} dev lo`,
      )
      await sendUdpPacket({ namespace: near.host.switch }, far.at(4, 9), {
        ...ports,
        from: near.at(4, 8),
      })
      await sendUdpPacket(near.container, far.at(4, 9), ports)
      await until('the last datagram arrives', () => listener.sources.length > 0)
      assert.deepEqual(listener.sources, [near.at(4, 9)])

      await runShellCommand(
        far.host,
        `nft 'table inet own { chain c { type filter hook input priority 0; ct state new,established accept; udp dport 7873 drop; }; }'`,
      )
      await until('they are tracked', async () => !(await isUntracked()))
      assert.ok(await canPing(near, far))
    }))

  test('exchanges nothing with a host that does not encrypt, whatever its routes say', () =>
    withLab('refuses-plaintext', async (lab) => {
      const [near, far] = await startHostPair(lab, { lan: 1 })
      await restart(near, 'required')
      assert.match(
        (await hasProblem(near, 'encryption-refused')).mend,
        /starling set encrypt=required on h2/,
      )
      assert.match(
        (await hasProblem(far, 'encryption-refused')).mend,
        /starling set encrypt=required here/,
      )
      assert.match(
        (await near.host.cli('explain', near.at(4, 9), far.at(4, 9))).stdout,
        /requires\s+encryption/,
      )
      await far.host.stopAgent()
      await runShellCommand(
        far.host,
        `ip route add ${near.at(4, 9)} via 10.1.0.71; ip route add ${near.at(6, 9)} via fd00:1::71`,
      )
      using listener = await listenAndRecordSourceAddresses(near.container)
      for (const family of [4, 6] as const)
        for (const from of [far.container, far.host]) await sendUdpPacket(from, near.at(family, 9))
      await sendUdpPacket(near.host, near.at(4, 9))
      await until('the last datagram arrives', async () => listener.sources.length > 0)
      assert.deepEqual(listener.sources, [near.at(4, 1)])
    }))

  test(
    "keeps wireguard-go's device if it cannot tell whether the socket exists",
    { skip: hasKernelDevice && 'this kernel has WireGuard' },
    () =>
      withLab('socket-unknown', async (lab) => {
        const [near, far] = await startHostPair(lab, { lan: 1, options: required })
        const indexOf = async () => (await near.host.ip('-o link show starling-w')).split(':')[0]
        const before = await indexOf()
        const program = join(lab.directory, 'agent')
        // Only this run of the agent sees a link that leads to itself.
        await writeFile(
          program,
          `#!/bin/sh -e\nmount -t tmpfs none /run/wireguard\nln -s starling-w.sock /run/wireguard\nexec ${starlingExecutable} "$@"`,
          { mode: 0o755 },
        )
        await restart(near, 'required', program)
        assert.match((await hasProblem(near, 'encryption-failed')).message, /ELOOP/)
        assert.equal(await indexOf(), before)
        assert.ok(await canPing(near, far))
      }),
  )

  test(
    'reports a missing WireGuard and a taken port, and sends no plaintext meanwhile',
    { skip: hasKernelDevice && 'this kernel has WireGuard' },
    () =>
      withLab('no-wireguard', async (lab) => {
        const [near, far] = await startHostPair(lab, { options: ['--encrypt', 'on'] })
        await using captured = await startPlaintextDetector(lab)
        await using _talk = await startCanaryTraffic(near, far)
        const bin = join(lab.directory, 'bin')
        const program = join(lab.directory, 'agent')
        await mkdir(bin)
        await writeFile(
          program,
          `#!/bin/sh\nPATH=${bin} exec ${process.execPath} ${starlingExecutable} "$@"`,
          { mode: 0o755 },
        )
        await near.host.stopAgent()
        await near.host.ip('link del starling-w')
        await until(
          'the port is free',
          async () => (await runShellCommand(near.host, 'ss -Hlun sport 7873')) === '',
        )
        const script = `dgram.createSocket('udp6').bind(7873, () => console.log('ready')); process.stdin.on('end', process.exit).resume()`
        const squatter = await LineBasedProcess.startInNamespace(near.host.namespace, [
          process.execPath,
          '-e',
          script,
        ])
        await restart(near, 'on', program)
        assert.match((await hasProblem(near, 'encryption-failed')).mend, /install wireguard-go/)
        await until(
          'it is the only problem',
          async () => (await fetchProblems(near.host)).size === 1,
        )
        await symlink(
          (await runShellCommand(near.host, 'command -v wireguard-go')).trim(),
          join(bin, 'wireguard-go'),
        )
        await until('the port is named', async () =>
          /port 7873: EADDRINUSE/.test((await hasProblem(near, 'encryption-failed')).message),
        )
        await squatter.stop()
        await until('packets pass', () => canPing(near, far), 60_000)
        await waitUntilAllHealthy(lab)
        assert.equal(captured.plaintextCount, 0)
      }),
  )
})
