/** Runs `starling explain` on three hosts with containers: first all is well, then one thing after another is wrong. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { test } from 'node:test'
import { promisify } from 'node:util'
import type { Container } from '../../simulations/lab/container.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import {
  runShellCommand,
  startHosts,
  subnetOf,
  until,
  waitForConvergence,
  waitUntilReady,
  withLab,
} from './lab.ts'

/** Starts a container with an address from the agent. */
async function attach(host: LabHost, id: string): Promise<Container> {
  const wanted = { id, name: '', addresses: [], families: [] }
  const { leases } = await host.callApi('AllocateLease', wanted)
  const { subnets } = await host.callApi('Leases')
  return host.addContainer(`${leases[0]?.address}/22`, subnets[0]?.gateway ?? '')
}

test('explain shows the whole path, and names the first thing that is wrong', () =>
  withLab('explain', async (lab) => {
    const [h1, h2, h3] = (await waitUntilReady(
      await startHosts(lab, 3, ['--pool', '172.16.0.0/12', '--prefix-length', '22']),
    )) as [LabHost, LabHost, LabHost]
    const a = await attach(h1, 'web')
    const b = await attach(h2, 'db')
    assert.notEqual((await a.ping(b)).received, 0)
    // Their first leases change the records of the nodes.
    await waitForConvergence(h1, h2, h3)

    const explain = async (host: LabHost, ...words: string[]) => {
      const { stdout, stderr, exitCode } = await host.cli('explain', ...words)
      return { exitCode, text: stdout + stderr }
    }
    /** Asks h3, which is at neither end. */
    const path = (from = a, to = b) =>
      h3.callApi('ExplainPath', { from: from.address, to: to.address })
    const wrong = async (message: RegExp) => {
      // On a busy machine an agent may not answer in time, and then counts as unknown.
      const answer = await until('all hosts answer', async () => {
        const explained = await path()
        return explained.hops.every(({ unanswered }) => unanswered === '') && explained
      })
      assert.equal(answer.verdict, 'wrong', JSON.stringify(answer, null, 1))
      assert.match(answer.message, message)
      return answer
    }
    const fine = (from = a, to = b) =>
      until('nothing is wrong', async () => (await path(from, to)).verdict === 'ok')

    // First, all is well.
    const { text: address } = await explain(h3, b.address)
    assert.match(address, /is held by manual db since/)
    assert.match(address, /^node +h2: connected, agrees, at 10\.0\.1\.72:/m)
    assert.match(
      address,
      /^kernel +takes 172\.16\.\d+\.0\/22 via 10\.0\.1\.72 .*\(ours\); 10\.0\.1\.72 answer(s|ed)/m,
    )
    const { text: prefix } = await explain(h3, '172.16.0.0/20')
    for (const { name } of [h1, h2, h3]) {
      assert.match(prefix, new RegExp(`^claimed .* of ${name}`, 'm'))
    }
    const { text: node } = await explain(h3, 'h2')
    assert.match(node, new RegExp(`^subnet +${await subnetOf(h2)} of h2, confirmed`, 'm'))
    const shown = () =>
      until('all hosts answer', async () => {
        const explained = await explain(h3, a.address, b.address)
        return !explained.text.includes('does not answer') && explained
      })
    const whole = await shown()
    assert.equal(whole.exitCode, 0, whole.text)
    assert.deepEqual(
      (await path()).hops.map(({ direction, name }) => `${direction} ${name}`),
      ['there h1', 'there h2', 'back h2', 'back h1'],
    )

    // A rule drops forwarded packets, once by each program.
    await runShellCommand(h2, `iptables -A FORWARD -d ${b.address} -j DROP`)
    await wrong(/^h2: the firewall drops it: iptables -A FORWARD .* -j DROP/)
    const dropped = await shown()
    assert.equal(dropped.exitCode, 1)
    assert.match(dropped.text, /^ {2}> wrong +the firewall drops it/m)
    assert.match(dropped.text, /^WRONG {2}h2: the firewall drops it: iptables .* -> /m)
    await runShellCommand(h2, 'iptables -F FORWARD')
    await runShellCommand(h2, `iptables -t mangle -A POSTROUTING -d ${b.address} -j DROP`)
    const behind = await wrong(/^h2: the firewall drops it: iptables -A POSTROUTING/)
    assert.doesNotMatch(behind.mend, /open-forward/, 'it would not help')
    await runShellCommand(h2, 'iptables -t mangle -F')
    // iptables does not show this chain, which is in another table.
    const unseen = 'ip filter later { type filter hook forward priority 5; policy drop; }'
    await runShellCommand(h2, `iptables -P FORWARD ACCEPT; nft 'add chain ${unseen}'`)
    assert.match(
      (await wrong(/^h2: the firewall drops it: policy drop of later/)).mend,
      /open-forward/,
    )
    await runShellCommand(h2, 'nft delete chain ip filter later')
    const chain = `chain f { type filter hook forward priority 0; ip saddr ${b.address} drop; }`
    await runShellCommand(h2, `nft 'table inet t { ${chain}; }'`)
    await wrong(/^h2, on the way back: the firewall drops it: nft inet t f: ip saddr/)
    await runShellCommand(h2, 'nft delete table inet t')
    await fine()

    // The agent cannot switch forwarding on again, because its /proc/sys is read-only.
    const inside = ['-t', `${h2.agentPid}`, '-m', 'sh', '-c']
    const mount = (script: string) => promisify(execFile)('nsenter', [...inside, script])
    await mount('mount --bind /proc/sys /proc/sys && mount -o remount,bind,ro /proc/sys')
    await runShellCommand(h2, 'sysctl -qw net.ipv4.conf.eth0.forwarding=0')
    assert.equal((await a.ping(b)).received, 0)
    await wrong(/^h2: eth0 does not forward: net\.ipv4\.conf\.eth0\.forwarding is 0/)
    await mount('umount /proc/sys')
    await runShellCommand(h2, 'sysctl -qw net.ipv4.conf.eth0.forwarding=1')
    await fine()

    // The reverse path filter drops packets once the way back leads elsewhere.
    await runShellCommand(h2, 'sysctl -qw net.ipv4.conf.eth0.rp_filter=1')
    await runShellCommand(h2, 'ip link add other0 type bridge; ip addr add 10.9.0.1/24 dev other0')
    await runShellCommand(h2, `ip link set other0 up; ip rule add to ${a.address} table 77`)
    await runShellCommand(h2, `ip route add ${a.address} dev other0 table 77`)
    await wrong(/^h2: the reverse path filter drops packets from .* that arrive on eth0/)
    await runShellCommand(h2, `ip rule del to ${a.address} table 77; ip link del other0`)
    await fine()

    // The container's default route is on another network. Its own filter drops what comes in, and the host's the answer.
    const inB = (script: string) =>
      promisify(execFile)('ip', ['netns', 'exec', b.namespace, 'sh', '-ec', script])
    const filter = (mode: number) => `sysctl -qw net.ipv4.conf.all.rp_filter=${mode}`
    await runShellCommand(h2, `ip link add other0 type veth peer name eth1 netns ${b.namespace}`)
    await runShellCommand(h2, 'ip addr add 10.9.0.1/24 dev other0; ip link set other0 up')
    await inB('ip link set eth1 up; ip addr add 10.9.0.2/24 dev eth1')
    await inB(`ip route replace default via 10.9.0.1; ${filter(2)}`)
    await runShellCommand(h2, filter(2))
    await fine()
    const unanswered = () =>
      until('the filter is named', async () => {
        const explained = await path()
        return (
          /^h2: \S+ answers its gateway, but not .* strict rp_filter/.test(explained.message) &&
          explained
        )
      })
    await runShellCommand(h2, filter(1))
    assert.equal((await unanswered()).verdict, 'wrong')
    await inB(filter(1))
    assert.equal((await a.ping(b)).received, 0)
    const { mend: fix } = await unanswered()
    await inB(fix.replace(/.*nsenter -n -t PID /, ''))
    assert.notEqual((await a.ping(b)).received, 0)
    await fine()
    await runShellCommand(h2, 'ip link del other0')

    // The container is gone, but its address is still granted.
    await b.stop()
    await runShellCommand(h2, 'ip link del v-c1')
    await wrong(/^h2: .*(its link is down|nobody answers for)/)

    // Nobody writes the routes.
    assert.equal((await h1.cli('purge')).exitCode, 0)
    const purged = await wrong(/^h1: no route leads to .*purge/)
    assert.equal(purged.mend, 'starling resync')
    assert.equal((await h1.cli('resync')).exitCode, 0)

    // The agent is stopped and its host lost a route: the answer is unknown, not well.
    const c = await attach(h3, 'cache')
    await h1.stopAgent()
    await runShellCommand(h1, `ip route del ${await subnetOf(h3)}`)
    const stopped = await path(a, c)
    assert.equal(stopped.verdict, 'unknown')
    assert.match(stopped.message, /^h1: node h1.* does not answer/)
    await h1.startAgent(['--seed', h2.address])
    await fine(a, c)

    // The host is gone, and others notice.
    await h2.disconnect()
    await until('its routes are unreachable', async () =>
      (await h1.routes()).some(({ type }) => type === 'unreachable'),
    )
    const gone = await until('h1 answers', async () => {
      const explained = await path()
      return explained.verdict === 'wrong' && explained
    })
    assert.match(gone.message, /^h1: no route leads to .*host h2 does not answer/)
    assert.match((await explain(h3, 'h2')).text, /^state +host down \d+ s \(h1, h3\)/m)
  }))
