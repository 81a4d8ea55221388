/** Tests that `status` reports a firewall that forwards nothing between hosts. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  fetchProblems,
  isHealthy,
  runShellCommand,
  startHosts,
  statusOf,
  until,
  waitUntilReady,
  withLab,
} from './lab.ts'
import { canPing, dualStackPoolFlags, type HostWithContainer, startHostPair } from './pair.ts'

async function reported({ host }: HostWithContainer): Promise<string> {
  await until(
    'it is a problem',
    async () => (await fetchProblems(host)).has('forward-dropped'),
    30_000,
  )
  return (await host.cli('status')).stdout
}

const chain = (rules: string) =>
  `nft 'table inet own { chain c { type filter hook forward priority 0; ${rules}; }; }'`

test('a policy that drops is a problem until it is fixed, and --open-forward fixes it', () =>
  withLab('dropped', async (lab) => {
    const [near, far] = await startHostPair(lab, { lan: 1 })
    const { host } = near
    const states = 'ct state vmap { established : accept, invalid : drop }'
    for (const [family, close, open] of [
      [4, 'iptables-nft -P FORWARD DROP', 'iptables-nft -A FORWARD -p udp -j ACCEPT'],
      [6, 'ip6tables-nft -P FORWARD DROP', 'ip6tables-nft -P FORWARD ACCEPT'],
      [4, chain(`policy drop; ${states}`), 'nft delete table inet own'],
      [4, 'iptables-legacy -P FORWARD DROP', 'iptables-legacy -P FORWARD ACCEPT'],
    ] as const) {
      await runShellCommand(host, close)
      assert.match(await reported(near), /starling0 and eth0.*--open-forward/s)
      assert.equal(await canPing(near, far, family), false)
      await runShellCommand(host, open)
      await until('the problem ends', () => isHealthy(host), 30_000)
      assert.ok(await canPing(near, far, family))
    }
    await host.stopAgent()
    await runShellCommand(host, 'iptables-nft -F FORWARD; iptables-legacy -P FORWARD DROP')
    const after = host.logLines.length
    await host.startAgent([...dualStackPoolFlags, '--open-forward'])
    await until('all is well', async () => (await isHealthy(host)) && canPing(near, far))
    assert.doesNotMatch(JSON.stringify(host.logLines.slice(after)), /forward-dropped/)
  }))

test('behind a router the tunnel device counts, and without other hosts only the way out does', () =>
  withLab('dropped-tunnel', async (lab) => {
    const [near, far] = await startHostPair(lab)
    const { host } = near
    await runShellCommand(host, chain('iifname "eth0" drop; iifname "starling-x" drop'))
    assert.match(await reported(near), /starling0 and starling-x/)
    await runShellCommand(host, 'nft insert rule inet own c iifname starling-x accept')
    await until('the problem ends', () => isHealthy(host))
    assert.ok(await canPing(near, far))
    await runShellCommand(host, 'iptables -t mangle -P FORWARD DROP')
    assert.doesNotMatch(await reported(near), /--open-forward/)
    await far.host.cli('leave')
    const reportedLink = async () =>
      /and (\S+):/.exec((await fetchProblems(host)).get('forward-dropped') ?? '')?.[1]
    await until('it is alone', async () => (await reportedLink()) === 'eth0')
    await runShellCommand(host, 'iptables -t mangle -A FORWARD -i starling0 -j ACCEPT')
    await until('the problem ends', async () => (await reportedLink()) === undefined)
  }))

test('a firewall that refuses outgoing packets is blamed, and not the seed', () =>
  withLab('outgoing', async (lab) => {
    const [seed] = await startHosts(lab, 1)
    const host = await lab.addHost()
    await runShellCommand(
      host,
      'iptables -P OUTPUT DROP; iptables -A OUTPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT',
    )
    await host.startAgent(['--seed', seed?.address ?? ''])
    await until(
      'the seed is shown as a consequence',
      async () =>
        /\[outgoing-closed].*└─.*\[seed-unreachable]/s.test((await host.cli('status')).stdout),
      60_000,
    )
    const problem = (await statusOf(host))?.problems.find(({ code }) => code === 'outgoing-closed')
    // The advice may also edit this machine's saved rules, so take only the commands for the running ones.
    await runShellCommand(
      host,
      problem?.mend.match(/iptables -A OUTPUT .*?ACCEPT/g)?.join('\n') ?? 'false',
    )
    await until(
      'it has joined',
      async () => (await statusOf(host))?.paths?.works === 1 && isHealthy(host),
      60_000,
    )
  }))

test('status names a rule that another program keeps putting into our table', () =>
  withLab('forward-contested', async (lab) => {
    const host = await lab.addHost()
    await host.startAgent(['--allow-from', 'none'])
    await waitUntilReady([host])
    const chain = 'inet starling-forward forward'
    for (let count = 0; count < 3; count += 1) {
      await runShellCommand(host, `nft insert rule ${chain} iifname wt0 accept`)
      await until(
        'the agent has removed the rule',
        async () => !(await runShellCommand(host, `nft list chain ${chain}`)).includes('wt0'),
      )
    }
    await until('it is reported', async () => (await fetchProblems(host)).has('firewall-contested'))
    assert.match((await host.cli('status')).stdout, /iifname\s+"wt0"\s+accept/)
  }))
