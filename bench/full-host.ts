/** Measures what one more container costs on a host with 20 and on a full one, with names, isolation and services. */

import { setTimeout as pause } from 'node:timers/promises'
import { CniRuntime } from '../simulations/lab/cni-runtime.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { addNamespace, runIn } from '../simulations/lab/iproute.ts'
import { until } from '../simulations/lab/poll.ts'
import { cpuMsExact, cpuMsOfEndedChildren } from '../simulations/lab/processes.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { type Cluster, noObserver, seedOptions, withCluster } from './cluster.ts'
import { wellOff } from './crowd-stage.ts'

const options = ['--dns', '--dns-resolver', 'none', '--isolate', 'projects']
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

interface Plan {
  readonly program: string
  readonly full: number
  readonly rounds: number
  print(text: string): void
}

export const fullHost: Benchmark = async ({ quick, print, program }) => {
  const plan = { program, print, full: quick ? 24 : 1_021, rounds: quick ? 1 : 10 }
  const figures = await withCluster(2, (cluster) => measure(cluster, plan))
  if (!figures) return { figures: [], notes: [noObserver] }
  return {
    figures,
    notes: ['each figure is for the start and the stop of a container of a new service'],
  }
}

async function measure({ hosts }: Cluster, plan: Plan): Promise<Figure[]> {
  const [sender, receiver] = hosts as [LabHost, LabHost]
  for (const host of hosts)
    await host.startAgent([...seedOptions(hosts), ...options, ...pools], plan.program)
  for (const host of hosts) await wellOff(host)
  const containers = await Containers.on(sender)
  const costsAmong = async (count: number): Promise<Costs[]> => {
    plan.print(`${count} containers`)
    while (containers.running < count) {
      const length = Math.min(startsAtOnce, count - containers.running)
      await Promise.all(Array.from({ length }, () => containers.start()))
    }
    await until('the other host knows all', async () => {
      const map = await runIn(receiver.namespace, 'nft', ...listBackends).catch(() => '')
      return map.match(/\d : \d/g)?.length === count
    })
    const all: Costs[] = []
    // The first rounds let the compiler warm up.
    for (let round = -3; round < plan.rounds; round += 1) {
      const before = await totalsOf(sender, receiver)
      const stop = await containers.start()
      await pause(quietMs)
      await stop()
      await pause(quietMs)
      if (round >= 0) all.push(difference(await totalsOf(sender, receiver), before))
    }
    return all
  }
  const onSmall = await costsAmong(few)
  const onFull = await costsAmong(plan.full - 1)
  return (Object.keys(rows) as (keyof Costs)[]).map((row) => {
    const [what, unit] = rows[row]
    const samplesOf = (all: readonly Costs[]) => all.map((costs) => costs[row])
    return figure(`container ${plan.full}: ${what}`, unit, samplesOf(onFull), {
      against: { what: `container ${few + 1}`, samples: samplesOf(onSmall) },
      goal: { ratioMin: 0.5 },
    })
  })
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
    await runIn(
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
  const sockets = await runIn(sender.namespace, 'ss', '-tiH', 'dst', receiver.address)
  const sent = [...sockets.matchAll(/bytes_sent:(\d+)/g)].map(([, bytes]) => Number(bytes))
  return {
    bytes: sent.reduce((sum, bytes) => sum + bytes, 0),
    sender: cpuMsExact(sender.agentPid ?? 0),
    receiver: cpuMsExact(receiver.agentPid ?? 0),
    senderNft: cpuMsOfEndedChildren(sender.agentPid ?? 0),
    receiverNft: cpuMsOfEndedChildren(receiver.agentPid ?? 0),
  }
}

const difference = (after: Costs, before: Costs): Costs => ({
  bytes: after.bytes - before.bytes,
  sender: after.sender - before.sender,
  receiver: after.receiver - before.receiver,
  senderNft: after.senderNft - before.senderNft,
  receiverNft: after.receiverNft - before.receiverNft,
})
