/**
 * Runs the DNS server on the gateway addresses (this host's own addresses on the container bridge), and rebinds it when
 * they change.
 */

import { declarationOf } from '../../core/addresses/declared-networks.ts'
import { clusterDomain, clusterNameserverByFamily } from '../../core/addresses/dns-names.ts'
import type { Address } from '../../core/ip/address.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import { makeTraceStep } from '../../core/paths/explain/trace-step.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import type { FlowTraceHook } from '../../ports/host-inspector.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import { dnsListenPort } from './core/table.ts'
import { DnsForwarder } from './dns-forwarder.ts'
import type { DnsSettings } from './feature.ts'
import { HostResolvers } from './host-resolvers.ts'
import { type DnsListener, listenForDns } from './listener.ts'
import { findOwnResolvers } from './own-resolvers.ts'
import { NameResponder } from './responder.ts'

const refreshIntervalMs = 1_000

export async function start(
  context: DaemonContext<DnsSettings>,
): Promise<RunningFeature | undefined> {
  const { config, agentControl, clock, offers, deliver, reportProblem } = context
  const { docker } = offers
  const view = agentControl.view()
  const { names } = view
  if (!names) return undefined
  const configuredResolvers = config.dnsResolver
  const chosen =
    configuredResolvers.length > 0
      ? configuredResolvers.filter((each) => each !== 'none')
      : undefined
  const forwarder = new DnsForwarder(clock, 53)
  const resolvers = new HostResolvers(forwarder, chosen, deliver)
  const responder = new NameResponder({
    names,
    clock,
    docker,
    view,
    forwarder,
    allowFrom: config.firewall?.allowFrom,
  })
  const report = createProblemReporter(reportProblem, {
    code: 'dns-failed',
    subject: `port ${dnsListenPort}`,
  })
  /** Maps each gateway address to its DNS listener, or to an error code if binding failed. */
  const listeners = new Map<string, DnsListener | string>()

  // Returns the addresses to listen on: the gateway of each local subnet. This includes subnets that the node no longer
  // owns, because containers that remain in them still query the old gateway.
  const gateways = (): Map<string, Address> => {
    // The allocator has no subnet until the firewall's rules are written, but running containers need names before that.
    const subnets = view.own.claims.map(({ prefix }) => prefix)
    for (const { lease } of view.kept) subnets.push(lease.subnet)
    return new Map(subnets.map(gatewayOf).map((gateway) => [gateway.text, gateway]))
  }

  const reconcileListeners = async (wanted: ReadonlyMap<string, Address>): Promise<void> => {
    for (const [text, listener] of listeners) {
      if (wanted.has(text)) continue
      if (typeof listener === 'object') listener.close()
      listeners.delete(text)
    }
    for (const [text, gateway] of wanted) {
      if (typeof listeners.get(text) === 'object') continue
      listeners.set(text, await listenForDns(gateway, dnsListenPort, responder).catch(errorCodeOf))
    }
    for (const listener of listeners.values())
      if (typeof listener === 'object') listener.sendHeartbeat()
    const [failed] = [...listeners].filter(([, state]) => isBindFailure(state))
    report(failed && `cannot listen on ${failed[0]} (${failed[1]})`)
  }
  const listenerUpdates = new SerialQueue()
  const queueListenerUpdate = (wanted = gateways): Promise<void> =>
    listenerUpdates.run(() => reconcileListeners(wanted()))

  const unsubscribe = context.effects.subscribe({
    'bridge-configured': () => void queueListenerUpdate(),
  })
  let reportedRevision = 0
  const refreshLoop = runRepeatedly(clock, async () => {
    const own = gateways()
    await resolvers.refresh(
      ({ family, text }) => own.has(text) || text === clusterNameserverByFamily[family].text,
    )
    await queueListenerUpdate()
    if (docker && docker.revision !== reportedRevision) {
      reportedRevision = docker.revision
      deliver({ type: 'dns-clients-changed', addresses: docker.otherAddresses() })
      const ownResolvers = findOwnResolvers(view.ipam.leases(), docker)
      deliver({ type: 'own-resolvers-changed', ownResolvers })
    }
    return refreshIntervalMs
  })
  await refreshLoop.firstRun
  offers.dns = {
    settingsFor(leases) {
      // Use the gateways of the container's subnets as its nameservers. The container can reach its gateways directly,
      // but would need a default route to reach the cluster-wide resolver address.
      const all = new Set(leases.map(({ subnet }) => gatewayOf(subnet).text))
      const nameservers = [...all].filter((gateway) => !isBindFailure(listeners.get(gateway)))
      if (nameservers.length === 0 || names.lacksRedirect) return undefined
      return { nameservers, search: [...new Set([clusterDomain, ...resolvers.searchDomains])] }
    },
  }
  return {
    async close() {
      unsubscribe()
      await refreshLoop.stop()
      await queueListenerUpdate(() => new Map())
      forwarder.close()
    },
  }
}

/** Points out a Docker container that resolves no remote names. The step is `ok`, because its packets pass. */
export const traceFlow: FlowTraceHook = ({ from }, { ipam }, { docker }) => {
  const lease = ipam.at(from)
  const container = docker?.containerAt(from.text)
  if (!lease?.workload || !container || declarationOf(lease.workload)) return {}
  const nameserver = clusterNameserverByFamily[from.family]
  const ours = [
    ...Object.values(clusterNameserverByFamily),
    ...ipam.subnets.map(({ gateway }) => gateway),
  ]
  if (ours.some(({ text }) => container.resolvers.includes(text))) return {}
  const fix = `start it with ${lease.workload.project ? 'starling compose' : `--dns ${nameserver.text}`}`
  const message = `${lease.workload.name} was not given starling's resolver, and finds no names of other hosts: ${fix}`
  return { leaving: makeTraceStep('resolver', 'ok', message) }
}

/**
 * Whether a listener's state is a bind error. EADDRNOTAVAIL does not count, because it only means that the bridge lacks
 * the gateway address. That is either temporary or reported as a separate problem.
 */
const isBindFailure = (state: unknown): boolean =>
  typeof state === 'string' && state !== 'EADDRNOTAVAIL'
