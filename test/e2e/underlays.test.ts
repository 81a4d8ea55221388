/**
 * Judges every underlay alike: 10 MB cross in both directions and both families, or `status` is not OK and following its
 * advice makes them cross.
 */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from '../../simulations/lab/host.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { internetScenarios } from './internet-scenarios.ts'
import { runShellCommand, statusOf, until, withLab } from './lab.ts'
import {
  addContainerTo,
  canPing,
  dualStackPoolFlags,
  type HostWithContainer,
  startHostPair,
  transferBulkData,
  waitUntilAllHealthy,
} from './pair.ts'
import { startCanaryTraffic, startPlaintextDetector } from './plaintext-detector.ts'
import {
  antiSpoofingScript,
  firewallScriptWithDropPolicy,
  oneToOneNatScript,
  scriptToDropTenPercentOfUdp,
  scriptToRemoveIpv6Addresses,
  type UnderlayScenario,
  type UnderlayScripts,
  underlayScenarios,
} from './underlays.ts'

describe('packets cross', { concurrency: 2 }, () => {
  for (const [index, underlay] of [...internetScenarios, ...underlayScenarios].entries()) {
    test(underlay.name, () => withLab(`underlay${index}`, (lab) => judge(lab, underlay)))
  }
})

async function judge(lab: Lab, underlay: UnderlayScenario): Promise<void> {
  const {
    lan,
    seed = '10.1.0.71',
    options = [],
    firstHostOptions,
    disrupt,
    expectedRoute,
    extraConnection,
  } = underlay
  if (typeof lan === 'function') await lan(lab)
  else {
    for (const each of [1, 2]) await lab.addLan(each)
    for (const each of [1, lan]) await lab.moveToLan(await lab.addHost(), each)
  }
  await run(lab, underlay)
  const startAgent = (host: LabHost, flags = options) =>
    host.startAgent([
      ...((host === lab.hosts[0] && firstHostOptions) || ['--seed', seed]),
      ...dualStackPoolFlags,
      ...flags,
    ])
  for (const host of lab.hosts) {
    await startAgent(host)
    // Host N gets the Nth subnet.
    if (lan !== 2) await host.waitForNote('claim-confirmed')
  }
  if (!disrupt) await followAdvice(lab, underlay, startAgent)
  await waitUntilAllHealthy(lab)
  let [near, far] = (await Promise.all(lab.hosts.slice(-2).map(addContainerTo))) as [
    HostWithContainer,
    HostWithContainer,
  ]
  if (disrupt) {
    far = (await disrupt({ lab, near, far, startAgent })) ?? far
    await followAdvice(lab, underlay, startAgent)
    await until('packets pass again', () => canPing(near, far), 60_000)
    await waitUntilAllHealthy(lab)
  }
  assert.match(await routesOf(near), expectedRoute)
  const seen = (await near.host.callApi('Peers')).peers.find(({ name }) => name === far.host.name)
  assert.equal(seen?.paths[0]?.relay, underlay.expectedRelay ?? '')
  if (options.includes('--encrypt')) await assertSecret(lab, near, far)
  for (const family of [4, 6] as const) {
    await transferBulkData(near.container, far.container, far.at(family, 9))
    await transferBulkData(far.container, near.container, near.at(family, 9))
    if (extraConnection !== 'service') continue
    const [nat, service] =
      family === 4 ? ['iptables -t nat', '10.96.0.10'] : ['ip6tables -t nat', 'fd96::10']
    await runShellCommand(
      near.host,
      `${nat} -A PREROUTING -d ${service} -j DNAT --to ${far.at(family, 9)}`,
    )
    await runShellCommand(
      near.host,
      `${nat} -A POSTROUTING -m conntrack --ctstate DNAT -j MASQUERADE`,
    )
    await transferBulkData(near.container, far.container, service)
  }
  if (extraConnection !== 'host') return
  for (const own of [`10.${lan}.0.72`, `fd00:${lan}::72`])
    await transferBulkData(near.container, far.host, own)
}

/** Flags and commands are taken as printed, and must be accepted. */
async function followAdvice(
  lab: Lab,
  { expectedAdvice, hostsWithAdvice, fixScripts: fix = {}, options = [] }: UnderlayScenario,
  start: (host: LabHost, flags: readonly string[]) => Promise<void>,
): Promise<void> {
  if (!expectedAdvice) return
  const hosts = lab.hosts.filter((_, at) => hostsWithAdvice?.includes(at) ?? true)
  const advised = await Promise.all(hosts.map((host) => adviceOf(host, expectedAdvice)))
  if (
    expectedAdvice.source.includes('path-silent') &&
    !/MTU/.test(expectedAdvice.source) &&
    !options.includes('none')
  ) {
    const gateways = await Promise.all(
      lab.hosts.map(async (host) => (await host.callApi('Status')).claims[0]?.gateway ?? ''),
    )
    assert.match((await lab.hosts[0]?.cli('explain', ...gateways))?.stdout ?? '', /get no answer/)
  }
  await run(lab, fix)
  for (const [at, host] of hosts.entries()) {
    for (const printed of advised[at] ?? []) {
      const [first, ...words] = printed.split(' ')
      if (first === 'starling') {
        const { exitCode, stderr } = await host.cliInNamespace(...words)
        assert.equal(exitCode, 0, stderr)
      } else if (printed.startsWith('--')) {
        await host.stopAgent()
        await start(host, printed.split(' '))
      } else await runShellCommand(host, printed)
    }
  }
}

test('traffic falls back to the tunnel, stays there through restarts, and returns without a loss', (t) =>
  withLab('fallback', async (lab) => {
    const [near, far] = await startHostPair(lab, { lan: 1 })
    await run(lab, { switchScript: antiSpoofingScript() })
    const from = performance.now()
    // The log may have earlier changes, because IPv6 fails on a new link until its link-local address is usable.
    for (const { host } of [near, far])
      await until('both families are wrapped', async () =>
        /IPv4 +wrapped .*\n.*IPv6 +wrapped /.test((await host.cli('peers')).stdout),
      )
    await waitUntilAllHealthy(lab)
    t.diagnostic(`fell back in ${Math.round(performance.now() - from)} ms`)
    assert.match((await near.host.cli('routes')).stdout, /direct is blocked/)
    assert.match(
      (await near.host.cli('peers')).stdout,
      /h2 +IPv4 +wrapped .* 1450 +[\d.]+ ms +\d+ s ago +works/,
    )
    const stop = await near.container.startPinging(far.container, 2)
    for (const { host } of [near, far]) {
      await host.stopAgent('SIGKILL')
      await host.startAgent(['--seed', '10.1.0.71', ...dualStackPoolFlags])
      await waitUntilAllHealthy(lab)
    }
    await run(lab, { switchScript: 'nft delete table bridge check' })
    await until(
      'the tunnel is gone',
      async () => !(await runShellCommand(near.host, 'ip link')).includes('starling-x'),
      120_000,
    )
    const { sent, received } = await stop()
    assert.equal(received, sent)
  }))

test('three hosts behind 1:1 NAT, in three public networks, need only one seed', () =>
  withLab('three-nats', async (lab) => {
    for (const lan of [1, 2, 3]) {
      await lab.addLan(lan)
      await lab.moveToLan(await lab.addHost(), lan)
    }
    await run(lab, { switchScript: oneToOneNatScript, hostScript: scriptToRemoveIpv6Addresses })
    for (const [at, host] of lab.hosts.entries()) {
      await host.startAgent([
        '--seed',
        '198.18.1.1',
        ...dualStackPoolFlags,
        '--public-address',
        `198.18.${at + 1}.1`,
      ])
    }
    await waitUntilAllHealthy(lab)
    const [near, far] = (await Promise.all(lab.hosts.slice(1).map(addContainerTo))) as [
      HostWithContainer,
      HostWithContainer,
    ]
    await until(
      'the two are connected',
      async () => (await statusOf(near.host))?.peersConnected === 2,
    )
    await transferBulkData(near.container, far.container, far.at(4, 9))
  }))

test('doctor does not take an input policy for a network that drops packets', () =>
  withLab('closed-input', async (lab) => {
    const [{ host }] = await startHostPair(lab, { lan: 1 })
    await run(lab, { hostScript: firewallScriptWithDropPolicy('input') })
    assert.match((await host.cliInNamespace('doctor')).stdout, /ok +reachability/)
  }))

test('neither 10 % loss nor a starved agent changes a path', () =>
  withLab('starved', async (lab) => {
    const [, { host }] = await startHostPair(lab, { lan: 1 })
    // IPv6 fails on a new link until its link-local address is usable, so its path may have changed already.
    for (const each of lab.hosts)
      await until('both families are direct', async () =>
        /IPv4 +direct .* works\n.*IPv6 +direct .* works/.test((await each.cli('peers')).stdout),
      )
    const earlier = new Set(lab.hosts.flatMap(({ logLines }) => logLines))
    await run(lab, { switchScript: scriptToDropTenPercentOfUdp })
    const pid = host.agentPid
    assert.ok(pid)
    for (const stoppedMs of [400, 900, 1_900, 3_000, 1_900, 7_000]) {
      process.kill(pid, 'SIGSTOP')
      await sleep(stoppedMs)
      process.kill(pid, 'SIGCONT')
      await sleep(20)
    }
    await waitUntilAllHealthy(lab)
    assert.deepEqual(
      lab.hosts
        .flatMap(({ logLines }) => logLines)
        .filter((line) => !earlier.has(line) && line.code?.startsWith('path-')),
      [],
    )
  }))

async function assertSecret(
  lab: Lab,
  near: HostWithContainer,
  far: HostWithContainer,
): Promise<void> {
  await using captured = await startPlaintextDetector(lab)
  await using traffic = await startCanaryTraffic(near, far)
  await traffic.waitForEchoes()
  assert.equal(captured.plaintextCount, 0)
}

async function run({ hosts }: Lab, scripts: UnderlayScripts): Promise<void> {
  await runShellCommand(
    { namespace: hosts[0]?.switch ?? '' },
    `set -e; ${scripts.switchScript ?? ''}`,
  )
  for (const [at, host] of hosts.entries())
    await runShellCommand(host, `set -e; N=${1 + at} O=${2 - at}; ${scripts.hostScript ?? ''}`)
}

/** Resolves with the flags and commands in all problems that match. */
const adviceOf = (host: LabHost, advice: RegExp): Promise<string[]> =>
  until(`${host.name} advises ${advice}`, async () => {
    const { problems = [] } = (await statusOf(host)) ?? {}
    const found = problems
      .map(({ code, message, mend: fix }) => advice.exec(`[${code}] ${message} ${fix}`))
      .filter((match) => match !== null)
    return found.length > 0
      ? [...new Set(found.flatMap(([, printed]) => printed ?? []))]
      : undefined
  })

const routesOf = ({ host }: HostWithContainer): Promise<string> =>
  runShellCommand(host, 'ip route show proto 83 | grep /2')
