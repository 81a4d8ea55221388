/** Checks the invariants that must hold throughout a run, using kernel notifications and the agents' reports. */

import { overlaps, parsePrefix } from '../../../src/core/ip/prefix.ts'
import type { Millis } from '../../../src/core/step/rng.ts'
import { faultDefinitionOf } from '../plan/catalogue.ts'
import type { InjectedFault } from './allowed-losses.ts'
import type { ChaosLogLine } from './log-line.ts'
import type { ChaosViolation, CheckerName } from './violation.ts'

type NodeLine = Extract<ChaosLogLine, { type: 'node' }>
type RouteLine = Extract<ChaosLogLine, { type: 'route' }>

/** The limit on resident memory. An agent in a small cluster uses 170 MB. */
const residentMbMax = 400
/** The limit on one process's memory growth. Half an hour of faults was measured to add 45 MB. */
const growthMbMax = 100
/** The limit on file descriptors. An agent in a small cluster has about 60, and the `little-memory` fault adds 400. */
const descriptorsMax = 600
/**
 * The maximum number of log events per agent and minute. The test's own lease requests cause 120 a minute. During the
 * `announce-storm` fault, 300 a minute were measured.
 */
const eventsPerMinuteMax = 1_000
const minuteMs = 60_000
/** The leading octets of every prefix announced by the `announce-storm` fault. */
const stormPrefix = '10.200.'
/** How long after a fault's repair an agent may still log errors. */
const errorGracePeriodMs = 30_000

export function checkInvariants(
  lines: readonly ChaosLogLine[],
  injectedFaults: readonly InjectedFault[],
): ChaosViolation[] {
  const nodes = lines.flatMap((line) => (line.type === 'node' ? [line] : []))
  const routes = lines.flatMap((line) => (line.type === 'route' ? [line] : []))
  // Skip the log lines in which an agent has no subnet. An agent that has just started has not claimed one yet.
  const statePairs = pairWithPreviousState(nodes.filter(({ claims }) => claims.length > 0))
  const formerSubnets = statePairs.flatMap(([before, after]) =>
    before.claims.filter((claim) => !after.claims.includes(claim)),
  )
  return [
    ...statePairs.flatMap(([before, after]) => checkStateTransition(before, after, injectedFaults)),
    ...nodes
      .filter(({ residentMb }) => residentMb > residentMbMax)
      .map(({ host, atMs, residentMb }) => hostViolation('memory', atMs, host, `${residentMb} MB`)),
    ...checkMemoryGrowth(nodes),
    ...nodes
      .filter(({ descriptors }) => descriptors > descriptorsMax)
      .map(({ host, atMs, descriptors }) =>
        hostViolation('descriptors', atMs, host, `${descriptors} files and sockets are open`),
      ),
    ...checkLogRate(lines),
    ...routes.flatMap((route) => checkRouteChange(route, nodes, formerSubnets)),
    ...lines.flatMap((line) => {
      if (line.type === 'lease') return [hostViolation('lease', line.atMs, line.host, line.what)]
      if (line.type !== 'event' || line.level !== 'error') return []
      return isErrorExcused(injectedFaults, line.atMs)
        ? []
        : [hostViolation('error', line.atMs, line.host, line.text)]
    }),
  ]
}

/** Reports unencrypted container traffic on the switch. No fault excuses it. */
export function checkForPlaintextLeaks(lines: readonly ChaosLogLine[]): ChaosViolation[] {
  const samples = lines.flatMap((line) => (line.type === 'sample' ? [line] : []))
  return samples
    .filter((sample, at) => sample.plaintext > (samples[at - 1]?.plaintext ?? 0))
    .map(({ atMs }) => ({
      checker: 'plaintext',
      what: 'packets of the pool were not encrypted',
      atMs,
      hosts: [],
    }))
}

function hostViolation(
  checker: CheckerName,
  atMs: Millis,
  host: number,
  what: string,
): ChaosViolation {
  return { checker, what: `host${host}: ${what}`, atMs, hosts: [host] }
}

/** Reports agent processes whose memory grew too much, once per process. */
function checkMemoryGrowth(nodes: readonly NodeLine[]): ChaosViolation[] {
  // Key by host as well as pid, because another host's agent may get the same pid later in the run. Pids can be reused
  // within half an hour.
  const processes = new Map<string, { readonly first: NodeLine; isReported: boolean }>()
  return nodes.flatMap((node) => {
    const key = `${node.host} ${node.pid}`
    const known = processes.get(key) ?? { first: node, isReported: false }
    processes.set(key, known)
    const { residentMb: before } = known.first
    if (known.isReported || node.residentMb - before <= growthMbMax) return []
    known.isReported = true
    const what = `its agent grew from ${before} to ${node.residentMb} MB`
    return [hostViolation('memory', node.atMs, node.host, what)]
  })
}

function checkLogRate(lines: readonly ChaosLogLine[]): ChaosViolation[] {
  const counts = new Map<string, number>()
  return lines.flatMap((line) => {
    if (line.type !== 'event') return []
    const minute = `${line.host} ${Math.floor(line.atMs / minuteMs)}`
    const count = (counts.get(minute) ?? 0) + 1
    counts.set(minute, count)
    if (count !== eventsPerMinuteMax + 1) return []
    return [
      hostViolation(
        'chatter',
        line.atMs,
        line.host,
        `more than ${eventsPerMinuteMax} events in a minute`,
      ),
    ]
  })
}

/** Pairs each logged agent state with the previous state of the same host. */
function pairWithPreviousState(
  nodes: readonly NodeLine[],
): readonly (readonly [NodeLine, NodeLine])[] {
  const last = new Map<number, NodeLine>()
  return nodes.flatMap((after) => {
    const before = last.get(after.host)
    last.set(after.host, after)
    return before ? [[before, after] as const] : []
  })
}

function checkStateTransition(
  before: NodeLine,
  after: NodeLine,
  injectedFaults: readonly InjectedFault[],
): ChaosViolation[] {
  const { host, atMs } = after
  const concurrentFaults = injectedFaults.filter(
    ({ fault, startedAtMs, repairedAtMs = Number.POSITIVE_INFINITY }) => {
      const untilMs = repairedAtMs + faultDefinitionOf(fault.name).recoveryLimitMs
      return fault.hosts.includes(host) && startedAtMs <= atMs && untilMs >= after.sinceMs
    },
  )
  const isLost = concurrentFaults.some(
    ({ fault }) => faultDefinitionOf(fault.name).agentImpact === 'lost',
  )
  const isEnded = concurrentFaults.some(
    ({ fault }) => faultDefinitionOf(fault.name).agentImpact !== 'none',
  )
  const violations: ChaosViolation[] = []
  const had = before.claims.join(' ')
  const has = after.claims.join(' ')
  if (!isLost && (had !== has || before.node !== after.node)) {
    violations.push(hostViolation('subnet', atMs, host, `it had ${had}, and has ${has || 'none'}`))
  }
  if (!isLost && before.node === after.node && after.incarnation < before.incarnation) {
    const what = `incarnation ${after.incarnation} after ${before.incarnation}`
    violations.push(hostViolation('incarnation', atMs, host, what))
  }
  if (!isEnded && before.pid !== after.pid) {
    violations.push(
      hostViolation('crash', atMs, host, 'its agent is another process, and nobody ended it'),
    )
  }
  return violations
}

/**
 * Returns the /32 prefixes of a subnet's first two addresses. An agent routes them temporarily while it tests a path to
 * that subnet.
 */
const testRoutesOf = (subnet: string): string[] =>
  ['.0/32', '.1/32'].map((end) => subnet.replace(/\.0\/22$/, end))

/**
 * True for a /32 route into one of the subnets that hosts have given up (`formerSubnets`). Such a route is legitimate,
 * because containers keep their addresses when their host gets another subnet.
 */
function isRetainedAddressRoute(destination: string, formerSubnets: readonly string[]): boolean {
  const kept = parsePrefix(destination)
  const former = formerSubnets.flatMap((claim) => parsePrefix(claim) ?? [])
  return kept?.length === 32 && former.some((subnet) => overlaps(subnet, kept))
}

function checkRouteChange(
  route: RouteLine,
  nodes: readonly NodeLine[],
  formerSubnets: readonly string[],
): ChaosViolation[] {
  const { host, atMs, destination, change, isOwned } = route
  if (!isOwned)
    return [hostViolation('alien', atMs, host, `somebody else's route to ${destination} went`)]
  if (change === 'removed' || destination.startsWith(stormPrefix)) return []
  // Compare the route with the subnet claims of the whole run, including later ones. The log may show a route before
  // it shows the matching claim.
  const isClaimed = (claim: string) => [claim, ...testRoutesOf(claim)].includes(destination)
  if (
    !nodes.some(({ claims }) => claims.some(isClaimed)) &&
    !isRetainedAddressRoute(destination, formerSubnets)
  ) {
    return [
      hostViolation('stranger', atMs, host, `a route to ${destination}, which nobody ever claimed`),
    ]
  }
  const own = nodes.filter((line) => line.host === host)
  const before = own.findLast((line) => line.atMs <= atMs)
  const after = own.find((line) => line.atMs > atMs) ?? before
  const isOwn = [before, after].every((line) => line?.claims.includes(destination))
  return isOwn
    ? [hostViolation('own-subnet', atMs, host, `a route to ${destination}, its own`)]
    : []
}

const isErrorExcused = (injectedFaults: readonly InjectedFault[], atMs: Millis): boolean =>
  injectedFaults.some(
    ({ startedAtMs, repairedAtMs = Number.POSITIVE_INFINITY }) =>
      startedAtMs <= atMs && atMs <= repairedAtMs + errorGracePeriodMs,
  )
