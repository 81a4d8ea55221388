/** The daemon: creates the adapters, connects them with the core, and stops them. */

import { randomBytes } from 'node:crypto'
import { createServer, isIPv6 } from 'node:net'
import { basename, dirname, join } from 'node:path'
import { type ApiServer, serveApi } from '../adapters/api/server.ts'
import { clearSocket, listenOnSocket } from '../adapters/api/socket.ts'
import { openCniDoor } from '../adapters/cni/door.ts'
import { keepNetwork } from '../adapters/cni/kept-network.ts'
import { openDockerDoor } from '../adapters/docker/door.ts'
import type { FindSilent } from '../adapters/docker/driver.ts'
import type { DockerWatch } from '../adapters/docker/watch.ts'
import { programFirewall } from '../adapters/firewall/firewall.ts'
import { judgeForwarded } from '../adapters/firewall/forwarded.ts'
import { hasNetAdmin, readInabilities } from '../adapters/host/abilities.ts'
import { readBootId } from '../adapters/host/boot.ts'
import { hostContainers } from '../adapters/host/containers.ts'
import { answers } from '../adapters/host/probe.ts'
import { UdpProbes } from '../adapters/host/udp-probes.ts'
import { libp2pTransport } from '../adapters/libp2p/transport.ts'
import type { MdnsDiscovery } from '../adapters/mdns/discovery.ts'
import { inspectKernel, type KernelInspection } from '../adapters/netlink/inspection.ts'
import { NetlinkKernel } from '../adapters/netlink/kernel.ts'
import { openAdmission } from '../adapters/store/admission.ts'
import { openIdentity } from '../adapters/store/identity.ts'
import { type OpenedLeases, openLeases } from '../adapters/store/leases.ts'
import { openStore } from '../adapters/store/store.ts'
import { openWireguardSecret } from '../adapters/store/wireguard-secret.ts'
import { type Log, logTelemetry } from '../adapters/telemetry/log.ts'
import { type FanOut, fanOut, type History, rememberNotes } from '../adapters/telemetry/notes.ts'
import type { LoadedConfig } from '../config/config.ts'
import { type EffectiveSetting, writtenSetting } from '../config/config.ts'
import { cniSocketBeside, unusualCniSocket } from '../config/socket-path.ts'
import { version } from '../config/version.ts'
import { Agent } from '../core/agent.ts'
import type { OwnState } from '../core/effect.ts'
import type { Event, Trouble } from '../core/event.ts'
import { firewallName } from '../core/text/device-names.ts'
import type { Names } from '../features/names/core/names.ts'
import type { Discovery } from '../ports/discovery.ts'
import type { DnsServer } from '../ports/dns.ts'
import { addDuration, noDurations } from '../ports/durations.ts'
import type { Firewall } from '../ports/firewall.ts'
import type { Kernel } from '../ports/kernel.ts'
import type { Door } from '../ports/listener.ts'
import type { Remote } from '../ports/remote.ts'
import type { Store } from '../ports/store.ts'
import { reasonOf } from '../ports/thrown.ts'
import { noTraffic } from '../ports/traffic.ts'
import type { Transport } from '../ports/transport.ts'
import { AgentOperator } from '../runtime/agent-operator.ts'
import { EffectRunner } from '../runtime/effect-runner.ts'
import { EventLoop } from '../runtime/event-loop.ts'
import { systemClock } from '../runtime/system-clock.ts'
import { servesAll } from '../wire/cni/answers.ts'
import { wireguardKeyOf } from '../wire/wireguard-key.ts'
import {
  type CoreParts,
  coreConfig,
  netlinkOptions,
  transportOptions,
  wallOffsetMs,
} from './wiring.ts'

/**
 * Runs until `stop`, a leave or a failure. Resolves with the exit code or the signal. Every failure has already been
 * reported in one line.
 */
export async function runAgent(
  { config, settings, warnings }: LoadedConfig,
  stop: AbortSignal,
): Promise<Outcome> {
  const log = logTelemetry({ ...config.log, clock: systemClock })
  for (const warning of warnings) log.warn(warning)
  try {
    if (!hasNetAdmin()) {
      log.error('no CAP_NET_ADMIN: run as root or give the container the capability NET_ADMIN')
      return 1
    }
    // If another agent is running, this one must end before it touches the state.
    await clearSocket(config.socket)
    let isNew = false
    const keys = await openIdentity(config.stateDir, () => {
      isNew = true
      return randomBytes(32)
    })
    const lock = createServer()
    await listenOnSocket(lock, join(config.stateDir, 'lock'), '--state-dir')
    if (isNew) log.info(`new node ${keys.id}: there was no identity in ${config.stateDir}`)
    const store = await openStore(config.stateDir, keys.id)
    const stored = await store.load()
    const leases = await openLeases(config.stateDir, keys.id, hasGranted(stored.own))
    const snapshot = { ...stored, leases: leases.stored }
    const admission = await openAdmission({ config, keys, stored: stored.own })
    if (typeof admission === 'string') {
      log.error(admission)
      return 2
    }
    const outcome = await new Daemon({
      admission,
      config,
      settings,
      keys,
      wireguardKey:
        config.encryption && wireguardKeyOf(await openWireguardSecret(config.stateDir), keys.id),
      store,
      leases,
      snapshot,
      bootId: await readBootId(),
      discover: config.discovers
        ? (await import('../adapters/mdns/discovery.ts')).MdnsDiscovery
        : undefined,
      Names: config.dns ? (await import('../features/names/core/names.ts')).Names : undefined,
      log,
    }).run(stop)
    await leases.close()
    lock.close()
    return outcome
  } catch (error) {
    log.error(reasonOf(error), codeOf(error))
    return 1
  } finally {
    log.close()
  }
}

/** An exit code, or the signal that stopped the agent. */
export type Outcome = number | NodeJS.Signals

interface DaemonParts extends CoreParts {
  readonly settings: readonly EffectiveSetting[]
  readonly store: Store
  readonly leases: OpenedLeases
  /** Undefined if discovery is off. The code is loaded only if needed. */
  readonly discover: typeof MdnsDiscovery | undefined
  readonly Names: typeof Names | undefined
  readonly log: Log
}

class Daemon {
  readonly #parts: DaemonParts
  readonly #history: History = rememberNotes(Date.now)
  readonly #telemetry: FanOut
  readonly #kernel: Kernel
  readonly #inspection: KernelInspection
  readonly #firewall: Firewall
  readonly #probes: UdpProbes
  readonly #transport: Transport & Remote
  readonly #discovery: Discovery | undefined
  readonly #runner: EffectRunner
  readonly #loop: EventLoop
  readonly #operator: AgentOperator
  readonly #traffic = noTraffic()
  readonly #applied = noDurations([0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500])
  readonly #deliver = (event: Event): void => this.#loop.push(event)
  readonly #tell = (trouble: Trouble): void => this.#deliver({ type: 'trouble-reported', trouble })
  readonly #silent: FindSilent = async (asked) => (await this.#kernel.probeNeighbours(asked)).silent
  #end: (outcome: Outcome) => void = () => undefined

  constructor(parts: DaemonParts) {
    this.#parts = parts
    const { config, keys, store, leases, snapshot, log } = parts
    this.#telemetry = fanOut([log, this.#history], (thrown) =>
      log.warn(`a watcher failed: ${String(thrown)}`),
    )
    const netlink = netlinkOptions(config, keys.id)
    this.#inspection = inspectKernel(netlink.scope)
    this.#kernel = new NetlinkKernel({ ...netlink, wireguardKey: parts.wireguardKey?.privateKey })
    this.#firewall = programFirewall({ name: firewallName(config.protocol), clock: systemClock })
    this.#probes = new UdpProbes(config.port, this.#deliver)
    const core = { ...coreConfig(parts), Names: parts.Names }
    const agent = new Agent(core, snapshot, Math.random, systemClock.now())
    const options = transportOptions(parts, agent, this.#traffic)
    this.#transport = libp2pTransport(options)
    this.#discovery = parts.discover && new parts.discover(options)
    this.#operator = new AgentOperator({
      view: () => agent.view(),
      watch: this.#telemetry.watch,
      push: this.#deliver,
    })
    leases.report(this.#tell)
    this.#runner = new EffectRunner({
      clock: systemClock,
      kernel: this.#kernel,
      store,
      leases: leases.store,
      containers: hostContainers,
      probes: this.#probes,
      firewall: this.#firewall,
      transport: this.#transport,
      ...(this.#discovery && { discovery: this.#discovery }),
      telemetry: this.#telemetry,
      deliver: this.#deliver,
      reply: this.#operator.reply,
      stop: (exitCode) => this.#end(exitCode),
      applied: (tookMs) => addDuration(this.#applied, tookMs),
    })
    this.#loop = new EventLoop({
      machine: agent,
      clock: systemClock,
      perform: this.#runner.perform,
      failed: (error) => {
        log.error(reasonOf(error), codeOf(error))
        this.#end(1)
      },
    })
  }

  async run(stop: AbortSignal): Promise<Outcome> {
    const { config } = this.#parts
    const ended = new Promise<Outcome>((resolve) => {
      this.#end = resolve
    })
    // Must come first, because it finds out whether another agent is running.
    const api = await serveApi({
      socket: config.socket,
      ...config.socketGroups,
      ...(config.grpc && { tcp: config.grpc }),
      operator: this.#operator,
      remote: this.#transport,
      inspection: {
        ...this.#inspection,
        answers,
        firewall: (packet) => judgeForwarded(packet, config.firewall?.opens ? '' : config.bridge),
        tables: this.#firewall.tables,
      },
      inabilities: () => readInabilities(this.#operator.view().ipam.leases()),
      settings: this.#parts.settings.map(writtenSetting),
      recent: this.#history.last,
      clock: systemClock,
    })
    const stopListening = this.#listenTo(stop)
    const doors: (Door | undefined)[] = [api]
    let docker: Door | undefined
    try {
      doors.push(await this.#servePage(api), await this.#serveMetrics())
      await this.#kernel.start(this.#deliver)
      await this.#transport.start(this.#deliver)
      this.#firewall.watch(() => this.#deliver({ type: 'firewall-changed' }))
      this.#discovery?.start(this.#deliver)
      this.#deliver({ type: 'started' })
      const dockerWatch = await this.#followDocker()
      const dns = await this.#serveDns(dockerWatch)
      doors.push(dockerWatch, dns)
      docker = await this.#serveDocker()
      doors.push(await this.#serveCni(dns), this.#keepNetwork(), await this.#followKubernetes())
      return await ended
    } finally {
      stopListening()
      // Closed first, while the agent can still answer. Docker repeats failed requests without their content.
      await docker?.close()
      await this.#stop(doors)
    }
  }

  async #serveMetrics(): Promise<Door | undefined> {
    const { metrics: endpoint } = this.#parts.config
    if (!endpoint) return undefined
    const { serveMetrics } = await import('../adapters/web/metrics.ts')
    return serveMetrics({
      endpoint,
      operator: this.#operator,
      traffic: this.#traffic,
      applied: this.#applied,
      linesLost: () => this.#parts.log.lost,
      software: version,
      kernelWaitMs: () => (this.#loop.isClosed ? undefined : this.#runner.kernelWaitMs),
      clock: systemClock,
    })
  }

  async #servePage({ explain }: ApiServer): Promise<Door | undefined> {
    const { config, log } = this.#parts
    if (!config.ui) return undefined
    const [{ openPage }, { followBoard }] = await Promise.all([
      import('../adapters/web/page.ts'),
      import('../adapters/api/board.ts'),
    ])
    const page = await openPage({
      ...(await followBoard({
        operator: this.#operator,
        inabilities: () => readInabilities(this.#operator.view().ipam.leases()),
        clock: systemClock,
      })),
      endpoint: config.ui,
      watch: this.#telemetry.watch,
      recent: this.#history.last,
      explainAddress: explain,
      clock: systemClock,
      wallMs: Date.now,
      failed: (thrown) => log.warn(`the page failed: ${String(thrown)}`),
    })
    const { host, port, tls } = config.ui
    log.info(
      `the page is at ${tls ? 'https' : 'http'}://${isIPv6(host) ? `[${host}]` : host}:${port}/`,
    )
    return page
  }

  async #followDocker(): Promise<DockerWatch | undefined> {
    const { dockerPlugin, dockerSocket, stateDir } = this.#parts.config
    if (dockerPlugin === undefined || dockerSocket === undefined) return undefined
    const { DockerWatch } = await import('../adapters/docker/watch.ts')
    const { dockerdInstance } = await import('../adapters/docker/daemon.ts')
    const { engineAt } = await import('../adapters/docker/engine.ts')
    return new DockerWatch({
      engine: engineAt(`unix://${dockerSocket}`),
      instance: dockerdInstance,
      driver: basename(dockerPlugin, '.sock'),
      stateDir,
      operator: this.#operator,
      silent: this.#silent,
      clock: systemClock,
      tell: this.#tell,
    })
  }

  async #serveDns(docker: DockerWatch | undefined): Promise<DnsServer | undefined> {
    const { names } = this.#operator.view()
    if (!names) return undefined
    const { serveDns } = await import('../adapters/dns/server.ts')
    return serveDns({
      names,
      docker,
      operator: this.#operator,
      resolvers: this.#parts.config.dnsResolvers,
      clock: systemClock,
      deliver: this.#deliver,
    })
  }

  /** The agent runs even if this socket is unavailable. */
  async #serveDocker(): Promise<Door | undefined> {
    const { dockerPlugin } = this.#parts.config
    if (dockerPlugin === undefined) return undefined
    return openDockerDoor({
      listen: (server) => listenOnSocket(server, dockerPlugin, '--docker-plugin'),
      operator: this.#operator,
      silent: this.#silent,
      clock: systemClock,
      tell: this.#tell,
    })
  }

  /** The plugin's socket and the directory for undelivered calls are next to the API's socket. */
  async #serveCni(dns: DnsServer | undefined): Promise<Door> {
    const directory = dirname(this.#parts.config.socket)
    return openCniDoor({
      listen: (server) =>
        listenOnSocket(server, cniSocketBeside(this.#parts.config.socket), '--socket', 0o600),
      queue: join(directory, 'del'),
      operator: this.#operator,
      containers: hostContainers,
      dns,
      clock: systemClock,
      bootId: this.#parts.bootId,
      wallMs: () => systemClock.now() + wallOffsetMs,
      tell: this.#tell,
    })
  }

  #keepNetwork(): Door | undefined {
    const { cni, socket } = this.#parts.config
    if (!cni) return undefined
    return keepNetwork({
      network: 'starling',
      places: { ...cni, cniSocket: unusualCniSocket(socket) },
      operator: this.#operator,
      clock: systemClock,
      tell: this.#tell,
    })
  }

  async #followKubernetes(): Promise<Door | undefined> {
    const { kubernetes, name, pools } = this.#parts.config
    if (!kubernetes) return undefined
    const { startNodeAgent } = await import('../adapters/kubernetes/node-agent.ts')
    return startNodeAgent({
      name,
      families: pools.map(({ prefix }) => prefix.family),
      clock: systemClock,
      serves: () => servesAll(this.#operator.view()),
      listed: (hosts) => this.#deliver({ type: 'hosts-listed', hosts }),
      tell: this.#tell,
    })
  }

  /** Routes and the claim stay, so a restart causes no outage. */
  async #stop(doors: readonly (Door | undefined)[]): Promise<void> {
    this.#loop.close()
    this.#operator.close()
    this.#probes.stop()
    const closed = doors.map((door) => door?.close())
    const ended = [
      this.#discovery?.stop(),
      ...[this.#transport, this.#kernel, this.#inspection, this.#firewall].map((part) =>
        part.stop(),
      ),
    ]
    await Promise.allSettled([...closed, ...ended])
  }

  #listenTo(stop: AbortSignal): () => void {
    const { log } = this.#parts
    const end = () => {
      // A node that has left must stay away, even if it is stopped before it has ended.
      if (this.#operator.view().phase === 'left') return this.#end(0)
      log.info(`${stop.reason}: stopping; routes and claim stay in place`)
      this.#end(stop.reason)
    }
    const resync = () => {
      // The result is reported as notes.
      void this.#operator.command({ type: 'resync' })
    }
    if (stop.aborted) end()
    stop.addEventListener('abort', end)
    process.on('SIGHUP', resync)
    return () => {
      stop.removeEventListener('abort', end)
      process.off('SIGHUP', resync)
    }
  }
}

/** True if addresses of this node's claims were granted, so that their leases must exist. */
const hasGranted = ({ entry }: OwnState): boolean =>
  entry?.body.kind === 'record' && entry.body.claims.some(({ used }) => used)

const codeOf = (error: unknown): { code?: string } =>
  error instanceof Error && 'code' in error ? { code: String(error.code) } : {}
