/** The daemon: creates the adapters, connects them with the core, and stops them. */

import { randomBytes } from 'node:crypto'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { explainMissingIpv6 } from '../adapters/doctor/ipv6.ts'
import { createFirewall } from '../adapters/firewall/firewall.ts'
import { evaluateForwardedPacket } from '../adapters/firewall/forwarded-packet.ts'
import { readBootId } from '../adapters/host/boot.ts'
import { hostContainerInspector } from '../adapters/host/container-inspector.ts'
import { findMissingPrivileges, hasNetAdmin } from '../adapters/host/missing-privileges.ts'
import { isHostResponding } from '../adapters/host/probe.ts'
import { removeRunFiles } from '../adapters/host/run-files.ts'
import { UdpProbeSender } from '../adapters/host/udp-probe-sender.ts'
import { createLibp2pTransport } from '../adapters/libp2p/transport.ts'
import { NetlinkKernel } from '../adapters/netlink/kernel.ts'
import {
  createKernelInspector,
  type KernelInspector,
} from '../adapters/netlink/kernel-inspector.ts'
import { NftablesListener } from '../adapters/netlink/nftables-listener.ts'
import { loadAdmissionConfig } from '../adapters/store/admission.ts'
import { loadOrCreateIdentity } from '../adapters/store/identity.ts'
import { type OpenedLeaseStore, openLeaseStore } from '../adapters/store/lease-store.ts'
import { openStore } from '../adapters/store/store.ts'
import { loadOrCreateWireguardSecret } from '../adapters/store/wireguard-secret.ts'
import { createLogger, type Log } from '../adapters/telemetry/log.ts'
import {
  createLogNoteBroadcaster,
  type LogNoteBroadcaster,
} from '../adapters/telemetry/log-note-broadcaster.ts'
import {
  createBufferOfRecentLogNotes,
  type RecentLogNotes,
} from '../adapters/telemetry/recent-log-notes.ts'
import { serveApi } from '../api/server.ts'
import { listenOnSocket, removeStaleSocket } from '../api/socket.ts'
import { stringifySetting } from '../config/config.ts'
import { poolsWithUndersizedSubnets } from '../config/derived.ts'
import { listFirewallNeeds } from '../config/firewall-needs.ts'
import { takeFounderMarker } from '../config/founder-marker.ts'
import type { EffectiveSetting, LoadedConfig } from '../config/source.ts'
import { Agent } from '../core/agent/agent.ts'
import { firewallTableName } from '../core/text/device-names.ts'
import type { OwnNodeState } from '../core/vocabulary/effect.ts'
import type { AgentEvent, ProblemReport } from '../core/vocabulary/event.ts'
import type { Discovery } from '../ports/discovery.ts'
import { addDurationToHistogram, emptyHistogram } from '../ports/durations.ts'
import { errorMessageOf } from '../ports/errors.ts'
import type { Firewall } from '../ports/firewall.ts'
import type { ApisOfferedByFeatures } from '../ports/offers.ts'
import type { PeerRpc } from '../ports/peer-rpc.ts'
import type { Store } from '../ports/store.ts'
import { systemClock } from '../ports/system-clock.ts'
import { emptyTrafficCounters } from '../ports/traffic.ts'
import type { Transport } from '../ports/transport.ts'
import { AgentCommandChannel } from '../runtime/agent-command-channel.ts'
import { EffectRunner } from '../runtime/effect-runner.ts'
import { EventLoop } from '../runtime/event-loop.ts'
import { FeatureEffectDispatcher } from '../runtime/feature-effect-dispatcher.ts'
import { deriveWireguardKey } from '../wire/wireguard-key.ts'
import { ClusterKeys } from './cluster-keys.ts'
import { addEnforcement, alsoStoreBesideSettings } from './enforcement.ts'
import type { LoadedFeatures } from './feature.ts'
import type { AgentExitCodeOrSignal, DaemonContext, RunningFeature } from './hooks.ts'
import { watchHost } from './host-checks.ts'
import { createKeyFileWatch } from './key-file-watch.ts'
import { watchNextBoot } from './next-boot-watch.ts'
import { saveAtStop } from './save-at-stop.ts'
import { readStrangers } from './strangers.ts'
import {
  buildAgentConfig,
  buildLibp2pOptions,
  buildNetlinkOptions,
  type CoreDeps,
  createDiscovery,
  wallClockOffsetMs,
} from './wiring.ts'

/**
 * Runs the agent until `stop` aborts, the node leaves the cluster, or it fails. Resolves with the exit code or signal.
 * Failures have already been logged.
 */
export async function runAgent(
  loaded: LoadedConfig,
  features: LoadedFeatures,
  stop: AbortSignal,
): Promise<AgentExitCodeOrSignal> {
  const { config, settings, warnings, settingsFile } = loaded
  const log = createLogger({ ...config.log, clock: systemClock, describe: features.describe })
  for (const warning of warnings) log.warn(warning)
  try {
    if (!hasNetAdmin()) {
      log.error('no CAP_NET_ADMIN: run as root or give the container the capability NET_ADMIN')
      return 1
    }
    const missingIpv6 = explainMissingIpv6(config.pools.map(({ prefix }) => prefix))
    if (missingIpv6) {
      log.error(`${missingIpv6.cause}: ${missingIpv6.fix}`)
      return 2
    }
    // This call throws if another agent is listening on the socket, so a second agent exits before it touches the
    // stored state.
    await removeStaleSocket(config.socket)
    let isNew = false
    const keys = await loadOrCreateIdentity(config.stateDir, () => {
      isNew = true
      return randomBytes(32)
    })
    const lock = createServer()
    await listenOnSocket(lock, join(config.stateDir, 'lock'), '--state-dir')
    if (isNew) log.info(`new node ${keys.id}: there was no identity in ${config.stateDir}`)
    features.unusedFiles.forEach(removeRunFiles)
    const store = await openStore(config.stateDir, keys.id)
    const stored = await store.load()
    const leases = await openLeaseStore(config.stateDir, keys.id, hasEverGrantedAddress(stored.own))
    const snapshot = await addEnforcement(
      { ...stored, leases: leases.stored },
      loaded,
      features.ownTables,
    )
    const admission = await loadAdmissionConfig({ config, keys, stored: stored.own })
    if (typeof admission === 'string') {
      log.error(admission)
      return 2
    }
    const outcome = await new Daemon({
      admission,
      config,
      settings,
      keys,
      clusterKeys: new ClusterKeys(config),
      wireguardKey:
        config.encryption &&
        deriveWireguardKey(await loadOrCreateWireguardSecret(config.stateDir), keys.id),
      store: await alsoStoreBesideSettings(store, settingsFile, log),
      leases,
      snapshot,
      bootId: await readBootId(),
      isFounder: (await takeFounderMarker(config.socket)) && isNew,
      features,
      log,
    }).run(stop)
    await leases.close()
    lock.close()
    return outcome
  } catch (error) {
    log.error(errorMessageOf(error), errorCodeField(error))
    return 1
  } finally {
    log.close()
  }
}

interface DaemonDeps extends CoreDeps {
  readonly settings: readonly EffectiveSetting[]
  readonly store: Store
  readonly leases: OpenedLeaseStore
  readonly log: Log
}

class Daemon {
  readonly #deps: DaemonDeps
  readonly #recentNotes: RecentLogNotes = createBufferOfRecentLogNotes(Date.now)
  readonly #telemetry: LogNoteBroadcaster
  readonly #kernel: NetlinkKernel
  readonly #kernelInspector: KernelInspector
  readonly #firewall: Firewall
  readonly #probes: UdpProbeSender
  readonly #transport: Transport & PeerRpc
  readonly #discovery: Discovery | undefined
  readonly #featureEffects: FeatureEffectDispatcher
  readonly #runner: EffectRunner
  readonly #agent: Agent
  readonly #loop: EventLoop
  readonly #commandChannel: AgentCommandChannel
  readonly #traffic = emptyTrafficCounters()
  readonly #routeWriteDurations = emptyHistogram([
    0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500,
  ])
  readonly #deliver = (event: AgentEvent): void => this.#loop.push(event)
  readonly #reportProblem = (report: ProblemReport): void =>
    this.#deliver({ type: 'problem-reported', report })
  #exit: (outcome: AgentExitCodeOrSignal) => void = () => undefined

  constructor(deps: DaemonDeps) {
    this.#deps = deps
    const { config, keys, store, leases, snapshot, log } = deps
    this.#telemetry = createLogNoteBroadcaster([log, this.#recentNotes], (thrown) =>
      log.warn(`a watcher failed: ${String(thrown)}`),
    )
    const netlink = buildNetlinkOptions(config, keys.id)
    this.#kernelInspector = createKernelInspector(netlink.scope)
    this.#kernel = new NetlinkKernel({ ...netlink, wireguardKey: deps.wireguardKey?.privateKey })
    this.#firewall = createFirewall({
      ownTables: deps.features.ownTables,
      name: firewallTableName(config.protocol),
      clock: systemClock,
      listen: (handlers) => new NftablesListener(handlers),
    })
    this.#probes = new UdpProbeSender(config.port, this.#deliver)
    const firewallNeeds = listFirewallNeeds(deps.settings.map(stringifySetting), deps.features.all)
    const agentConfig = { ...buildAgentConfig(deps), firewallNeeds }
    const agent = new Agent(agentConfig, snapshot, Math.random, systemClock.now())
    this.#agent = agent
    const options = buildLibp2pOptions(deps, agent, this.#traffic)
    this.#transport = createLibp2pTransport(options)
    this.#discovery = createDiscovery(deps, options)
    this.#commandChannel = new AgentCommandChannel({
      view: () => agent.view(),
      watch: this.#telemetry.watch,
      push: this.#deliver,
    })
    leases.setProblemListener(this.#reportProblem)
    this.#featureEffects = new FeatureEffectDispatcher((thrown) =>
      log.warn(`a feature failed to perform an effect: ${String(thrown)}`),
    )
    this.#runner = new EffectRunner({
      clock: systemClock,
      kernel: this.#kernel,
      store,
      leases: leases.store,
      containers: hostContainerInspector,
      probes: this.#probes,
      firewall: this.#firewall,
      transport: this.#transport,
      ...(this.#discovery && { discovery: this.#discovery }),
      features: this.#featureEffects,
      telemetry: this.#telemetry,
      deliver: this.#deliver,
      reply: this.#commandChannel.reply,
      stop: (exitCode) => this.#exit(exitCode),
      onRoutesApplied: (tookMs) => addDurationToHistogram(this.#routeWriteDurations, tookMs),
    })
    this.#loop = new EventLoop({
      machine: agent,
      clock: systemClock,
      perform: this.#runner.perform,
      onError: (error) => {
        log.error(errorMessageOf(error), errorCodeField(error))
        this.#exit(1)
      },
    })
  }

  async run(stop: AbortSignal): Promise<AgentExitCodeOrSignal> {
    const { config, log, bootId, settings, features } = this.#deps
    const ended = new Promise<AgentExitCodeOrSignal>((resolve) => {
      this.#exit = resolve
    })
    const offers: ApisOfferedByFeatures = {}
    const { describe, apis, ownTables } = features
    const shared = {
      config,
      clock: systemClock,
      agentControl: this.#commandChannel,
      peerRpc: this.#transport,
      listMissingPrivileges: () => findMissingPrivileges(this.#commandChannel.view().ipam.leases()),
      recentNotes: this.#recentNotes.last,
      describe,
      offers,
    }
    const { clusterKeys } = this.#deps
    const keyFile = createKeyFileWatch(clusterKeys, {
      ...shared,
      reportProblem: this.#reportProblem,
    })
    // Start the API first: if another agent is already running, binding the socket fails and aborts this start-up.
    const api = await serveApi({
      ...shared,
      socket: config.socket,
      socketGroup: config.socketGroup,
      readOnlySocketGroup: config.socketReadGroup,
      services: features.hooks.flatMap((hooks) => hooks.createGrpcService?.(shared) ?? []),
      inspector: {
        ...this.#kernelInspector,
        isReachable: isHostResponding,
        firewallVerdict: (packet) =>
          evaluateForwardedPacket(
            packet,
            config.firewall?.opensForwarding ? '' : config.bridge,
            ownTables,
          ),
        lastWrittenTables: this.#firewall.lastWrittenTables,
        traceFeatures: (flow, view) =>
          Promise.all(
            features.hooks.flatMap(({ traceFlow }) => traceFlow?.(flow, view, offers) ?? []),
          ),
      },
      features: apis,
      readKeyring: () => clusterKeys.reload(),
      checkKeyFile: keyFile.check,
      readStrangers: () => readStrangers(config, this.#firewall.lastWrittenTables().forward),
      settings: settings.map(stringifySetting),
    })
    const context: DaemonContext = {
      ...shared,
      log,
      bootId,
      settings,
      effects: this.#featureEffects,
      ownTables: features.ownTables,
      metrics: features.hooks.flatMap(({ metrics = [] }) => metrics),
      deliver: this.#deliver,
      reportProblem: this.#reportProblem,
      kernel: this.#kernel,
      traffic: this.#traffic,
      routeWriteDurations: this.#routeWriteDurations,
      wallMs: () => systemClock.now() + wallClockOffsetMs,
      kernelWaitMs: () => (this.#loop.isClosed ? undefined : this.#runner.kernelWaitMs),
    }
    const stopListening = this.#installSignalHandlers(stop)
    const running: (RunningFeature | undefined)[] = [api]
    try {
      for (const hooks of features.hooks) running.push(await hooks.listen?.(context))
      await this.#kernel.start(this.#deliver)
      await this.#transport.start(this.#deliver)
      this.#firewall.watch(() => this.#deliver({ type: 'firewall-changed' }))
      this.#discovery?.start(this.#deliver)
      this.#deliver({ type: 'started' })
      for (const pool of poolsWithUndersizedSubnets(config))
        this.#reportProblem({
          code: 'subnets-cramped',
          subject: pool.prefix.text,
          reason: `/${pool.subnetLength}`,
          active: true,
        })
      running.push(watchHost(context), keyFile.start())
      for (const hooks of features.hooks) running.push(await hooks.start?.(context))
      running.push(watchNextBoot(context, features))
      return await ended
    } finally {
      stopListening()
      for (const each of running) await each?.drain?.()
      await this.#stop(running)
    }
  }

  /** Stops all adapters. Routes and the subnet claim remain, so a restart causes no outage. */
  async #stop(running: readonly (RunningFeature | undefined)[]): Promise<void> {
    // The loop is closed already if the core has failed. Its state cannot be trusted then.
    const shouldSave = !this.#loop.isClosed && this.#agent.view().phase !== 'left'
    this.#loop.close()
    const { store, config, keys, log } = this.#deps
    const destination = { store, stateDir: config.stateDir, self: keys.id }
    const saved = shouldSave ? saveAtStop(this.#agent.unsavedState(), destination) : undefined
    this.#commandChannel.close()
    this.#probes.stop()
    const closed = running.map((each) => each?.close())
    const ports = [
      this.#discovery,
      this.#transport,
      this.#kernel,
      this.#kernelInspector,
      this.#firewall,
    ]
    await Promise.allSettled([...closed, ...ports.map((port) => port?.stop())])
    const failure = await saved
    if (failure) log.warn(`the latest changes of other nodes were not stored: ${failure}`)
  }

  #installSignalHandlers(stop: AbortSignal): () => void {
    const { log } = this.#deps
    const end = () => {
      // After leaving the cluster, exit with 0 even on a signal, so that the supervisor does not restart the agent.
      if (this.#commandChannel.view().phase === 'left') return this.#exit(0)
      log.info(`${stop.reason}: stopping; routes and claim stay in place`)
      this.#exit(stop.reason)
    }
    const resync = () => {
      // Do not wait for the result of the resync, because the agent logs the outcome itself.
      void this.#commandChannel.command({ type: 'resync' })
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

/** True if this node has ever granted an address from its subnets, in which case the lease file must exist. */
const hasEverGrantedAddress = ({ entry }: OwnNodeState): boolean =>
  entry?.body.kind === 'record' && entry.body.claims.some(({ used }) => used)

const errorCodeField = (error: unknown): { code?: string } =>
  error instanceof Error && 'code' in error ? { code: String(error.code) } : {}
