/** Tests with real packets that the rules for DNS and the tunnel's guard hold while they move between their tables. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  buildEarlierVersion,
  latestReleaseCommit,
} from '../../../../simulations/chaos/earlier-version.ts'
import { dig, resolverPidOf, startDnsmasq } from '../../../../simulations/lab/dns.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { LineBasedProcess } from '../../../../simulations/lab/line-program.ts'
import { runShellCommand, until, withLab } from '../../../e2e/lab.ts'
import {
  canPing,
  dualStackPoolFlags,
  startHostPair,
  waitUntilAllHealthy,
} from '../../../e2e/pair.ts'

const options = ['--masquerade', '--open-forward', '--dns', '--dns-resolver', '10.1.0.1']

/** Counts what has got past all rules of ours, and should not have. */
const witness = `table inet witness {
  counter queried {}; counter knocked {}; counter unguarded {}; counter refused {}
  chain first { type filter hook prerouting priority -500; udp sport != 5555 return
    udp dport 53 counter name queried; udp dport 4790 counter name knocked; }
  chain in { type filter hook input priority 500; udp sport 5555 udp dport 4790 counter name unguarded; }
  chain out { type filter hook postrouting priority 500; oifname starling0 icmp type destination-unreachable counter name refused; }
}`

const countOf = async (host: LabHost, name: string): Promise<number> =>
  Number(
    /packets (\d+)/.exec(await runShellCommand(host, `nft list counter inet witness ${name}`))?.[1],
  )

/** Returns the table and hook of each filter chain of ours that the host's own packets pass. */
async function chainsOf(host: LabHost): Promise<string> {
  const { nftables } = JSON.parse(await runShellCommand(host, 'nft --json list chains')) as {
    nftables: { chain?: Record<'table' | 'type' | 'hook', string> }[]
  }
  return nftables
    .flatMap(({ chain }) => (chain?.type === 'filter' && chain.hook !== 'forward' ? chain : []))
    .filter(({ table }) => table.startsWith('starling'))
    .map(({ table, hook }) => `${table} ${hook}`)
    .sort()
    .join()
}

function waitForChainsIn(host: LabHost, ...parts: string[]): Promise<unknown> {
  const hooksOf = (part: string) => [
    'input',
    'output',
    ...(part === 'tunnel' ? ['prerouting'] : []),
  ]
  const wanted = parts
    .flatMap((part) => hooksOf(part).map((hook) => `starling-${part} ${hook}`))
    .join()
  return until(`the chains are ${wanted}`, async () => (await chainsOf(host)) === wanted)
}

const sendEveryMs = (namespace: string, to: string, port: number): Promise<LineBasedProcess> =>
  LineBasedProcess.startInNamespace(namespace, [
    process.execPath,
    '-e',
    `const socket = dgram.createSocket('udp4').bind(5555, () => console.log('ready'))
    setInterval(() => socket.send('x', ${port}, '${to}'), 1)
    process.stdin.resume().on('end', process.exit)`,
  ])

test("DNS shares the chains of the tunnel's guard", (t) =>
  withLab('shared-chains', async (lab) => {
    const program = await buildEarlierVersion(latestReleaseCommit)
    const [near, far] = await startHostPair(lab, { options, program })
    const { host, container } = near
    const start = (more: string[] = []) =>
      host.startAgent(['--seed', '10.2.0.72', ...dualStackPoolFlags, ...options, ...more])
    const resolves = async (name: string) =>
      (await dig(container, '169.254.83.53', name, '+timeout=1')).answers.length > 0
    const waitForAgent = () => until('the agent answers', () => resolves('web.starling.internal'))
    await using _ = await startDnsmasq({ namespace: host.switch }, '10.1.0.1', [
      '--address=/outside.test/192.0.2.1',
    ])
    await host.callApi('AllocateLease', { id: 'web', name: 'web' })

    await waitForChainsIn(host, 'tunnel')
    await waitForAgent()
    // The kernel would refuse only one query a second, and so hide a short gap.
    await runShellCommand(host, 'sysctl -qw net.ipv4.icmp_ratemask=0')
    await runShellCommand(host, `nft '${witness}'`)
    const queries = await sendEveryMs(container.namespace, near.at(4, 1), 53)
    const stranger = await sendEveryMs(host.switch, '10.1.0.71', 4790)
    const assertNothingSlipped = async (): Promise<void> => {
      for (const attempts of ['queried', 'knocked'])
        assert.ok((await countOf(host, attempts)) > 100, attempts)
      assert.deepEqual([await countOf(host, 'unguarded'), await countOf(host, 'refused')], [0, 0])
    }

    const skip = !program && 'the released version is not in the history of this clone'
    await t.test('both hold through an upgrade from the latest release', { skip }, async () => {
      await host.stopAgent()
      await start()
      await waitForChainsIn(host, 'tunnel')
      await waitForAgent()
      await assertNothingSlipped()
    })

    await t.test('a packet meets one chain at each hook, also after a flush', async () => {
      await runShellCommand(host, 'nft flush ruleset')
      await waitForChainsIn(host, 'tunnel')
      await waitForAgent()
      await runShellCommand(host, `nft '${witness}'`)
    })

    await t.test('both hold through a crash, and names resolve meanwhile', async () => {
      await host.stopAgent('SIGKILL')
      for (const name of ['outside.test', 'web.starling.internal']) assert.ok(await resolves(name))
      await start()
      await waitForAgent()
      await until('packets pass', () => canPing(near, far))
      await waitForChainsIn(host, 'tunnel')
      await assertNothingSlipped()
    })

    await t.test(
      'both hold if the peers answer a restarted agent before its resolver',
      async () => {
        const resolver = await resolverPidOf(host)
        await host.stopAgent('SIGKILL')
        process.kill(resolver, 'SIGSTOP')
        await start()
        await waitUntilAllHealthy(lab)
        process.kill(resolver, 'SIGCONT')
        await waitForAgent()
        await waitForChainsIn(host, 'tunnel')
        await assertNothingSlipped()
      },
    )

    await t.test('names resolve while a restarted agent waits for its peers', async () => {
      for (const each of [host, far.host]) await each.stopAgent('SIGKILL')
      await start(['--join-timeout-ms', '60000'])
      await waitForChainsIn(host, 'dns', 'tunnel')
      await waitForAgent()
      await waitForChainsIn(host, 'dns', 'tunnel')
      await far.host.startAgent(['--seed', '10.1.0.71', ...dualStackPoolFlags])
      await waitForChainsIn(host, 'tunnel')
    })

    await t.test('the rules return to their own table when the tunnel goes', async () => {
      await stranger.stop()
      await far.host.cli('leave', '--force')
      await until('the guard goes', async () => !(await chainsOf(host)).includes('tunnel'), 90_000)
      await waitForChainsIn(host, 'dns')
      await waitForAgent()
      await assertNothingSlipped()
    })

    await t.test('without the rules, the witness sees both kinds of packet', async () => {
      await host.stopAgent()
      await runShellCommand(host, 'nft delete table inet starling-dns')
      const again = await sendEveryMs(host.switch, '10.1.0.71', 4790)
      for (const name of ['unguarded', 'refused'])
        await until(`it counts ${name}`, async () => (await countOf(host, name)) > 0)
      await Promise.all([again.stop(), queries.stop()])
    })
  }))
