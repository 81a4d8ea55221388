/** Checks a settled cluster of real hosts, like the simulator's checkers. */

import { overlaps, type Prefix, parsePrefix } from '../../src/core/ip/prefix.ts'
import type { ShownRoute } from './iproute.ts'
import type { Absent, Observed } from './observed.ts'

interface Observable<Seen extends Observed> {
  readonly name: string
  observe(): Promise<Seen>
}

/** Queries all agents and returns the violated invariants. If any agent does not respond, reports only that. */
export async function inspect<Seen extends Observed>(
  hosts: readonly Observable<Seen>[],
  absent: Absent = {},
): Promise<{ readonly observed: readonly Seen[]; readonly wrong: readonly string[] }> {
  const answers = await Promise.allSettled(hosts.map((host) => host.observe()))
  const silent = answers.flatMap((answer, index) =>
    'reason' in answer ? `${hosts[index]?.name}: its agent does not answer: ${answer.reason}` : [],
  )
  if (silent.length > 0) return { observed: [], wrong: silent }
  const observed = answers.flatMap((answer) => ('value' in answer ? answer.value : []))
  return { observed, wrong: check(observed, absent) }
}

export function expect(found: unknown, wanted: unknown, what: string): void {
  if (found !== wanted) throw new Error(`${what}: expected ${wanted}, saw ${found}`)
}

function check(hosts: readonly Observed[], absent: Absent = {}): string[] {
  return [
    ...[agreement, uniqueness, claiming].flatMap((checker) => checker(hosts)),
    ...convergence(hosts, absent),
  ]
}

/** All nodes have the same digest. */
function agreement(hosts: readonly Observed[]): string[] {
  const [first, ...others] = hosts
  if (!first) return []
  return others
    .filter(({ status }) => status.digest !== first.status.digest)
    .map((host) =>
      violation('agreement', host, `digest ${host.status.digest}, ${first.name} has another`),
    )
}

/** No two confirmed claims overlap. */
function uniqueness(hosts: readonly Observed[]): string[] {
  const held = hosts.flatMap((host) => confirmed(host).map((prefix) => ({ host, prefix })))
  return held.flatMap(({ host, prefix }, index) =>
    held
      .slice(index + 1)
      .filter((other) => overlaps(other.prefix, prefix))
      .map((other) => violation('uniqueness', host, `${prefix.text} is also ${other.host.name}'s`)),
  )
}

/** Every node has a confirmed claim. */
function claiming(hosts: readonly Observed[]): string[] {
  return hosts
    .filter((host) => confirmed(host).length === 0)
    .map((host) => violation('claiming', host, 'it has no confirmed claim'))
}

/** Every kernel has exactly the owned routes that follow from all claims, and `starling routes` agrees. */
function convergence(hosts: readonly Observed[], absent: Absent = {}): string[] {
  return hosts.flatMap((host) => {
    const reported = host.reported.map(({ prefix, state }) => `${prefix} ${state}`)
    const installed = host.kernel.map(({ dst }) => `${dst} installed`)
    return [
      ...difference(expectedRoutes(host, hosts, absent), host.kernel.map(routeText), 'the kernel'),
      ...difference(installed, reported, 'starling routes'),
    ].map((what) => violation('convergence', host, what))
  })
}

/** Returns the routes that a host should have, in the format of `routeText`. */
export function expectedRoutes(
  host: Observed,
  hosts: readonly Observed[],
  { gone = [], silent = [] }: Absent,
): string[] {
  const present = [...hosts, ...silent].filter(({ name }) => name !== host.name)
  return [
    ...present.flatMap((other) =>
      confirmed(other).map(
        ({ text }) =>
          `${text} ${host.status.encryption ? 'dev starling-w' : `via ${other.address}`}`,
      ),
    ),
    ...gone.flatMap((other) => confirmed(other).map(({ text }) => `${text} unreachable`)),
  ]
}

export const routeText = ({ dst, gateway, type, dev }: ShownRoute): string =>
  gateway === undefined ? `${dst} ${type ?? `dev ${dev}`}` : `${dst} via ${gateway}`

function difference(expected: readonly string[], found: readonly string[], where: string) {
  return [
    ...expected.filter((one) => !found.includes(one)).map((one) => `${where} lacks ${one}`),
    ...found.filter((one) => !expected.includes(one)).map((one) => `${where} has ${one}`),
  ]
}

const confirmed = ({ status }: Observed): Prefix[] =>
  status.claims
    .filter(({ state }) => state === 'confirmed')
    .flatMap(({ prefix }) => parsePrefix(prefix) ?? [])

const violation = (checker: string, host: Observed, what: string): string =>
  `${checker}: ${host.name}: ${what}`
