/** Defines the tests of a release: in one cluster with this version, and before it on the same state directory. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import {
  buildEarlierVersion,
  commitsOfPastReleases,
  lastReleaseWithOpenForwarding,
  lastReleaseWithoutEncryption,
  lastReleaseWithoutServices,
} from '../../simulations/chaos/earlier-version.ts'
import type { Container } from '../../simulations/lab/container.ts'
import { dig, startAgentWithDns } from '../../simulations/lab/dns.ts'
import { executable, type LabHost } from '../../simulations/lab/host.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { closedByDefaultFieldName } from '../../src/config/closed-by-default.ts'
import { encodeInvitation } from '../../src/config/invitation.ts'
import {
  addressesLeasedTo,
  routeDestinations,
  runShellCommand,
  subnetOf,
  until,
  waitForConvergence,
  waitUntilReady,
  withLab,
} from './lab.ts'

const oldest = commitsOfPastReleases.at(-1)
const repository = join(import.meta.dirname, '../..')

/** The `--json` output of the oldest release's commands. */
const answers = JSON.parse(
  readFileSync(join(repository, 'test/released/answers.json'), 'utf8'),
) as readonly { command: readonly string[]; exitCode: number; answer: unknown }[]

type ReleaseCommit = (typeof commitsOfPastReleases)[number]

interface Release {
  readonly commit: ReleaseCommit
  /** The path of its executable. */
  readonly released: string
}

/** Registers the tests that apply to each of `commits`. They run one after the other, in labs named `labName`. */
export function testReleases(labName: string, commits: readonly ReleaseCommit[]): void {
  for (const commit of commits) {
    const add = (title: string, run: (lab: Lab, release: Release) => Promise<void>): void =>
      void test(`${commit.slice(0, 7)}: ${title}`, async (t) => {
        const released = await buildEarlierVersion(commit)
        if (!released) return t.skip('the released version is not in the history of this clone')
        await withLab(labName, (lab) => run(lab, { commit, released }))
      })

    add('its agents and ours route to each other, and replace each other', routeAndReplace)
    if (isLaterThan(commit, lastReleaseWithoutServices)) {
      add(
        'no encrypted packet is lost while its agents and ours replace each other',
        (lab, release) =>
          replaceUnderTraffic(lab, release, {
            device: 'starling-w',
            settings: ['--encrypt', 'required'],
          }),
      )
      add('its agents and ours answer for the same names, and replace each other', shareNames)
    }
    if (commit === lastReleaseWithoutEncryption) {
      add(
        'no packet in the tunnel is lost while its agents and ours replace each other',
        (lab, release) => replaceUnderTraffic(lab, release, { device: 'starling-x', settings: [] }),
      )
      add(
        'hosts that encrypt meet through its agent, and exchange plaintext with it',
        meetThroughSeed,
      )
    }
    if (isLaterThan(commit, lastReleaseWithoutEncryption))
      add('it takes the invitation of a cluster that is closed by default', takeInvitation)
    else add('its agent knows no names, but passes them on', passNamesOn)
  }
}

const isLaterThan = (commit: ReleaseCommit, other: ReleaseCommit): boolean =>
  commitsOfPastReleases.indexOf(commit) < commitsOfPastReleases.indexOf(other)

async function takeInvitation(lab: Lab, { released }: Release): Promise<void> {
  const host = await lab.addHost()
  const invitation = encodeInvitation(
    new Map([
      ['clusterKey', ['12'.repeat(32)]],
      ['pool', ['10.200.0.0/14']],
      ['seed', [host.address]],
      [closedByDefaultFieldName, []],
    ]),
  )
  const places = `STARLING_CONFIG=${host.directory}/starling.yaml STARLING_STATE_DIR=${host.directory}`
  const up = `${process.execPath} ${released} up --join ${invitation} --dry-run`
  assert.match(await runShellCommand(host, `${places} ${up} 2>&1 || true`), /10\.200\.0\.0\/14/)
}

async function routeAndReplace(lab: Lab, { commit, released }: Release): Promise<void> {
  const hosts: LabHost[] = []
  for (let count = 0; count < 3; count += 1) hosts.push(await lab.addHost())
  const [first, second, third] = hosts as [LabHost, LabHost, LabHost]
  const options = hosts.flatMap(({ address }) => ['--seed', address])
  await Promise.all([
    first.startAgent(options, released),
    second.startAgent(options, executable),
    third.startAgent(options, released),
  ])
  for (const host of hosts) await host.waitForNote('claim-confirmed')
  await waitForConvergence(...hosts)
  for (const host of [first, second]) {
    await host.callApi('AllocateLease', { id: 'c1', name: 'db', addresses: [], families: [] })
  }
  const check = async (host: LabHost) => ({
    subnet: await subnetOf(host),
    routes: await routeDestinations(host),
    leases: await addressesLeasedTo(host, 'c1'),
  })
  const before = await Promise.all(hosts.map(check))
  assert.equal(new Set(before.map(({ subnet }) => subnet)).size, 3)
  assert.ok(before.every(({ routes }) => routes.length === 2))
  await second.cli('announce', '10.1.0.0/16')
  // The host with this version answers, so one mixed cluster is enough.
  for (const { command, exitCode, answer } of commit === oldest ? answers : []) {
    const now = await second.cli(...command, '--json')
    // The exit code of `status` depends on the cluster.
    if (command[0] !== 'status') assert.equal(now.exitCode, exitCode, command.join(' '))
    assert.deepEqual(missing(answer, JSON.parse(now.stdout)), [], command.join(' '))
  }
  await second.cli('withdraw', '10.1.0.0/16')
  await waitForConvergence(...hosts)
  // Agents of 0.2.0 do not report their health.
  const health = await second.callApi('ClusterHealth')
  assert.deepEqual(
    health.hosts.filter(({ state }) => state === 'unknown').map(({ name }) => name),
    isLaterThan(commit, lastReleaseWithOpenForwarding) ? [] : [first.name, third.name],
  )
  for (const [host, program] of [
    [first, executable],
    [second, released],
    [third, executable],
    [first, released],
    [second, executable],
  ] as const) {
    await host.stopAgent('SIGKILL')
    await host.startAgent(options, program)
    await waitForConvergence(...hosts)
    assert.deepEqual(await Promise.all(hosts.map(check)), before)
  }
}

async function replaceUnderTraffic(
  lab: Lab,
  { released }: Release,
  { device, settings }: { device: string; settings: readonly string[] },
): Promise<void> {
  const key = join(lab.directory, 'key')
  await mkdir(lab.directory, { recursive: true })
  await writeFile(key, 'ab'.repeat(32), { mode: 0o600 })
  const seeds = ['--seed', '10.1.0.71,10.2.0.72']
  const options = [...seeds, '--masquerade', '--cluster-key-file', key, ...settings]
  for (const lan of [1, 2]) {
    await lab.addLan(lan)
    const host = await lab.addHost()
    await lab.moveToLan(host, lan)
    await host.startAgent(options, released)
  }
  const [first, second] = (await waitUntilReady(lab.hosts)) as [LabHost, LabHost]
  const near = await attach(first)
  const far = await attach(second)
  await until('packets pass', async () => (await near.ping(far, 1)).received === 1)
  const stop = await near.startPinging(far)
  for (const program of [executable, released, executable]) {
    for (const host of [first, second]) {
      await host.stopAgent('SIGKILL')
      await host.startAgent(options, program)
      await waitForConvergence(first, second)
    }
  }
  const { sent, received } = await stop()
  assert.equal(received, sent)
  assert.deepEqual(
    (await first.routes()).map(({ dev }) => dev),
    [device],
  )
}

async function shareNames(lab: Lab, { released }: Release): Promise<void> {
  const first = await lab.addHost()
  const second = await lab.addHost()
  const options = ['--seed', first.address]
  await Promise.all([
    startAgentWithDns(first, options, released),
    startAgentWithDns(second, options),
  ])
  const expected = new Map<string, readonly string[]>()
  for (const [index, host] of (await waitUntilReady(lab.hosts)).entries()) {
    await host.callApi('AllocateLease', { id: 'c1', name: `db${index}` })
    expected.set(`db${index}.starling.internal`, await addressesLeasedTo(host, 'c1'))
  }
  const resolved = async () => {
    for (const host of await waitUntilReady(lab.hosts)) {
      const gateway = (await host.callApi('Leases')).subnets[0]?.gateway ?? ''
      for (const [name, addresses] of expected)
        await until(`${host.name} resolves ${name}`, async () =>
          isDeepStrictEqual((await dig(host, gateway, name)).answers, addresses),
        )
    }
  }
  await resolved()
  for (const [host, program] of [
    [first, executable],
    [second, released],
  ] as const) {
    await host.stopAgent('SIGKILL')
    await startAgentWithDns(host, options, program)
    await resolved()
  }
}

async function meetThroughSeed(lab: Lab, { released }: Release): Promise<void> {
  const seed = await lab.addHost()
  const options = ['--seed', seed.address]
  await seed.startAgent(options, released)
  for (const host of [await lab.addHost(), await lab.addHost()])
    await host.startAgent([...options, '--encrypt', 'on'])
  const [, second] = (await waitUntilReady(lab.hosts)) as [LabHost, LabHost]
  await until(
    'the routes fit',
    async () => `${(await second.routes()).map(({ dev }) => dev).sort()}` === 'eth0,starling-w',
  )
  assert.deepEqual((await second.callApi('Status')).encryption?.unencrypted, [seed.name])
  const containers: Container[] = []
  for (const host of lab.hosts) containers.push(await attach(host))
  for (const from of containers)
    for (const to of containers)
      await until(
        `${from.name} reaches ${to.name}`,
        async () => (await from.ping(to, 1)).received === 1,
      )
}

async function passNamesOn(lab: Lab, { released }: Release): Promise<void> {
  const seed = await lab.addHost()
  const first = await lab.addHost()
  const second = await lab.addHost()
  const options = ['--seed', seed.address]
  await seed.startAgent(options, released)
  await startAgentWithDns(first, options)
  await waitUntilReady([seed, first])
  await first.callApi('AllocateLease', { id: 'c1', name: 'db' })
  // The name is published before this prefix, or with it.
  await first.callApi('Announce', { prefix: '10.1.0.0/16' })
  await until('the seed knows it', async () =>
    (await routeDestinations(seed)).includes('10.1.0.0/16'),
  )
  await first.stopAgent()
  await startAgentWithDns(second, options)
  await second.waitForNote('in-sync')
  assert.deepEqual(
    JSON.parse((await second.cli('names', '--json')).stdout).names.map(
      ({ name }: { name: string }) => name,
    ),
    ['db'],
  )
}

async function attach(host: LabHost): Promise<Container> {
  const { stdout } = await host.cli('ip', 'allocate', 'c1')
  const { subnets } = await host.callApi('Leases')
  return host.addContainer(`${stdout.trim()}/22`, subnets[0]?.gateway ?? '')
}

/** Returns where the answer lacks a field of the former one, or has another type. */
function missing(before: unknown, now: unknown, at = 'answer'): string[] {
  if (before === null) return now === undefined ? [at] : []
  if (Array.isArray(before) && Array.isArray(now)) {
    return before.length > 0 && now.length > 0 ? missing(before[0], now[0], `${at}[]`) : []
  }
  if (typeof before !== typeof now || now === null) return [at]
  if (typeof before !== 'object') return []
  return Object.entries(before).flatMap(([name, value]) =>
    missing(value, (now as Record<string, unknown>)[name], `${at}.${name}`),
  )
}
