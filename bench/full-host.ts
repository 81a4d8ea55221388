/** Measures what one more container costs on a host with 20 and on a full one, with names, isolation and services. */

import { setTimeout as pause } from 'node:timers/promises'
import { CniRuntime } from '../simulations/lab/cni-runtime.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { addNamespace, runInNamespace } from '../simulations/lab/iproute.ts'
import { until } from '../simulations/lab/poll.ts'
import {
  exitedChildrenCpuTimeMs,
  memoryMb,
  preciseCpuTimeMs,
} from '../simulations/lab/processes.ts'
import { type Benchmark, type Figure, figure, type Report } from './benchmark.ts'
import { firewallOfUp, noObserver, seedOptions, withCluster } from './cluster.ts'
import { wellOff } from './crowd-players.ts'

const features = ['--dns', '--dns-resolver', 'none', '--isolate', 'projects']
const pools = ['--pool', '172.16.0.0/12', '--pool', 'fd00:10::/40']
const listBackends = ['list', 'map', 'inet', 'starling-services', 'backends4_0']
const few = 20
/** Long enough for both agents to finish, and for the sender to store its lists. */
const quietMs = 1_200
const startsAtOnce = 8

const rows = {
  bytes: ['bytes sent', 'count'],
  sender: ['CPU of the sender', 'ms'],
  receiver: ['CPU of the receiver', 'ms'],
  senderNft: ["CPU of the sender's nft", 'ms'],
  receiverNft: ["CPU of the receiver's nft", 'ms'],
} as const
type Costs = Record<keyof typeof rows, number>

/** Isolation holds a container back if its address was released less than two seconds ago. */
const restMs = 1_200
const note = 'each figure is for the start and the stop of a container of a new service'

export const fullHost: Benchmark = (options) =>
  withPair(options, async (pair) => {
    const full = options.quick ? 24 : 1_021
    await pair.fillTo(few)
    const onSmall = { what: `container ${few + 1}`, costs: await pair.measure(restMs) }
    await pair.fillTo(full - 1)
    // Only one address is free, so without a rest each container is held back, which takes more changes.
    return [
      ...compare({ what: `container ${full}`, costs: await pair.measure(restMs) }, onSmall),
      ...compare({ what: 'the same, held back', costs: await pair.measure(0) }, onSmall),
      figure('RSS of the sender', 'MB', [memoryMb(pair.senderPid).rss]),
    ]
  })

/** The same after many services that have come and gone, as in preview deployments. */
export const history: Benchmark = (options) =>
  withPair(options, async (pair) => {
    const ended = options.quick ? startsAtOnce : 1_000
    await pair.fillTo(few)
    const atFirst = { what: 'at first', costs: await pair.measure(restMs) }
    await pair.churn(ended)
    return compare({ what: `after ${ended} services`, costs: await pair.measure(restMs) }, atFirst)
  })

interface Series {
  readonly what: string
  readonly costs: readonly Costs[]
}

function compare(series: Series, baseline: Series): Figure[] {
  return (Object.keys(rows) as (keyof Costs)[]).map((row) => {
    const [what, unit] = rows[row]
    const samplesOf = ({ costs }: Series) => costs.map((each) => each[row])
    return figure(`${series.what}: ${what}`, unit, samplesOf(series), {
      against: { what: baseline.what, samples: samplesOf(baseline) },
      goal: { ratioMin: 0.5 },
    })
  })
}

/** Two agents, one of which runs the containers. */
interface Pair {
  readonly senderPid: number
  fillTo(count: number): Promise<void>
  /** Starts and stops this many containers. */
  churn(count: number): Promise<void>
  /** `pauseMs`: the time between two rounds. */
  measure(pauseMs: number): Promise<Costs[]>
}

async function withPair(
  { quick, print, program }: Parameters<Benchmark>[0],
  use: (pair: Pair) => Promise<Figure[]>,
): Promise<Report> {
  const figures = await withCluster(2, async ({ hosts }) => {
    const [sender, receiver] = hosts as [LabHost, LabHost]
    for (const host of hosts)
      await host.startAgent(
        [...seedOptions(hosts), ...firewallOfUp, ...features, ...pools],
        program,
      )
    for (const host of hosts) await wellOff(host)
    const containers = await Containers.on(sender)
    const startSome = (count: number) =>
      Promise.all(Array.from({ length: Math.min(startsAtOnce, count) }, () => containers.start()))
    return use({
      senderPid: sender.agentPid ?? 0,
      async fillTo(count) {
        print(`${count} containers`)
        while (containers.running < count) await startSome(count - containers.running)
        await until('the other host knows all', async () => {
          const map = await runInNamespace(receiver.namespace, 'nft', ...listBackends).catch(
            () => '',
          )
          return map.match(/\d : \d/g)?.length === count
        })
      },
      async churn(count) {
        print(`${count} containers come and go`)
        for (let left = count; left > 0; left -= startsAtOnce)
          await Promise.all((await startSome(left)).map((stop) => stop()))
      },
      async measure(pauseMs) {
        const all: Costs[] = []
        // The first rounds let the compiler warm up.
        for (let round = -3; round < (quick ? 1 : 15); round += 1) {
          await pause(pauseMs)
          const before = await totalsOf(sender, receiver)
          const stop = await containers.start()
          await pause(quietMs)
          await stop()
          await pause(quietMs)
          if (round >= 0) all.push(difference(await totalsOf(sender, receiver), before))
        }
        return all
      },
    })
  })
  return figures ? { figures, notes: [note] } : { figures: [], notes: [noObserver] }
}

class Containers {
  running = 0
  readonly #cni: CniRuntime
  #started = 0

  constructor(cni: CniRuntime) {
    this.#cni = cni
  }

  static async on(host: LabHost): Promise<Containers> {
    const cni = new CniRuntime(host)
    await cni.install()
    return new Containers(cni)
  }

  /** Returns the function that stops it. */
  async start(): Promise<() => Promise<void>> {
    this.running += 1
    this.#started += 1
    const id = `c${this.#started}`
    const namespace = `${this.#cni.host.namespace}-${id}`
    const job = `NOMAD_JOB_ID=customer-site-${this.#started};NOMAD_GROUP_NAME=backend`
    const args = `IgnoreUnknown=1;${job};starling.address=auto`
    const attachment = { id, ifname: 'eth0', netns: `/run/netns/${namespace}`, args }
    await addNamespace(namespace)
    // The multicasts of a thousand new containers would keep both cores busy.
    await runInNamespace(
      namespace,
      'sysctl',
      '-w',
      'net.ipv6.conf.default.accept_dad=0',
      'net.ipv6.conf.default.router_solicitations=0',
    )
    const result = await this.#cni.add(attachment)
    return async () => {
      await this.#cni.del(attachment, result)
      this.running -= 1
    }
  }
}

async function totalsOf(sender: LabHost, receiver: LabHost): Promise<Costs> {
  const sockets = await runInNamespace(sender.namespace, 'ss', '-tiH', 'dst', receiver.address)
  const sent = [...sockets.matchAll(/bytes_sent:(\d+)/g)].map(([, bytes]) => Number(bytes))
  return {
    bytes: sent.reduce((sum, bytes) => sum + bytes, 0),
    sender: preciseCpuTimeMs(sender.agentPid ?? 0),
    receiver: preciseCpuTimeMs(receiver.agentPid ?? 0),
    senderNft: exitedChildrenCpuTimeMs(sender.agentPid ?? 0),
    receiverNft: exitedChildrenCpuTimeMs(receiver.agentPid ?? 0),
  }
}

const difference = (after: Costs, before: Costs): Costs => ({
  bytes: after.bytes - before.bytes,
  sender: after.sender - before.sender,
  receiver: after.receiver - before.receiver,
  senderNft: after.senderNft - before.senderNft,
  receiverNft: after.receiverNft - before.receiverNft,
})
