/**
 * Collects the facts that `starling doctor` checks. Queries the agent, inspects this host, and probes the paths to
 * other hosts.
 */

import { access, constants } from 'node:fs/promises'
import {
  evaluateForwardChains,
  findFamiliesWithOpenForwarding,
  readIptables,
} from '../../adapters/doctor/forwarding.ts'
import { explainMissingIpv6 } from '../../adapters/doctor/ipv6.ts'
import { readKernelModules } from '../../adapters/doctor/modules.ts'
import {
  isSocketInThisNamespace,
  readLinkMtus,
  readNetAdminCapability,
  readSysctls,
} from '../../adapters/doctor/network.ts'
import { type RouteOnHost, readRoutes } from '../../adapters/doctor/routes.ts'
import {
  readDockerFacts,
  readNetworkdFacts,
  readNetworkManagerFacts,
} from '../../adapters/doctor/services.ts'
import { measureFsync, readStateDirectorySpace } from '../../adapters/doctor/state-directory.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import {
  mapConcurrently,
  probeTcp,
  resolveName,
  type TcpProbeResult,
} from '../../adapters/host/probe.ts'
import { ApiError, withApiClient } from '../../api/client.ts'
import { version } from '../../config/version.ts'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import { containsAddress } from '../../core/ip/prefix.ts'
import { isTunnelOrWireguardDeviceName } from '../../core/text/device-names.ts'
import { hostPath } from '../../ports/host-path.ts'
import type { SettingInfo } from '../../wire/proto/starling.ts'
import { parseSeedEndpoint } from '../../wire/seed.ts'
import { type CliFeatures, loadFeatureChecks, loadFeatureProtos } from '../feature.ts'
import { fetchStatus, queryTimeoutMs } from '../session.ts'
import {
  type AgentFacts,
  type DoctorFacts,
  type DoctorSettings,
  parseDoctorSettings,
  type SeedFacts,
} from './check.ts'
import { surveyFirewall } from './firewall-survey.ts'
import { dismissFalseProbeFailures, probeGateways } from './probe-gateways.ts'

/** Collects all facts. Uses the running agent's settings, or `fallbackSettings` if no agent responds. */
export async function gatherFacts(
  socket: string,
  fallbackSettings: readonly SettingInfo[],
  probeAllGateways: boolean,
  features: CliFeatures,
): Promise<DoctorFacts> {
  const featureChecks = await loadFeatureChecks(features)
  const agent = await fetchAgentFacts(socket, features)
  const runningAgent = typeof agent === 'string' ? undefined : agent
  const settings = runningAgent?.settings ?? fallbackSettings
  const setup = parseDoctorSettings(settings)
  // Skip network probes if the agent runs in another network namespace, because our probes might reach different hosts
  // than the agent does.
  const isInOtherNamespace = runningAgent?.isInThisNamespace === false
  const [seeds, routes, links] = await Promise.all([
    isInOtherNamespace ? [] : probeSeeds(setup),
    readRoutes(),
    readLinkMtus(),
  ])
  const seedAddresses = seeds.flatMap(({ addresses }) => addresses)
  const uplink =
    runningAgent?.status.uplink ||
    setup.interface ||
    guessUplink(routes.routes, seedAddresses, setup.bridge)
  const state = await readStateDirectorySpace(setup.stateDir)
  const present = [uplink, setup.bridge].filter((link) => links.has(link))
  const reachability = runningAgent?.isInThisNamespace
    ? await probeGateways(runningAgent, setup.port, probeAllGateways)
    : 'no agent answers here'
  const [netAdmin, kernel, fsyncResult, sysctls, canWriteSysctls] = await Promise.all([
    readNetAdminCapability(),
    readKernelModules(),
    measureFsync(state.isKnown ? state.value.path : setup.stateDir),
    readSysctls(present),
    canWrite(hostPath('/proc/sys/net/ipv4/ip_forward')),
  ])
  const [networkd, networkManager, docker, iptables] = await Promise.all([
    readNetworkdFacts(setup.bridge),
    readNetworkManagerFacts(),
    readDockerFacts(links),
    readIptables(),
  ])
  const forwarding = await evaluateForwardChains(
    iptables,
    { ...setup, uplink },
    listOwnNftTables(features),
  )
  const facts: DoctorFacts = {
    setup,
    agent: runningAgent,
    absence: typeof agent === 'string' ? agent : undefined,
    ownSoftware: version,
    featureNeeds: features.flatMap(({ requiredModules }) => requiredModules?.(setup) ?? []),
    netAdmin,
    kernel,
    missingIpv6: explainMissingIpv6(setup.pools),
    state,
    write: fsyncResult,
    links,
    sysctls,
    canWriteSysctls,
    routes,
    uplink,
    networkd,
    networkManager,
    docker,
    iptables,
    forwarding,
    firewall: await surveyFirewall({
      settings,
      features,
      agent: runningAgent,
      uplink,
      seedAddresses,
    }),
    seeds,
    unlimited:
      (setup.valuesByKey.get('allowFrom') || 'any') !== 'any'
        ? []
        : await findFamiliesWithOpenForwarding(listOwnNftTables(features)),
    reachability:
      runningAgent && typeof reachability === 'object'
        ? await dismissFalseProbeFailures(reachability, runningAgent, () =>
            fetchAgentFacts(socket, features),
          )
        : undefined,
    unprobed: typeof reachability === 'string' ? reachability : undefined,
  }
  for (const { gatherExtraFacts } of featureChecks)
    Object.assign(facts, await gatherExtraFacts?.(facts))
  return facts
}

/**
 * Fetches the running agent's status, claims, routes, peers and settings. Returns an error message if the agent cannot
 * be queried.
 */
async function fetchAgentFacts(
  socket: string,
  features: CliFeatures,
): Promise<AgentFacts | string> {
  const facts = await withApiClient(
    socket,
    async (client) => {
      const [status, claims, routes, peers, settings, isInThisNamespace] = await Promise.all([
        fetchStatus(client),
        client.call('Claims', {}, queryTimeoutMs),
        client.call('Routes', {}, queryTimeoutMs),
        client.call('Peers', {}, queryTimeoutMs),
        client.call('Settings', {}, queryTimeoutMs),
        isSocketInThisNamespace(socket),
      ])
      return { status, ...claims, ...routes, ...peers, ...settings, isInThisNamespace }
    },
    await loadFeatureProtos(features),
  )
  return facts instanceof ApiError ? facts.message : facts
}

const seedProbeLimits = { width: 16, withinMs: 15_000 }

async function probeSeeds({ seeds, port }: DoctorSettings): Promise<readonly SeedFacts[]> {
  const probed = await mapConcurrently(seeds, seedProbeLimits, async (seed): Promise<SeedFacts> => {
    const endpoint = parseSeedEndpoint(seed)
    if (!endpoint) return { seed, addresses: [], answer: undefined }
    const addresses = parseAddress(endpoint.host)
      ? [endpoint.host]
      : await resolveName(endpoint.host, 8)
    const answers = await Promise.all(
      addresses.map((host) => probeTcp({ host, port: endpoint.port ?? port }, seedProbeTimeoutMs)),
    )
    return { seed, addresses, answer: bestProbeResult(answers) }
  })
  return seeds.map((seed, index) => probed[index] ?? { seed, addresses: [seed], answer: undefined })
}

const seedProbeTimeoutMs = 2_000

/** Picks the best probe result. A seed's name may resolve to several hosts, and one working host is enough. */
const bestProbeResult = (answers: readonly TcpProbeResult[]): TcpProbeResult | undefined =>
  answers.find(({ outcome }) => outcome === 'answered') ??
  answers.find(({ outcome }) => outcome === 'refused') ??
  answers[0]

const canWrite = (path: string): Promise<boolean> =>
  access(path, constants.W_OK).then(
    () => true,
    () => false,
  )

/**
 * Guesses which interface leads to the other hosts. Prefers the interface that leads to the seeds (bootstrap peers),
 * then the default route's interface, then the only interface with routes. Returns an empty string if none applies.
 */
export function guessUplink(
  routes: readonly RouteOnHost[],
  seeds: readonly string[],
  bridge: string,
): string {
  const useful = routes.filter(
    ({ link }) => !['', 'lo', bridge].includes(link) && !isTunnelOrWireguardDeviceName(link),
  )
  for (const text of [...seeds, '192.0.2.1', '2001:db8::1']) {
    const address = parseAddress(text)
    const route = address && bestRoute(useful, address)
    if (route) return route.link
  }
  const links = new Set(useful.map(({ link }) => link))
  const [only = ''] = links
  return links.size === 1 ? only : ''
}

/** Returns the most specific route with the lowest metric. */
function bestRoute(routes: readonly RouteOnHost[], to: Address): RouteOnHost | undefined {
  return routes
    .filter(({ prefix }) => containsAddress(prefix, to))
    .sort((a, b) => b.prefix.length - a.prefix.length || a.metric - b.metric)[0]
}
