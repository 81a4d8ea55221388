/**
 * Runs the agent's core for a dry run. Its adapters read the host's real state, but only record the changes that they
 * would make.
 */

import { randomBytes } from 'node:crypto'
import { createFirewall } from '../../adapters/firewall/firewall.ts'
import { createListenOnlyTransport } from '../../adapters/libp2p/listen-only-transport.ts'
import { createLibp2pTransport } from '../../adapters/libp2p/transport.ts'
import { DryRunKernel } from '../../adapters/netlink/dry-run-kernel.ts'
import { Agent } from '../../core/agent/agent.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import type { StoredState } from '../../core/vocabulary/effect.ts'
import type { AgentEvent, DiscoveredHost } from '../../core/vocabulary/event.ts'
import type { AgentView } from '../../core/vocabulary/view.ts'
import { pollUntil } from '../../ports/clock.ts'
import type { Kernel } from '../../ports/kernel.ts'
import { systemClock } from '../../ports/system-clock.ts'
import { emptyTrafficCounters } from '../../ports/traffic.ts'
import { EffectRunner } from '../../runtime/effect-runner.ts'
import { EventLoop } from '../../runtime/event-loop.ts'
import { keyPairFromSeed } from '../../wire/signature.ts'
import {
  buildAgentConfig,
  buildLibp2pOptions,
  buildNetlinkOptions,
  type CoreDeps,
  createDiscovery,
} from '../wiring.ts'

export interface SimulatedStartResult {
  readonly view: AgentView
  readonly heard: 'peers' | 'nobody' | 'not-asked'
  readonly commands: readonly string[]
}

/**
 * The dry run checks the simulated agent every `pollMs`. It considers the agent finished once the agent has made no
 * change for `quietPeriodMs`.
 */
const pollMs = 50
const quietPeriodMs = 700
/** How long the dry run waits for the node to claim a container subnet, once it has joined the cluster. */
const claimTimeoutMs = 6_000

/**
 * Runs the agent's core until it stops making changes. `isRunning` means that a real agent is running on this host.
 * The dry run may then query that agent like any other peer.
 */
export async function simulateAgentStart(
  deps: CoreDeps & { readonly isRunning: boolean },
  stop: AbortSignal,
): Promise<SimulatedStartResult> {
  const { config, keys, snapshot, admission, isRunning } = deps
  const queriesCluster = admission.mode !== 'signed'
  const commands = new Map<string, string>()
  let changedAt = systemClock.now()
  let failure: unknown
  let ended = false
  const recordCommand = (key: string, command: string): void => {
    if (commands.get(key) === command) return
    commands.set(key, command)
    changedAt = systemClock.now()
  }

  const core = { ...buildAgentConfig(deps), hasInventory: false }
  const agent = new Agent(
    queriesCluster ? core : { ...core, hasSeeds: false, isDiscoveryEnabled: false },
    snapshot,
    Math.random,
    systemClock.now(),
  )
  const kernel: Kernel = new DryRunKernel(buildNetlinkOptions(config, keys.id), (line, isUndone) =>
    isUndone ? void commands.delete(line) : recordCommand(line, line),
  )
  const firewall = createFirewall({
    ownTables: deps.features.ownTables,
    name: firewallTableName(config.protocol),
    clock: systemClock,
    // Record firewall scripts instead of running them. Keep only the latest script for each table or chain. A script's
    // first line names its table or chain, so that line is part of the key.
    isDryRun: true,
    write: async (commandLine, input = '') =>
      recordCommand(
        [...commandLine, input.split('\n')[0]].join(' '),
        formatShellCommand(commandLine, input),
      ),
  })
  const options = buildLibp2pOptions(deps, agent, emptyTrafficCounters())
  const transport = createListenOnlyTransport(
    createLibp2pTransport({
      ...options,
      // The dry run connects under a throwaway identity, which no other node knows.
      keys: keyPairFromSeed(randomBytes(32)),
      credentials: {
        required: false,
        ownCertificate: () => undefined,
        refusalReason: () => undefined,
      },
      dialsOnly: true,
      listen: isRunning ? [] : options.listen,
      seeds: queriesCluster ? options.seeds : [],
    }),
    keys.id,
  )
  const discovery = queriesCluster
    ? createDiscovery(deps, { ...options, port: undefined })
    : undefined
  const deliver = (event: AgentEvent): void => loop.push(event)
  const runner = new EffectRunner({
    clock: systemClock,
    kernel,
    firewall,
    transport,
    ...(discovery && { discovery }),
    store: {
      persistOwnState: async () => {},
      persistKnownEntries: async () => {},
      persistLists: async () => {},
    },
    leases: { commit: async () => {}, replace: async () => {} },
    containers: { inspect: async () => [] },
    probes: { send: (probes) => deliver({ type: 'probes-blocked', probes, error: '' }) },
    telemetry: { note: () => undefined },
    deliver,
    reply: () => undefined,
    stop: () => {
      ended = true
    },
  })
  const loop = new EventLoop({
    machine: agent,
    clock: systemClock,
    perform: runner.perform,
    onError: (error) => {
      failure = error
    },
  })

  const isFinished = (): boolean => {
    const now = systemClock.now()
    const { convergence } = agent.view()
    const join = agent.joinProgress
    if (ended || failure !== undefined || stop.aborted) return true
    // Keep waiting while the agent joins the cluster, unless the join is `held`. A held agent cannot reach the
    // cluster, so the wait would never end.
    if (join.state !== 'in-sync') return join.state === 'held'
    if (now - join.at >= claimTimeoutMs) return true
    return convergence.claimed && convergence.kernelEqual && now - changedAt >= quietPeriodMs
  }
  try {
    await kernel.start(deliver)
    await transport.start(deliver)
    if (queriesCluster && config.seeds.length === 0)
      transport.setDiscoveredHosts(storedPeerAddresses(snapshot))
    discovery?.start(deliver)
    deliver({ type: 'started' })
    await pollUntil(systemClock, isFinished, { everyMs: pollMs })
  } finally {
    loop.close()
    await Promise.allSettled([discovery?.stop(), transport.stop(), kernel.stop()])
  }
  if (failure !== undefined) throw failure
  const join = agent.joinProgress
  const metPeer = join.state === 'in-sync' && join.by === 'peer'
  const heard = !queriesCluster ? 'not-asked' : metPeer ? 'peers' : 'nobody'
  return { view: agent.view(), heard, commands: [...commands.values()] }
}

const formatShellCommand = (words: readonly string[], input: string): string =>
  input === '' ? words.join(' ') : `${words.join(' ')} <<'EOF'\n${input.trimEnd()}\nEOF`

/** The maximum number of stored peer addresses that the dry run dials. It only needs to find one live peer. */
const storedAddressesMax = 16

/**
 * Returns the stored addresses of nodes known from the last run. An agent without seeds dials these, as far as the
 * `dialNetworks` setting allows.
 */
function storedPeerAddresses({ known }: StoredState): DiscoveredHost[] {
  const addresses = known.flatMap(({ entry: { body } }) =>
    body.kind === 'record' ? body.addresses : [],
  )
  return addresses.slice(0, storedAddressesMax).flatMap((text) => {
    const [, address, port] = /^\/ip[46]\/([^/]+)\/tcp\/([0-9]{1,5})$/.exec(text) ?? []
    return address === undefined ? [] : { address, port: Number(port) }
  })
}
