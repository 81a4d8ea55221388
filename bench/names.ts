/** Measures the resolver beside dnsmasq, how fast a name spreads, and what many names take. */

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { Container } from '../simulations/lab/container.ts'
import { dnsperf, startAgentWithDns, startDnsmasq } from '../simulations/lab/dns.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { LineBasedProcess } from '../simulations/lab/line-program.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { memoryMb, withDescendants } from '../simulations/lab/processes.ts'
import { requirePackages } from '../simulations/lab/programs.ts'
import { emptyPagedList, type PagedList, replaceAllLinesOfList } from '../src/core/lists/pages.ts'
import { truncatedSha256 } from '../src/wire/lists.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { type Cluster, noObserver, program, startAgents, wipe, withCluster } from './cluster.ts'
import { agentPool, remember } from './memory.ts'

const namesPerHost = 100
const asker = new URL('./names-asker.ts', import.meta.url).pathname

export const names: Benchmark = async ({ quick, print, hosts = quick ? 2 : 16 }) => {
  requirePackages(['dnsmasq-base', 'dnsperf', 'bind9-dnsutils'])
  const known = quick ? 16 : 1_024
  print(`an agent that knows ${known} hosts with ${namesPerHost} names each`)
  const alone = await withCluster(1, (cluster) => measureAlone(cluster, known, quick))
  print(`${hosts} agents, each with new names in its turn`)
  const spread = await withCluster(hosts, (cluster) => measureSpread(cluster, quick ? 1 : 3))
  if (!alone || !spread) return { figures: [], notes: [noObserver] }
  const rates = alone.rates.map(({ asked, ours, theirs }) =>
    figure(`queries for ${asked} names`, '/s', ours, {
      against: { what: 'dnsmasq', samples: theirs },
      goal: { ratioMin: 1 },
    }),
  )
  return {
    figures: [
      ...rates,
      figure(`lease to answer on the last of ${hosts} hosts`, 'ms', spread, {
        goal: { medianMax: 200 },
      }),
      figure('private memory for dns, without names', 'MB', alone.emptyMb),
      figure(`the same, with ${known * namesPerHost} names`, 'MB', alone.addedMb, {
        goal: { medianMax: 40 },
      }),
    ],
    notes: ['dnsperf asks from a container, with 100 queries open, and shares the cores'],
  }
}

/** The invented containers of one invented host. */
const containersOf = (host: number) =>
  Array.from({ length: namesPerHost }, (_, at) => ({
    address: `172.${16 + (host >> 8)}.${host & 255}.${at + 2}`,
    name: `project${host}-service-${at}`,
  }))

const listOf = (host: number): PagedList =>
  replaceAllLinesOfList(
    emptyPagedList,
    containersOf(host).map(({ address, name }) => `${address} ${name}`),
    truncatedSha256,
  )

async function measureAlone(cluster: Cluster, known: number, quick: boolean) {
  const [host] = cluster.hosts
  if (!host) throw new Error('a cluster has at least one host')
  const options = [...agentPool, '--join-timeout-ms', '1000']
  const memoryAfter = async (start: () => Promise<void>): Promise<number> => {
    await start()
    await host.waitForNote('claim-confirmed', { timeoutMs: 60_000 })
    await pause(quick ? 0 : 30_000)
    return withDescendants(host.agentPid ?? 0).reduce((sum, pid) => sum + memoryMb(pid).own, 0)
  }
  const emptyMb: number[] = []
  const addedMb: number[] = []
  for (let round = 0; round < (quick ? 1 : 3); round += 1) {
    await wipe(cluster)
    await remember(host, known, () => unwatched)
    const plain = await memoryAfter(() => host.startAgent(options, program))
    await wipe(cluster)
    await remember(host, known, () => unwatched)
    emptyMb.push((await memoryAfter(() => startAgentWithDns(host, options, program))) - plain)
    await wipe(cluster)
    await remember(
      host,
      known,
      () => unwatched,
      (index) => [['names', listOf(index)]],
    )
    const named = await memoryAfter(() => startAgentWithDns(host, options, program))
    addedMb.push(named - plain)
  }
  return {
    emptyMb,
    addedMb,
    rates: await measureRates({ host, bare: await cluster.lab.addHost() }, known, quick),
  }
}

/** Nobody can dial such a host, so it never counts as down. */
const unwatched = { addresses: [] }

/** dnsmasq runs on `bare`, where its packets meet none of our rules. */
async function measureRates(
  { host, bare }: Record<'host' | 'bare', LabHost>,
  known: number,
  quick: boolean,
) {
  const gateway = await gatewayOf(host)
  const at = (last: number) => gateway.replace(/1$/, `${last}`)
  const container = await host.addContainer(`${at(9)}/24`, gateway)
  await bare.ip('link add starling0 up type bridge')
  await bare.ip(`address add ${at(2)}/24 dev starling0`)
  const theirClient = await bare.addContainer(`${at(9)}/24`, at(2))
  const all = Array.from({ length: known }, (_, index) => containersOf(index)).flat()
  const hostsFile = join(host.directory, 'hosts')
  const file = join(host.directory, 'queries')
  const lines = all.map(({ address, name }) => `${address} ${name}.starling.internal\n`)
  await writeFile(hostsFile, lines.join(''))
  await using _ = await startDnsmasq(bare, at(2), [
    ...[`--listen-address=${at(2)}`, '--bind-interfaces', `--addn-hosts=${hostsFile}`],
  ])
  const rates = []
  for (const asked of [1_000, all.length]) {
    // A prime step spreads the queries over all hosts.
    const chosen = Array.from({ length: asked }, (_, step) => all[(step * 7_919) % all.length])
    await writeFile(file, chosen.map((each) => `${each?.name}.starling.internal A\n`).join(''))
    const rate = async (client: Container, server: string): Promise<number> => {
      const found = await dnsperf(client, server, { file, seconds: quick ? 1 : 5, open: 100 })
      if (found.answered < 0.99 * found.sent) throw new Error(`${server} does not know the names`)
      return found.perSecond
    }
    const ours: number[] = []
    const theirs: number[] = []
    for (let round = 0; round < (quick ? 1 : 3); round += 1) {
      ours.push(await rate(container, gateway))
      theirs.push(await rate(theirClient, at(2)))
    }
    rates.push({ asked, ours, theirs })
  }
  return rates
}

async function measureSpread(cluster: Cluster, rounds: number): Promise<number[]> {
  await startAgents(cluster, program, ['--dns'])
  const askers: LineBasedProcess[] = []
  const taken: number[] = []
  const times: number[] = []
  try {
    for (const host of cluster.hosts) {
      const gateway = await gatewayOf(host)
      const received = ([time]: readonly string[]) => times.push(Number(time))
      askers.push(
        await LineBasedProcess.startInNamespace(
          host.namespace,
          [process.execPath, asker, gateway],
          received,
        ),
      )
    }
    await pause(5_000)
    for (const host of Array.from({ length: rounds }, () => cluster.hosts).flat()) {
      const name = `c${taken.length}`
      const startedAt = monotonicNow()
      await host.callApi('AllocateLease', { id: name, name })
      for (const each of askers) each.send(`${name}.starling.internal`)
      await until(`all hosts know ${name}`, () => times.length === askers.length)
      taken.push(Math.max(...times.splice(0)) - startedAt)
      await pause(300)
    }
  } finally {
    await Promise.all(askers.map((each) => each.stop()))
  }
  return taken
}

const gatewayOf = async (host: LabHost): Promise<string> =>
  (await host.callApi('Status')).claims[0]?.gateway ?? ''
