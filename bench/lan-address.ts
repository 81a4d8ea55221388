/** Measures how long a client gets no answer while a LAN address moves, with starling and with keepalived in turns. */

import { spawn } from 'node:child_process'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { isThere } from '../setup/machine.ts'
import { CniRuntime } from '../simulations/lab/cni-runtime.ts'
import { Container, compileEchoProgram } from '../simulations/lab/container.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { addNamespace } from '../simulations/lab/iproute.ts'
import { LineBasedProcess } from '../simulations/lab/line-program.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { stopProcess } from '../simulations/lab/programs.ts'
import { figure, type Report } from './benchmark.ts'
import { type Cluster, program, seedOptions } from './cluster.ts'
import { wellOff } from './crowd-players.ts'

const ours = '10.0.1.200'
const theirs = '10.0.1.201'
const calmMs = 8_000

/** The last host is the client. keepalived gets hosts of its own. */
export async function measureMoves({ lab, hosts: all }: Cluster, rounds: number): Promise<Report> {
  const hosts = all.slice(0, -1)
  const client = all.at(-1) as LabHost
  const hasKeepalived = isThere('keepalived')
  for (const host of hosts) await host.startAgent(seedOptions(hosts), program)
  const stops = new Map<LabHost, () => Promise<unknown>>()
  await Promise.all(hosts.map(wellOff))
  for (const host of hosts) stops.set(host, await startContainer(host))
  const bare: LabHost[] = []
  while (hasKeepalived && bare.length < hosts.length) bare.push(await lab.addHost())
  const daemons = await Promise.all(bare.map(startKeepalived))
  const holderOf = (address: string) =>
    until(`one host has ${address}`, async () => {
      const lists = await Promise.all(lab.hosts.map((host) => host.ip('address show dev eth0')))
      const holders = lab.hosts.filter((_, at) => lists[at]?.includes(` ${address}/`))
      return holders.length === 1 && holders[0]
    })
  const cut = async (address: string): Promise<number> => {
    // The holder falls silent at different moments between two of its packets.
    await pause(calmMs + 1_000 * Math.random())
    const holder = await holderOf(address)
    return gapMs(client, address, () => holder.disconnect()).finally(() => holder.reconnect())
  }
  const taken = { cut: [] as number[], keepalived: [] as number[], ended: [] as number[] }
  for (let round = 0; round < rounds; round += 1) {
    taken.cut.push(await cut(ours))
    if (hasKeepalived) taken.keepalived.push(await cut(theirs))
    await pause(calmMs)
    const holder = await holderOf(ours)
    taken.ended.push(await gapMs(client, ours, stops.get(holder) ?? pause))
    stops.set(holder, await startContainer(holder))
  }
  await Promise.all(daemons.map((each) => stopProcess(each)))
  const against = { what: 'keepalived', samples: taken.keepalived }
  return {
    figures: [
      figure(
        'LAN address: silent holder to the next answer',
        'ms',
        taken.cut,
        hasKeepalived ? { against, goal: { ratioMin: 1 } } : {},
      ),
      figure('LAN address: ended container to the next answer', 'ms', taken.ended, {
        goal: { medianMax: 500 },
      }),
    ],
    notes: hasKeepalived ? [] : ['without the Debian package keepalived, nothing was compared'],
  }
}

/** Returns the longest time between two answers to a client that asks every 5 ms. */
async function gapMs(
  client: LabHost,
  address: string,
  fault: () => Promise<unknown>,
): Promise<number> {
  let lastAt = 0
  let longestMs = 0
  const pings = await LineBasedProcess.startInNamespace(
    client.namespace,
    [compileEchoProgram(), 'ping', address, '5', '1000000'],
    ([what]) => {
      if (what !== 'answer') return
      longestMs = lastAt > 0 ? Math.max(longestMs, monotonicNow() - lastAt) : 0
      lastAt = monotonicNow()
    },
  )
  await until(`${address} answers`, () => lastAt > 0)
  await fault()
  const faultAt = monotonicNow()
  await until(`${address} answers again`, () => lastAt > faultAt + 200)
  await stopProcess(pings.child, 'SIGKILL')
  return longestMs
}

let count = 0

/** Returns a function that ends it. */
async function startContainer(host: LabHost): Promise<() => Promise<unknown>> {
  count += 1
  const runtime = new CniRuntime(host)
  const namespace = `${host.namespace}-c${count}`
  await runtime.install()
  await addNamespace(namespace)
  const args = `IgnoreUnknown=1;NOMAD_JOB_ID=shop;NOMAD_GROUP_NAME=web;starling.lan=${ours}:7/udp`
  const attachment = { id: `c${count}`, ifname: 'eth0', netns: `/run/netns/${namespace}`, args }
  const container = new Container(attachment.id, namespace, '')
  await container.start()
  const result = await runtime.add(attachment)
  return () => container.stop().then(() => runtime.del(attachment, result))
}

/** With its defaults: VRRP 2, and an advertisement each second. */
async function startKeepalived(host: LabHost) {
  const at = (name: string) => join(host.directory, `keepalived.${name}`)
  await mkdir(host.directory, { recursive: true })
  await writeFile(
    at('conf'),
    `vrrp_instance bench {\ninterface eth0\nvirtual_router_id 83\nvirtual_ipaddress {\n${theirs}\n}\n}\n`,
  )
  await new Container(host.name, host.namespace, host.address).start()
  const words = [
    'keepalived',
    '--dont-fork',
    '--vrrp',
    '-f',
    at('conf'),
    '-p',
    at('pid'),
    '-r',
    at('vrrp.pid'),
  ]
  return spawn('ip', ['netns', 'exec', host.namespace, ...words], { stdio: 'ignore' })
}
