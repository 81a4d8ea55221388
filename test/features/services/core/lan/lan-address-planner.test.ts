/** Tests which hosts compete for a LAN address that several services request, and what they forward. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { address as addressOf } from '../../../../../src/core/ip/address.ts'
import { lanAddressTable, servicesTable } from '../../../../../src/features/services/core/table.ts'
import type { TestHost } from '../../../../core/agent/harness.ts'
import { runContainer, serviceProblemsOf, startCluster } from '../hosts.ts'

const lanOf = ({ address }: TestHost): string => addressOf(4, address.value | 0xfff0n).text
const on = (host: TestHost, ports: string) => ({ lan: `${lanOf(host)}:${ports}` })
const fiftyOn = ({ address }: TestHost): string[] =>
  Array.from({ length: 50 }, (_, at) => addressOf(4, (address.value | 0xff00n) + BigInt(at)).text)
const onAll = (addresses: readonly string[]) => ({
  lan: addresses.map((each) => `${each}:80`).join(' '),
})
const candidacyOf = (host: TestHost) =>
  host.featureEffects('run-elections').at(-1)?.contests[0]?.candidacy
const causesOf = (host: TestHost): string =>
  serviceProblemsOf(host)
    .flatMap((each) => (each.code === 'lan-address-refused' ? each.cause : []))
    .join()

function portsOf(host: TestHost): string[] {
  const { chains = [] } = host.desiredStates(servicesTable).at(-1)?.contents ?? {}
  const { rules = [] } = chains.find(({ name }) => name === 'lan4') ?? {}
  return rules.flatMap((rule) => /\w+ dport \S+/.exec(rule)?.[0] ?? [])
}

test('services share the ports that no older one has, also while that restarts', () => {
  const [cluster, a] = startCluster(1)
  const web = runContainer(cluster, a, 'web.shop', on(a, '80'))
  runContainer(cluster, a, 'dns.shop', on(a, '80/udp'))
  runContainer(cluster, a, 'admin.shop', on(a, '70-90'))
  assert.deepEqual(portsOf(a), ['tcp dport 80', 'udp dport 80'])
  assert.equal(causesOf(a), 'the service web.shop has it on one of these ports')
  web.stop()
  a.restart()
  cluster.advance(60_000)
  assert.deepEqual(portsOf(a), ['udp dport 80'])
  runContainer(cluster, a, 'web.shop', on(a, '80')).stop()
  cluster.advance(590_000)
  assert.deepEqual(portsOf(a), ['udp dport 80'])
  cluster.advance(60_000)
  assert.deepEqual([portsOf(a), causesOf(a)], [['udp dport 80', 'tcp dport 70-90'], ''])
})

test("a younger service on another host waits through a reboot of the owner's host, but not for ever", () => {
  const [cluster, a, b] = startCluster(2)
  runContainer(cluster, b, 'web.shop', on(a, '80'))
  runContainer(cluster, a, 'admin.shop', on(a, '81'))
  assert.equal(causesOf(a), 'the service web.shop has it on another host')
  cluster.cutLink(a, b)
  cluster.advance(300_000)
  assert.equal(candidacyOf(a), undefined)
  cluster.advance(360_000)
  assert.deepEqual(portsOf(a), ['tcp dport 81'])
})

test('a renamed service gets the address at once, and a waiting one as soon as the owner is forgotten', () => {
  const [cluster, a, b] = startCluster(2)
  runContainer(cluster, a, 'web.old', on(a, '80')).stop()
  const renamed = runContainer(cluster, b, 'web.new', on(a, '80'))
  assert.deepEqual(portsOf(b), ['tcp dport 80'])
  runContainer(cluster, a, 'web.third', on(a, '80'))
  cluster.advance(1_000)
  assert.deepEqual([portsOf(a), portsOf(b)], [[], ['tcp dport 80']])
  renamed.stop()
  assert.deepEqual(portsOf(a), [])
  a.push({ type: 'service-forgotten', name: 'web.new' })
  cluster.advance(1_000)
  assert.deepEqual(portsOf(a), ['tcp dport 80'])
})

test('the host that serves the older services comes first, and a service that it lacks is reported', () => {
  const [cluster, a, b] = startCluster(2)
  for (const host of [a, b]) runContainer(cluster, host, 'web.shop', on(a, '80'))
  const ranks = () => [a, b].map((host) => candidacyOf(host)?.rank)
  assert.deepEqual(ranks(), [0, 1])
  runContainer(cluster, b, 'mail.shop', on(a, '25'))
  runContainer(cluster, a, 'admin.shop', on(a, '81'))
  assert.deepEqual(ranks(), [1, 0])
  assert.equal(candidacyOf(a)?.hasSuccessor, true)
  assert.deepEqual([a, b].map(causesOf), ['the service mail.shop has it on another host', ''])
})

test('a stopped agent counts as the holder only until its address has expired', () => {
  const [cluster, a, b] = startCluster(2)
  runContainer(cluster, b, 'web.shop', on(a, '80'))
  const tenure = { since: 5, host: b.address, wasCutOff: false }
  const outcomes = new Map([[lanOf(a), { tenure, takenAt: 5, stranger: undefined }]])
  b.push({ type: 'lan-elected', outcomes })
  cluster.advance(1_000)
  const holders = () => [...(a.agent.view().services?.all() ?? [])][0]?.lan[0]?.holders.length
  b.kill()
  cluster.advance(10_000)
  assert.equal(holders(), 1)
  cluster.advance(20_000)
  assert.equal(holders(), 0)
})

test("a service that shares the address fails over without the owner, and does not hold up the owner's rename", () => {
  const [cluster, a, b] = startCluster(2)
  const old = runContainer(cluster, a, 'web.old', on(a, '80'))
  for (const host of [a, b]) runContainer(cluster, host, 'dns.shop', on(a, '53/udp'))
  assert.deepEqual([portsOf(b), candidacyOf(b)?.rank], [['udp dport 53'], 1])
  old.stop()
  runContainer(cluster, a, 'web.new', on(a, '80'))
  assert.deepEqual(portsOf(a), ['udp dport 53', 'tcp dport 80'])
})

test('a host that takes five of fifty addresses in a row plans them again only once', () => {
  const [cluster, a] = startCluster(1)
  const fifty = fiftyOn(a)
  runContainer(cluster, a, 'web.shop', onAll(fifty))
  cluster.advance(1_000)
  const before = a.desiredStates(lanAddressTable).length
  // An unconfirmed holder mutes the address in that table.
  const tenure = { since: 0, host: a.address, wasCutOff: true }
  for (let count = 1; count <= 5; count += 1) {
    const outcome = { tenure, takenAt: 5, stranger: undefined }
    const outcomes = new Map(fifty.slice(0, count).map((each) => [each, outcome]))
    a.push({ type: 'lan-elected', outcomes })
    cluster.advance(20)
  }
  cluster.advance(1_000)
  assert.equal(a.desiredStates(lanAddressTable).length - before, 1)
})

test('fifty addresses do not delay the removal of a container, on its own host or another', () => {
  const [cluster, a, b] = startCluster(2)
  runContainer(cluster, a, 'web.shop', onAll(fiftyOn(a)))
  const rules = () => JSON.stringify(a.desiredStates(servicesTable).at(-1)?.contents)
  for (const host of [a, b]) {
    const { address, stop } = runContainer(cluster, host, 'db.shop')
    cluster.advance(5_000)
    assert.ok(rules().includes(address))
    stop(50)
    assert.ok(!rules().includes(address))
  }
})
