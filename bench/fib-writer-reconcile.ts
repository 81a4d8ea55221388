/** Measures a complete agent with 10,000 routes, without a network, when it reads an unchanged kernel again. */

import { setTimeout as pause } from 'node:timers/promises'
import { hasCCompiler } from '../simulations/lab/compiler.ts'
import { monotonicNow, RouteObserver } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../simulations/parse-or-throw.ts'
import { NetlinkKernel } from '../src/adapters/netlink/kernel.ts'
import { Agent } from '../src/core/agent/agent.ts'
import { type CoreConfig, defaultLimits, defaultTiming } from '../src/core/vocabulary/config.ts'
import { defaultNoteFormatter } from '../src/messages/catalogue.ts'
import type { Kernel } from '../src/ports/kernel.ts'
import { systemClock } from '../src/ports/system-clock.ts'
import { AgentCommandChannel } from '../src/runtime/agent-command-channel.ts'
import { EffectRunner } from '../src/runtime/effect-runner.ts'
import { EventLoop } from '../src/runtime/event-loop.ts'
import { truncatedSha256 } from '../src/wire/lists.ts'
import type { Reconcile } from './fib-writer.ts'
import { cluster, pools, recordOf, unsigned } from './records.ts'

/** The limit per record. */
const extrasPerRecord = 64
/** Longer than the agent waits between two checks of the routes' use. */
const aftermathMs = 600

interface Counted {
  readonly kernel: Kernel
  dumps: number
  writes: number
  lookups: number
}

export async function reconcile({
  routes,
  rounds,
  gateway,
}: {
  readonly routes: number
  readonly rounds: number
  readonly gateway: string
}): Promise<Reconcile> {
  const counted = count(
    new NetlinkKernel({
      node: 'bench',
      scope: { table: 254, protocol: 83, interest: pools.map(({ prefix }) => prefix) },
      uplink: {
        interface: 'b0',
        nextHops: [],
        bridge: '',
        resolveSeedAddresses: () => Promise.resolve([]),
      },
    }),
  )
  const { loop, commandChannel } = agentOn(counted.kernel, entriesOf(routes, gateway))
  await counted.kernel.start((event) => loop.push(event))
  const observer = hasCCompiler() ? await RouteObserver.start(['-']) : undefined
  try {
    loop.push({ type: 'started' })
    await installed(commandChannel, routes)
    // A bulk of writes is followed by reads, which the observer reports later.
    for (let warmUp = 0; warmUp < 3; warmUp += 1) await commandChannel.command({ type: 'resync' })
    await pause(2 * aftermathMs)
    counted.dumps = 0
    counted.writes = 0
    let seen = 0
    observer?.listen(() => {
      seen += 1
    })
    const ms: number[] = []
    const cpuMs: number[] = []
    for (let round = 0; round < rounds; round += 1) {
      const startedAt = monotonicNow()
      const before = process.cpuUsage()
      const checked = counted.lookups
      const answer = await commandChannel.command({ type: 'resync' })
      ms.push(monotonicNow() - startedAt)
      if (!answer.ok) throw new Error(answer.message)
      await until('the use of each route is checked', () => counted.lookups >= checked + routes)
      await pause(aftermathMs)
      const { user, system } = process.cpuUsage(before)
      cpuMs.push((user + system) / 1_000)
    }
    return {
      ms,
      cpuMs,
      dumps: counted.dumps,
      writes: counted.writes,
      seen: observer ? seen : undefined,
    }
  } finally {
    loop.close()
    await observer?.stop()
    await counted.kernel.stop()
  }
}

function count(kernel: Kernel): Counted {
  const counted: Counted = {
    dumps: 0,
    writes: 0,
    lookups: 0,
    kernel: {
      start: (deliver) => kernel.start(deliver),
      dump: () => {
        counted.dumps += 1
        return kernel.dump()
      },
      apply: (changes) => {
        counted.writes += changes.length
        return kernel.apply(changes)
      },
      lookUpNextHops: (questions) => kernel.lookUpNextHops(questions),
      lookUpEffectiveRoutes: (questions) => {
        counted.lookups += questions.length
        return kernel.lookUpEffectiveRoutes(questions)
      },
      locateUplink: (query) => kernel.locateUplink(query),
      configureBridge: (bridge) => kernel.configureBridge(bridge),
      configureTunnel: (tunnel) => kernel.configureTunnel(tunnel),
      configureWireguard: (wanted) => kernel.configureWireguard(wanted),
      ensureForwarding: (families, links) => kernel.ensureForwarding(families, links),
      scanBridge: (questions) => kernel.scanBridge(questions),
      probeNeighbours: (questions) => kernel.probeNeighbours(questions),
      forgetNeighbours: (addresses) => kernel.forgetNeighbours(addresses),
      readRecentTraffic: (families) => kernel.readRecentTraffic(families),
      stop: () => kernel.stop(),
    },
  }
  return counted
}

function agentOn(kernel: Kernel, entries: ReturnType<typeof entriesOf>) {
  const agent = new Agent(
    config,
    {
      own: { entry: undefined, incarnation: 0, announced: [], gateways: [] },
      known: entries.map((entry) => ({ entry, remainMs: Number.POSITIVE_INFINITY })),
      leases: { leases: [], resting: [] },
    },
    Math.random,
    systemClock.now(),
  )
  const commandChannel = new AgentCommandChannel({
    view: () => agent.view(),
    watch: () => () => undefined,
    push: (event) => loop.push(event),
  })
  const runner = new EffectRunner({
    clock: systemClock,
    kernel,
    store: {
      persistOwnState: () => Promise.resolve(),
      persistKnownEntries: () => Promise.resolve(),
      persistLists: () => Promise.resolve(),
    },
    probes: { send: () => undefined },
    containers: { inspect: () => Promise.resolve([]) },
    leases: { commit: () => Promise.resolve(), replace: () => Promise.resolve() },
    firewall: {
      reconcile: () => Promise.resolve({}),
    },
    transport: {
      setOnline: () => undefined,
      publish: () => undefined,
      reportVerdict: () => undefined,
      send: () => undefined,
      probe: () => undefined,
      dialBack: () => undefined,
      setDigest: () => undefined,
      setWantedPeers: () => undefined,
      setDiscoveredHosts: () => undefined,
      disconnect: () => undefined,
    },
    telemetry: { note: () => undefined },
    deliver: (event) => loop.push(event),
    reply: commandChannel.reply,
    stop: () => undefined,
  })
  const loop = new EventLoop({
    machine: agent,
    clock: systemClock,
    perform: runner.perform,
    onError: (error) => {
      throw error
    },
  })
  return { loop, commandChannel }
}

const config: CoreConfig = {
  self: recordOf(4_000).origin,
  name: 'bench',
  cluster,
  software: 'bench',
  signEntry: (body) => ({ body, envelope: new Uint8Array(), hash: '0'.repeat(64) }),
  hash: truncatedSha256,
  healthCodec: {
    describe: defaultNoteFormatter,
    sign: () => new Uint8Array(),
    verify: () => undefined,
  },
  wallOffsetMs: Date.now() - systemClock.now(),
  pools,
  accept: [parsePrefixOrThrow('10.64.0.0/10')],
  announce: [],
  reserve: [],
  bootId: 'boot',
  bridge: '',
  metric: { 4: 0, 6: 1_024 },
  port: 7871,
  hasSeeds: false,
  timing: defaultTiming,
  limits: { ...defaultLimits, routes: 65_536 },
}

function entriesOf(routes: number, gateway: string) {
  const nextHops = [parseAddressOrThrow(gateway)]
  const records = Math.ceil(routes / extrasPerRecord)
  return Array.from({ length: records }, (_, index) => {
    const first = index * extrasPerRecord
    const size = Math.min(extrasPerRecord, routes - first)
    const extras = Array.from({ length: size }, (_, at) => {
      const number = first + at
      return parsePrefixOrThrow(`10.64.${number >> 8}.${number & 255}/32`)
    })
    return unsigned(recordOf(index, { nextHops, claims: [], extras }))
  })
}

/** Waits between questions, because each one looks at every route. */
async function installed(commandChannel: AgentCommandChannel, routes: number): Promise<void> {
  for (let tries = 0; tries < 200; tries += 1) {
    const present = commandChannel.view().routes.filter(({ state }) => state === 'installed').length
    if (present === routes) return
    await pause(50)
  }
  throw new Error(`not all of ${routes} routes were installed`)
}
