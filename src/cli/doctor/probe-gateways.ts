/**
 * Tests connectivity from this host's container subnet to the other hosts' subnets. It connects to each subnet's
 * gateway, which is the remote host's bridge address.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { mapConcurrently, probeTcp } from '../../adapters/host/probe.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import type { ClaimInfo } from '../../wire/proto/starling.ts'
import type { AgentFacts, GatewayProbe, GatewayReachability } from './check.ts'

/**
 * How many gateways are probed without `--all`. This is enough to detect a network that drops packets, and takes only
 * seconds.
 */
const gatewaySampleSize = 64

export async function probeGateways(
  { status, claims, peers }: Pick<AgentFacts, 'status' | 'claims' | 'peers'>,
  port: number,
  probeAll: boolean,
): Promise<GatewayReachability | string> {
  const own = status.claims.filter(({ state }) => state === 'confirmed')
  if (own.length === 0) return 'this node has no confirmed subnet to send tests from'
  // The nodes to probe: all whose hosts should be up. That includes hosts whose agent is stopped, because a refused
  // connection also proves connectivity.
  const nodesToProbe = new Set(
    peers
      .filter(({ liveness }) => !['host-down', 'displaced'].includes(liveness))
      .map(({ node }) => node),
  )
  const targets = claims.flatMap((claim) => {
    const gateway =
      nodesToProbe.has(claim.node) && isRoutedClaim(claim) ? gatewayOfClaim(claim) : undefined
    const from = own.find((each) => isSameFamily(each.gateway, gateway ?? ''))?.gateway
    return gateway && from ? [{ name: claim.name, gateway, from }] : []
  })
  const chosen = probeAll ? targets : randomSample(targets, gatewaySampleSize)
  const probeLimits = { width: 32, withinMs: 30_000 }
  const answers = await mapConcurrently(chosen, probeLimits, ({ gateway, from }) =>
    probeTcp({ host: gateway, port, from }, probeTimeoutMs),
  )
  const probed = chosen.flatMap(({ name, gateway }, index): GatewayProbe[] => {
    const probeResult = answers[index]
    return probeResult ? [{ name, gateway, outcome: probeResult.outcome, ms: probeResult.ms }] : []
  })
  return {
    sourceAddresses: own.map(({ gateway }) => gateway),
    probed,
    unprobedCount: targets.length - probed.length,
  }
}

/** How long the agent's own probes take to detect that the network path to another host drops packets. */
const pathFailureDetectionMs = 8_000

/**
 * Marks a gateway as reachable if the doctor's test connection got no response but the agent's own probes keep
 * succeeding. This happens when the remote host's INPUT rules drop the test connection while container traffic passes.
 */
export async function dismissFalseProbeFailures(
  reachability: GatewayReachability,
  agent: AgentFacts,
  refetchAgentFacts: () => Promise<AgentFacts | string>,
): Promise<GatewayReachability> {
  const findWorkingPath = ({ routes }: AgentFacts, { outcome, gateway }: GatewayProbe) =>
    outcome === 'silent'
      ? routes.find((route) => route.path?.state === 'works' && gatewayOfClaim(route) === gateway)
          ?.path
      : undefined
  if (!reachability.probed.some((probe) => findWorkingPath(agent, probe))) return reachability
  await sleep(pathFailureDetectionMs)
  const later = await refetchAgentFacts()
  const probed = reachability.probed.map((probe): GatewayProbe => {
    const path = typeof later === 'object' && findWorkingPath(later, probe)
    return path ? { ...probe, outcome: 'answered', ms: path.rttUs / 1_000 } : probe
  })
  return { ...reachability, probed }
}

/**
 * True if this host should have a route to the subnet that a node has claimed. The claim must belong to another node,
 * be confirmed, and win over any competing claims.
 */
const isRoutedClaim = ({ own, standing, state }: ClaimInfo): boolean =>
  !own && standing === 'winner' && state === 'confirmed'

function gatewayOfClaim({ prefix }: Pick<ClaimInfo, 'prefix'>): string | undefined {
  const subnet = parsePrefix(prefix)
  return subnet && gatewayOf(subnet).text
}

const isSameFamily = (a: string, b: string): boolean =>
  b !== '' && a.includes(':') === b.includes(':')

/** The probe timeout. A host on a LAN responds within milliseconds. */
const probeTimeoutMs = 1_000

/** Returns a random selection in the original order. */
export function randomSample<Item>(
  items: readonly Item[],
  maxCount: number,
  random = Math.random,
): Item[] {
  const left = items.map((_, index) => index)
  const chosen: number[] = []
  while (chosen.length < maxCount && left.length > 0) {
    const at = Math.floor(random() * left.length)
    const [index = 0] = left.splice(at, 1)
    chosen.push(index)
  }
  return chosen.sort((a, b) => a - b).map((index) => items[index] as Item)
}
