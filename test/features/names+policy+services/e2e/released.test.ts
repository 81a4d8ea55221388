/** Upgrades clusters of the latest release to this version, host by host, while traffic flows. */

import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  buildEarlierVersion,
  latestReleaseCommit,
} from '../../../../simulations/chaos/earlier-version.ts'
import { labEnvironment } from '../../../../simulations/lab/agent-host.ts'
import type { Container } from '../../../../simulations/lab/container.ts'
import { dig } from '../../../../simulations/lab/dns.ts'
import { executable, type LabHost } from '../../../../simulations/lab/host.ts'
import type { Lab } from '../../../../simulations/lab/lab.ts'
import { LineBasedProcess } from '../../../../simulations/lab/line-program.ts'
import { runAllowingFailure } from '../../../../simulations/lab/programs.ts'
import {
  fetchLeases,
  fetchProblems,
  routeDestinations,
  runShellCommand,
  subnetOf,
  until,
  waitForConvergence,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'
import {
  CniRuntimeForPolicyTests,
  type ContainerForPolicyTests,
  eventually,
} from '../../policy/e2e/containers.ts'
import { waitForBackends } from '../../services/containers.ts'

const dns = ['--dns', '--dns-resolver', 'none']
/** 0.5.0 gives a peer 15 s to publish its list of services, and then warns. */
const warningDelayMs = 16_000

const paths = [
  { path: 'direct', device: 'eth0', farLan: 1, flags: [] },
  { path: 'tunnelled', device: 'starling-x', farLan: 2, flags: [] },
  { path: 'encrypted', device: 'starling-w', farLan: 2, flags: ['--encrypt', 'required'] },
]

for (const { path, device, farLan, flags } of paths)
  testUpgrade(`no ${path} packet is lost`, async (lab, released) => {
    const key = join(lab.directory, 'key')
    await mkdir(lab.directory, { recursive: true })
    await writeFile(key, 'ab'.repeat(32), { mode: 0o600 })
    for (const lan of new Set([1, farLan])) await lab.addLan(lan)
    const hosts = [await lab.addHost(), await lab.addHost()] as const
    const [first, second] = hosts
    const seeds = ['--seed', `10.1.0.71,10.${farLan}.0.72`]
    const shared = [...seeds, '--masquerade', '--cluster-key-file', key, ...flags]
    // The first host has no list to publish, and the second has one of names.
    const optionsOf = (host: LabHost) => (host === first ? shared : [...shared, ...dns])
    for (const host of hosts) {
      await lab.moveToLan(host, host === first ? 1 : farLan)
      await host.startAgent(optionsOf(host), released)
    }
    await waitUntilReady(hosts)
    const near = await attach(first)
    const far = await attach(second)
    await until('packets pass', async () => (await near.ping(far, 1)).received === 1)
    const readState = async (host: LabHost) => ({
      subnet: await subnetOf(host),
      routes: await routeDestinations(host),
      leases: (await fetchLeases(host)).map(({ id, address }) => `${id} ${address}`),
    })
    const before = await Promise.all(hosts.map(readState))

    const stops = [await near.startPinging(far), await far.startPinging(near)]
    await upgrade(first, optionsOf(first), hosts)
    if (path === 'direct') {
      // The upgraded host has new defaults, which must not worry the other one.
      await sleep(warningDelayMs)
      for (const host of hosts) assert.deepEqual([...(await fetchProblems(host))], [], host.name)
    }
    await assertSendsNoTexts(second, released)
    await upgrade(second, optionsOf(second), hosts, 'SIGKILL')
    for (const { sent, received } of await Promise.all(stops.map((stop) => stop())))
      assert.equal(received, sent)
    assert.deepEqual(await Promise.all(hosts.map(readState)), before)
    for (const host of hosts)
      assert.deepEqual(
        (await host.routes()).map(({ dev }) => dev),
        [device],
      )
  })

testUpgrade('names, isolation and a service hold', async (lab, released, t) => {
  const hosts = [await lab.addHost(), await lab.addHost(), await lab.addHost()] as const
  // The host without containers has only empty lists to publish.
  const [first, last, empty] = hosts
  const options = ['--seed', first.address, '--isolate', 'projects', ...dns]
  for (const host of hosts) await host.startAgent(options, released)
  await waitUntilReady(hosts)
  const near = await startProjects(first)
  const far = await startProjects(last)
  const directions = [
    [near, far],
    [far, near],
  ] as const
  const [service = ''] = await waitForBackends([first, last], 'db.shop', 2)

  const assertNames = async () => {
    for (const { web } of [near, far]) {
      const lookUp = async (name: string) =>
        (await dig(web, '169.254.83.53', `${name}.starling.internal`)).answers.toSorted()
      assert.deepEqual(await lookUp('db.shop'), [service])
      assert.deepEqual(
        await lookUp('web.shop'),
        [near, far].map(({ web }) => addressOf(web)).sort(),
      )
    }
  }
  const callAll = async () => {
    for (const [{ web }, { db }] of directions) {
      const calls = [addressOf(db), service].map(
        (to) => ({ to, port: 80, protocol: 'tcp', kept: to, isExpected: true }) as const,
      )
      assert.deepEqual(await web.tester.testConnections(calls), [true, true])
    }
  }
  const countLostSegments = async () => {
    let lost = 0
    for (const container of [near.web, near.db, far.web, far.db]) {
      const { InSegs = 0, OutSegs = 0, RetransSegs = 0 } = await countersOf(container, 'Tcp')
      lost += OutSegs + RetransSegs - InSegs
    }
    return lost
  }
  await eventually(assertNames)
  await eventually(callAll)
  // The first segments may have come before the rules. The count is exact once the last acknowledgements have arrived.
  const lostBefore = await until('the connections rest', async () => {
    const count = await countLostSegments()
    return count === (await countLostSegments()) && { count }
  })
  await using intruders = new AsyncDisposableStack()
  for (const [{ stranger }, { db }] of directions) {
    const sender = await sendEveryMs(stranger, [addressOf(db), service])
    intruders.defer(async () => void (await sender.stop()))
  }
  const upgradeDuringCalls = async (host: LabHost) => {
    let isOver = false
    const upgrading = upgrade(host, options, hosts).finally(() => {
      isOver = true
    })
    const calling = async () => {
      while (!isOver) await callAll()
    }
    await Promise.all([upgrading, calling()])
    await eventually(assertNames)
    await callAll()
  }

  const answersOfRelease = await askCommands(first, released)
  await upgradeDuringCalls(empty)
  await upgradeDuringCalls(first)
  const warningsAreDue = sleep(warningDelayMs)

  await t.test('the JSON of each command keeps its fields', async () => {
    const answers = await askCommands(first, executable)
    for (const [command, { exitCode, answer }] of answersOfRelease) {
      // `status` exits with 1 while a record is on its way.
      if (!command.startsWith('status'))
        assert.equal(answers.get(command)?.exitCode, exitCode, command)
      assert.deepEqual(findMissingFields(answer, answers.get(command)?.answer), [], command)
    }
  })

  await t.test('both versions know the containers that the other one starts', async () => {
    for (const [{ runtime }, { runtime: other, web }] of directions) {
      const name = runtime === near.runtime ? 'newer' : 'older'
      const server = await runtime.run(`${name}.shop`)
      const client = await other.run('client.shop')
      const call = { to: addressOf(server), port: 80, protocol: 'tcp', isExpected: true } as const
      await eventually(async () => {
        const { answers } = await dig(web, '169.254.83.53', `${name}.shop.starling.internal`)
        assert.deepEqual(answers, [call.to])
        assert.deepEqual(await client.tester.testConnections([call]), [true])
      })
    }
  })

  await t.test('neither version has anything against the other', async () => {
    await warningsAreDue
    for (const host of hosts) {
      assert.deepEqual([...(await fetchProblems(host))], [], host.name)
      const { unprotected } = await host.callApi('ComposeProject', { project: 'shop' })
      assert.equal(unprotected, '', host.name)
      await until(
        `${host.name} finds all hosts well`,
        async () => (await host.callApi('ClusterHealth')).well,
      )
    }
    await assertSendsNoTexts(last, released)
  })

  await upgradeDuringCalls(last)

  await t.test('no admitted packet was lost', () =>
    eventually(async () => assert.equal(await countLostSegments(), lostBefore.count)).then(
      () => undefined,
    ),
  )

  await t.test('no refused packet has passed', async () => {
    const countReceived = async (container: ContainerForPolicyTests) =>
      (await countersOf(container, 'Udp')).NoPorts ?? Number.NaN
    for (const [{ stranger, web }, { db }] of directions) {
      assert.ok(((await countersOf(stranger, 'Udp')).OutDatagrams ?? 0) > 1_000)
      assert.equal(await countReceived(db), 0)
      const colleague = await sendEveryMs(web, [addressOf(db)])
      await until('an admitted datagram counts', async () => (await countReceived(db)) > 0)
      await colleague.stop()
    }
  })
})

function testUpgrade(
  title: string,
  run: (lab: Lab, released: string, t: TestContext) => Promise<void>,
): void {
  test(`in an upgrade from the latest release, ${title}`, async (t) => {
    const released = await buildEarlierVersion(latestReleaseCommit)
    if (!released) return t.skip('the released version is not in the history of this clone')
    await withLab('released', (lab) => run(lab, released, t))
  })
}

async function upgrade(
  host: LabHost,
  options: readonly string[],
  hosts: readonly LabHost[],
  signal: NodeJS.Signals = 'SIGTERM',
): Promise<void> {
  await host.stopAgent(signal)
  const after = host.logLines.length
  await host.startAgent(options)
  await host.waitForNote('in-sync', { after })
  await waitForConvergence(...hosts)
}

/** 0.5.0 copies its lists into its record, as texts, while any peer's record lacks the field `lists`. */
async function assertSendsNoTexts(host: LabHost, released: string): Promise<void> {
  const store = await import(join(dirname(released), '../src/adapters/store/store.ts'))
  // An announcement makes it sign and store a new record.
  await host.callApi('Announce', { prefix: '10.99.0.0/16' })
  const { node } = await host.callApi('Status')
  const { lists, extensions } = await until('the record is stored', async () => {
    const { body } = (await store.readStoredState(join(host.directory, 'state'), node)).own.entry
    return body.extras.length > 0 && body
  })
  assert.ok(lists.length > 0)
  assert.deepEqual(extensions ?? [], [])
  await host.callApi('Withdraw', { prefix: '10.99.0.0/16' })
}

async function attach(host: LabHost): Promise<Container> {
  const { leases } = await host.callApi('AllocateLease', { id: 'c1', name: `on-${host.name}` })
  const { subnets } = await host.callApi('Leases')
  return host.addContainer(`${leases[0]?.address}/22`, subnets[0]?.gateway ?? '')
}

async function startProjects(host: LabHost) {
  const runtime = await CniRuntimeForPolicyTests.installOn(host)
  return {
    runtime,
    web: await runtime.run('web.shop'),
    db: await runtime.run('db.shop', 'starling.address=auto'),
    stranger: await runtime.run('web.blog'),
  }
}

const addressOf = ({ addresses }: ContainerForPolicyTests): string => addresses[0] ?? ''

/** Sends datagrams to a port on which nothing listens. */
const sendEveryMs = ({ namespace }: ContainerForPolicyTests, targets: readonly string[]) =>
  LineBasedProcess.startInNamespace(namespace, [
    process.execPath,
    '-e',
    `const socket = dgram.createSocket('udp4').bind(0, () => console.log('ready'))
    setInterval(() => ${JSON.stringify(targets)}.forEach((to) => socket.send('x', 9, to)), 1)
    process.stdin.resume().on('end', process.exit)`,
  ])

async function countersOf(
  container: ContainerForPolicyTests,
  protocol: 'Tcp' | 'Udp',
): Promise<Partial<Record<string, number>>> {
  const lines = await runShellCommand(container, `grep ^${protocol}: /proc/net/snmp`)
  const [names = [], values = []] = lines.split('\n').map((line) => line.split(' '))
  return Object.fromEntries(names.map((name, at) => [name, Number(values[at])]))
}

/** Runs the commands of `program` with `--json`. They leave the host as it was. */
async function askCommands(host: LabHost, program: string) {
  const subnet = await subnetOf(host)
  const [lease] = await fetchLeases(host)
  const commands = [
    ...['status', 'status --cluster', 'peers', 'routes', 'claims', 'config', 'key status'],
    ...['names', 'services', 'policy', 'ip allocate vm', 'ip list', 'ip release vm'],
    ...[`explain ${lease?.address}`, `explain ${subnet}`, 'explain h2'],
    ...['announce 10.2.0.0/16', 'withdraw 10.2.0.0/16', 'resync', 'evict nobody'],
  ]
  const answers = new Map<string, { exitCode: unknown; answer: unknown }>()
  for (const command of commands) {
    const words = [program, ...command.split(' '), '--json', '--socket', host.socket]
    const { exitCode, stdout } = await runAllowingFailure(
      ['ip', 'netns', 'exec', host.namespace, process.execPath, ...words],
      { env: { ...labEnvironment, NODE_COMPILE_CACHE: undefined } },
    )
    answers.set(command, { exitCode, answer: JSON.parse(stdout) })
  }
  return answers
}

/** Returns where the answer lacks a field of the former one, or has another type. */
function findMissingFields(before: unknown, now: unknown, at = 'answer'): string[] {
  if (before === null) return now === undefined ? [at] : []
  if (Array.isArray(before) && Array.isArray(now))
    return before.length > 0 && now.length > 0
      ? findMissingFields(before[0], now[0], `${at}[]`)
      : []
  if (typeof before !== typeof now || now === null) return [at]
  if (typeof before !== 'object') return []
  return Object.entries(before).flatMap(([name, value]) =>
    findMissingFields(value, (now as Record<string, unknown>)[name], `${at}.${name}`),
  )
}
