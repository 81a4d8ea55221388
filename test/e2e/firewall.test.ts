/** Tests masquerading and opening on real hosts: which source address outsiders see, and what happens to the rules. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { Container } from '../../simulations/lab/container.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { firewalldTable } from './firewalld.ts'
import {
  fetchProblems,
  runShellCommand,
  startHosts,
  subnetOf,
  until,
  waitForConvergence,
  withLab,
} from './lab.ts'
import { writeLauncherWithCustomNft } from './with-nft.ts'

/** Adds a host without an agent to the LAN, which knows no route to containers. */
async function addOutsider(lab: Lab): Promise<{ host: LabHost; echo: Container }> {
  const host = await lab.addHost('outside')
  const echo = new Container('outside', host.namespace, host.address)
  await echo.start()
  host.containers.push(echo)
  return { host, echo }
}

async function containerOn(host: LabHost): Promise<Container> {
  const base = (await subnetOf(host)).replace(/\.0\/22$/, '')
  return host.addContainer(`${base}.9/22`, `${base}.1`)
}

/** Counts pings to a host by source address. */
async function countSources(host: LabHost): Promise<(source: string) => Promise<number>> {
  await runShellCommand(
    host,
    'nft "table inet seen { chain input { type filter hook input priority -300; }; }"',
  )
  return async (source) => {
    const chain = 'inet seen input'
    const listed = await runShellCommand(host, `nft list chain ${chain}`)
    const rule = `ip saddr ${source} udp dport 7 counter`
    if (!listed.includes(`ip saddr ${source} `))
      await runShellCommand(host, `nft add rule ${chain} ${rule}`)
    const line = (await runShellCommand(host, `nft list chain ${chain}`))
      .split('\n')
      .find((each) => each.includes(`ip saddr ${source} `))
    return Number(/packets (\d+)/.exec(line ?? '')?.[1] ?? -1)
  }
}

const table = (host: LabHost) =>
  runShellCommand(host, 'nft list table inet starling').catch(() => '')
const stands = (host: LabHost) => async () => (await table(host)).includes('masquerade')

test('outsiders see the host, the cluster sees the container, and the table is restored and removed', () =>
  withLab('masquerade', async (lab) => {
    const [h1, h2] = await startHosts(lab, 2, ['--masquerade'])
    assert.ok(h1 && h2)
    const outsider = await addOutsider(lab)
    await runShellCommand(
      h1,
      'nft "table ip theirs { chain a { type filter hook input priority 0; }; }"',
    )
    for (const host of [h1, h2]) await host.waitForNote('claim-confirmed')
    await waitForConvergence(h1, h2)
    const here = await containerOn(h1)
    const there = await containerOn(h2)
    await until('the table stands', stands(h1))

    const fromOutside = await countSources(outsider.host)
    const inside = await countSources(h2)
    for (const source of [h1.address, here.address]) {
      await fromOutside(source)
      await inside(source)
    }
    assert.equal((await here.ping(outsider.echo)).received, 3, 'the answer finds its way')
    assert.equal(await fromOutside(h1.address), 3)
    assert.equal(await fromOutside(here.address), 0)
    assert.equal((await here.ping(there)).received, 3)
    assert.equal((await there.ping(here)).received, 3)

    // A network behind the second host, which it then announces.
    await runShellCommand(
      h2,
      'ip link add ext type bridge; ip addr add 192.168.77.1/24 dev ext; ip link set ext up',
    )
    const ext = new Container('ext', h2.namespace, '192.168.77.1')
    await ext.start()
    h2.containers.push(ext)
    assert.equal((await h2.cli('announce', '192.168.77.0/24')).exitCode, 0)
    await until('the set follows', async () => (await table(h1)).includes('192.168.77.0/24'))
    await waitForConvergence(h1)
    assert.equal((await here.ping(ext)).received, 3)
    assert.equal(await inside(here.address), 3, 'it is the cluster: the address stays')
    assert.equal(await inside(h1.address), 0)

    const written = await table(h1)
    let from = h1.logLines.length
    await runShellCommand(h1, 'nft flush ruleset')
    await h1.waitForLogLine(
      'the table is restored',
      ({ code, msg }) => code === 'firewall-restored' && msg.includes('masquerade'),
      { after: from },
    )
    assert.equal(await table(h1), written)
    await runShellCommand(
      h1,
      'nft "table ip theirs { chain a { type filter hook input priority 0; }; }"',
    )

    await h1.stopAgent('SIGKILL')
    assert.equal(await table(h1), written, 'it outlives its agent')
    from = h1.logLines.length
    await h1.startAgent(['--seed', h2.address, '--masquerade'])
    await h1.waitForNote('in-sync', { after: from })
    await waitForConvergence(h1)
    await until('it is taken over', async () => (await table(h1)) === written)

    assert.equal((await h1.cli('purge')).exitCode, 0)
    assert.equal(await table(h1), '', 'it is gone before purge answers')
    assert.equal((await h1.cli('resync')).exitCode, 0)
    await until('it stands again', async () => (await table(h1)) === written)

    const saved = `${lab.directory}/saved`
    await runShellCommand(h1, `nft list ruleset > ${saved}`)
    for (const restore of ['true', `nft -f ${saved}`]) {
      await h1.stopAgent()
      await runShellCommand(h1, restore)
      assert.notEqual(await table(h1), '')
      await h1.startAgent(['--seed', h2.address])
      await until('it is swept where it is switched off', async () => (await table(h1)) === '')
    }
    assert.match(await runShellCommand(h1, 'nft list ruleset'), /table ip theirs/)

    await until('it stands', stands(h2))
    assert.equal((await h2.cli('leave')).exitCode, 0)
    await h2.waitForAgentExit()
    assert.equal(await table(h2), '')
  }))

test('containers reach a LAN inside the pool, like the default network on AWS', () =>
  withLab(
    'lan-in-pool',
    async (lab) => {
      const [h1, h2] = await startHosts(lab, 2, ['--masquerade'])
      assert.ok(h1 && h2)
      const outsider = await addOutsider(lab)
      for (const host of [h1, h2]) await host.waitForNote('claim-confirmed')
      await waitForConvergence(h1, h2)
      const here = await containerOn(h1)
      const subnets = await Promise.all([h1, h2].map(subnetOf))
      const gateway = new Container(
        'gateway',
        h2.namespace,
        subnets[1]?.replace('.0/22', '.1') ?? '',
      )
      await gateway.start()
      h2.containers.push(gateway)
      await until('the table knows both subnets', async () => {
        const listed = await table(h1)
        return subnets.every((subnet) => listed.includes(subnet))
      })
      const inside = await countSources(h2)
      await inside(here.address)
      assert.equal((await here.ping(outsider.echo)).received, 3)
      assert.equal((await here.ping(gateway)).received, 3)
      assert.equal(await inside(here.address), 3, 'the cluster sees the container')
    },
    { lan: '172.31.1' },
  ))

test('one rule opens a policy that drops forwarded packets, and a purge removes it', () =>
  withLab('open', async (lab) => {
    const hosts = [await lab.addHost(), await lab.addHost()]
    const [h1, h2] = hosts
    assert.ok(h1 && h2)
    await runShellCommand(h1, 'iptables -P FORWARD DROP; iptables -A FORWARD -i eth9 -j ACCEPT')
    const before = await runShellCommand(h1, 'iptables -S')
    for (const host of hosts) await host.startAgent(['--seed', h1.address])
    for (const host of hosts) await host.waitForNote('bridge-configured')
    await waitForConvergence(h1, h2)
    const here = await containerOn(h1)
    const there = await containerOn(h2)
    assert.equal((await there.ping(here)).received, 0, 'it drops')
    assert.equal(await runShellCommand(h1, 'iptables -S'), before, 'nothing is touched unasked')

    await h1.stopAgent()
    await h1.startAgent(['--seed', h2.address, '--open-forward'])
    await waitForConvergence(h1)
    await until('the rule is there', async () =>
      (await runShellCommand(h1, 'iptables -S FORWARD')).includes('-j STARLING\n'),
    )
    assert.equal((await there.ping(here)).received, 3)
    assert.equal((await here.ping(there)).received, 3)

    const from = h1.logLines.length
    await runShellCommand(h1, 'iptables -D FORWARD 1')
    await h1.waitForNote('firewall-restored', { after: from })
    assert.equal((await there.ping(here)).received, 3)
    assert.equal((await h1.cli('purge')).exitCode, 0)
    assert.equal(await runShellCommand(h1, 'iptables -S'), before)
    assert.deepEqual([...(await fetchProblems(h1)).keys()], ['purged'])
  }))

test('an announcement changes only our own table, without reading the other ones', () =>
  withLab('announce', async (lab) => {
    const host = await lab.addHost()
    await runShellCommand(host, 'iptables -P FORWARD DROP')
    const calls = join(host.directory, 'nft-calls')
    const loggedNft = ['sh', '-c', `'echo "$*" >> ${calls}; exec /usr/sbin/nft "$@"'`, 'nft']
    await host.startAgent(
      ['--open-forward'],
      await writeLauncherWithCustomNft(loggedNft, host.directory),
    )
    await waitForConvergence(host)
    const readings = async () => (await readFile(calls, 'utf8')).match(/list chains/g)?.length ?? 0
    const announce = async (prefix: string) => {
      assert.equal((await host.cli('announce', prefix)).exitCode, 0)
      await until('the table has it', async () =>
        (await runShellCommand(host, 'nft list table inet starling-forward')).includes(prefix),
      )
    }
    // The first one adds the rules for announced prefixes.
    await announce('192.168.0.0/24')
    const before = await readings()
    assert.ok(before > 0)
    for (let count = 1; count <= 20; count += 1) await announce(`192.168.${2 * count}.0/24`)
    // The agent also reads the firewall after its own changes to other tables, and twice a minute.
    assert.ok((await readings()) - before < 10, await readFile(calls, 'utf8'))
  }))

test('packets that firewalld rejects are allowed too, without further advice', () =>
  withLab('firewalld', async (lab) => {
    const [h1, h2] = await startHosts(lab, 2, ['--allow-from', 'any'])
    assert.ok(h1 && h2)
    for (const host of [h1, h2]) await host.waitForNote('claim-confirmed')
    await waitForConvergence(h1, h2)
    const here = await containerOn(h1)
    const there = await containerOn(h2)
    await runShellCommand(h1, `nft '${firewalldTable()}'`)
    const before = await runShellCommand(h1, 'nft list ruleset')
    const explained = async () => (await h2.cli('explain', there.address, here.address)).stdout
    assert.equal((await there.ping(here)).received, 0)
    assert.match(await explained(), /drops it: nft inet firewalld.*--open-forward/s)

    await h1.stopAgent()
    await h1.startAgent(['--seed', h2.address, '--open-forward', '--allow-from', 'any'])
    const isOpen = async () => (await there.ping(here)).received === 3
    await until('it is opened', isOpen)
    assert.equal((await here.ping(there)).received, 3)
    await until('nothing drops', async () => !(await explained()).includes('drops'))
    // firewalld does this when it reloads.
    const from = h1.logLines.length
    await runShellCommand(h1, `nft 'delete table inet firewalld; ${firewalldTable()}'`)
    await h1.waitForNote('firewall-restored', { after: from })
    await until('it is opened again', isOpen)
    assert.equal((await h1.cli('purge')).exitCode, 0)
    assert.equal(await runShellCommand(h1, 'nft list ruleset'), before)
  }))
