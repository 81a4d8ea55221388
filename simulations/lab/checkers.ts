/** Checks the invariants of a converged cluster of real hosts, as the simulator's checkers do for simulated hosts. */

import { overlaps, type Prefix, parsePrefix } from '../../src/core/ip/prefix.ts'
import type { IpRouteEntry } from './iproute.ts'
import type { ObservedHost } from './observed.ts'

interface Observable<Seen extends ObservedHost> {
  readonly name: string
  observe(): Promise<Seen>
}

/** Queries all agents and returns the violated invariants. If any agent does not respond, reports only that. */
export async function checkClusterInvariants<Seen extends ObservedHost>(
  hosts: readonly Observable<Seen>[],
): Promise<{ readonly observed: readonly Seen[]; readonly wrong: readonly string[] }> {
  const answers = await Promise.allSettled(hosts.map((host) => host.observe()))
  const silent = answers.flatMap((answer, index) =>
    'reason' in answer ? `${hosts[index]?.name}: its agent does not answer: ${answer.reason}` : [],
  )
  if (silent.length > 0) return { observed: [], wrong: silent }
  const observed = answers.flatMap((answer) => ('value' in answer ? answer.value : []))
  return { observed, wrong: findViolations(observed) }
}

export function expectEqual(found: unknown, wanted: unknown, what: string): void {
  if (found !== wanted) throw new Error(`${what}: expected ${wanted}, saw ${found}`)
}

function findViolations(hosts: readonly ObservedHost[]): string[] {
  return [
    ...[checkDigestsAgree, checkClaimsDoNotOverlap, checkEveryNodeHasClaim].flatMap((checker) =>
      checker(hosts),
    ),
    ...checkRouteConvergence(hosts),
  ]
}

/** Checks that all nodes have the same digest of the cluster state. */
function checkDigestsAgree(hosts: readonly ObservedHost[]): string[] {
  const [first, ...others] = hosts
  if (!first) return []
  return others
    .filter(({ status }) => status.digest !== first.status.digest)
    .map((host) =>
      violation('agreement', host, `digest ${host.status.digest}, ${first.name} has another`),
    )
}

/** No two confirmed claims overlap. */
function checkClaimsDoNotOverlap(hosts: readonly ObservedHost[]): string[] {
  const held = hosts.flatMap((host) => confirmedPrefixes(host).map((prefix) => ({ host, prefix })))
  return held.flatMap(({ host, prefix }, index) =>
    held
      .slice(index + 1)
      .filter((other) => overlaps(other.prefix, prefix))
      .map((other) => violation('uniqueness', host, `${prefix.text} is also ${other.host.name}'s`)),
  )
}

/** Every node has a confirmed claim. */
function checkEveryNodeHasClaim(hosts: readonly ObservedHost[]): string[] {
  return hosts
    .filter((host) => confirmedPrefixes(host).length === 0)
    .map((host) => violation('claiming', host, 'it has no confirmed claim'))
}

/**
 * Checks that each kernel has exactly the starling routes needed for the claimed subnets. Also checks that `starling
 * routes` agrees with the kernel.
 */
function checkRouteConvergence(hosts: readonly ObservedHost[]): string[] {
  return hosts.flatMap((host) => {
    const reported = host.reported.map(({ prefix, state }) => `${prefix} ${state}`)
    const installed = host.kernel.map(({ dst }) => `${dst} installed`)
    return [
      ...describeDifferences(
        expectedRouteLines(host, hosts),
        host.kernel.map(formatIpRouteEntry),
        'the kernel',
      ),
      ...describeDifferences(installed, reported, 'starling routes'),
    ].map((what) => violation('convergence', host, what))
  })
}

/** Returns the routes that a host should have, in the format of `formatIpRouteEntry`. */
function expectedRouteLines(host: ObservedHost, hosts: readonly ObservedHost[]): string[] {
  const others = hosts.filter(({ name }) => name !== host.name)
  return others.flatMap((other) =>
    confirmedPrefixes(other).map(
      ({ text }) => `${text} ${host.status.encryption ? 'dev starling-w' : `via ${other.address}`}`,
    ),
  )
}

const formatIpRouteEntry = ({ dst, gateway, type, dev }: IpRouteEntry): string =>
  gateway === undefined ? `${dst} ${type ?? `dev ${dev}`}` : `${dst} via ${gateway}`

function describeDifferences(expected: readonly string[], found: readonly string[], where: string) {
  return [
    ...expected.filter((one) => !found.includes(one)).map((one) => `${where} lacks ${one}`),
    ...found.filter((one) => !expected.includes(one)).map((one) => `${where} has ${one}`),
  ]
}

const confirmedPrefixes = ({ status }: ObservedHost): Prefix[] =>
  status.claims
    .filter(({ state }) => state === 'confirmed')
    .flatMap(({ prefix }) => parsePrefix(prefix) ?? [])

const violation = (checker: string, host: ObservedHost, what: string): string =>
  `${checker}: ${host.name}: ${what}`
