/** Checks of a simulated cluster. Each is a pure function from the observed state to violations. */

import {
  type ClaimRankingRules,
  type ClaimWithOwner,
  compareClaimsByPrecedence,
  type ResolvedClaim,
} from '../../src/core/claims/prefix-ownership.ts'
import { address } from '../../src/core/ip/address.ts'
import { addressesIn } from '../../src/core/ip/address-list.ts'
import { type Pool, subnetAt, subnetCount } from '../../src/core/ip/pool.ts'
import { contains, overlaps, type Prefix, singleAddressPrefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute, RouteChange, RouteTarget } from '../../src/core/kernel/route.ts'
import type { NodeId, NodeRecord, SignedEntry, SubnetClaim } from '../../src/core/records/record.ts'
import type { AgentView } from '../../src/core/vocabulary/view.ts'
import { encodeEntryBody } from '../../src/wire/body.ts'
import { expectedPerContainerRoutes } from './lease-checkers.ts'
import type { GroupOfConnectedHosts, HostSnapshot, Violation } from './observed.ts'
import { formatRouteKey } from './route-table.ts'
import { expectedRouteTarget, isRouteToHost } from './underlay.ts'

/** Checks that connected nodes have the same state digest, and agree on which claim wins each subnet. */
export function checkNodesAgree({ hosts }: GroupOfConnectedHosts): Violation[] {
  const [first, ...others] = hosts.map((host) => ({ host, view: host.view() }))
  if (!first) return []
  const expected = winnersOf(first.view)
  return others.flatMap(({ host, view }) => {
    if (view.root !== first.view.root) {
      return [
        violation(
          'agreement',
          host,
          `root ${view.root}, ${first.host.name} has ${first.view.root}`,
        ),
      ]
    }
    return winnersOf(view) === expected
      ? []
      : [violation('agreement', host, `other winners than ${first.host.name}`)]
  })
}

/** Checks that no two confirmed claims overlap. */
export function checkClaimsDoNotOverlap({ hosts }: GroupOfConnectedHosts): Violation[] {
  const confirmed = hosts.flatMap((host) =>
    (host.ownRecord?.claims ?? [])
      .filter(({ state }) => state === 'confirmed')
      .map(({ prefix }) => ({ host, prefix })),
  )
  const sorted = confirmed.sort((a, b) => (a.prefix.first < b.prefix.first ? -1 : 1))
  return sorted.flatMap(({ host, prefix }, index) => {
    const next = sorted[index + 1]
    return next && overlaps(prefix, next.prefix)
      ? [violation('uniqueness', host, `${prefix.text} is also ${next.host.name}'s`)]
      : []
  })
}

/** Checks that every node has a confirmed claim in each pool that is not full. */
export function checkEveryNodeHasClaim({
  hosts,
  rankedClaims,
}: GroupOfConnectedHosts): Violation[] {
  return hosts.flatMap((host) =>
    host.config.pools.flatMap((pool) => {
      const { family } = pool.prefix
      const own = host.ownRecord?.claims.find(({ prefix }) => prefix.family === family)
      if (own?.state === 'confirmed') return []
      if (own) return [violation('claiming', host, `${own.prefix.text} is still tentative`)]
      return isPoolFull(pool, hosts, rankedClaims)
        ? []
        : [violation('claiming', host, `no claim of ${pool.prefix.text}, which has free subnets`)]
    }),
  )
}

/** Checks that starling's routes in every kernel are exactly those that the nodes' records imply. */
export function checkRouteConvergence(group: GroupOfConnectedHosts): Violation[] {
  return group.hosts.flatMap((host) => {
    const expected = expectedRoutes(group, host)
    const found = new Map(
      host.routes.filter(({ owned }) => owned).map((route) => [formatRouteKey(route), route]),
    )
    const wrong: string[] = []
    for (const [key, target] of expected) {
      const route = found.get(key)
      if (!route) wrong.push(`${key} is missing`)
      else if (
        targetText(route.target) !== targetText(target) &&
        !isUnreachableNatRoute(group, route) &&
        !(isSameHost(group, route.target, target) && host.isDetour?.(route))
      )
        wrong.push(`${key} leads elsewhere: ${targetText(route.target)}`)
    }
    for (const [key, { prefix }] of found) {
      if (!expected.has(key) && !isAttackerPrefix(group, prefix)) wrong.push(`${key} is too many`)
    }
    return wrong.length === 0
      ? []
      : [violation('convergence', host, `${wrong.length} routes: ${wrong.slice(0, 3).join(', ')}`)]
  })
}

/**
 * Checks that WireGuard delivers each subnet's packets to the right host. Checking the routes is not enough, because
 * they only lead into the WireGuard device.
 */
export const checkWireguardDeliversToRightHost = ({ hosts }: GroupOfConnectedHosts): Violation[] =>
  hosts.flatMap((host) =>
    (host.wireguardRecipient ? hosts : [])
      .filter(
        ({ id, ownRecord }) =>
          id !== host.id &&
          ownRecord?.wireguard &&
          ownRecord.claims.some(
            ({ prefix }) =>
              host.wireguardRecipient?.(address(prefix.family, prefix.last - 1n)) !== id,
          ),
      )
      .map(({ name }) => violation('encrypted-delivery', host, `no packets reach ${name}`)),
  )

/**
 * True for an `unreachable` route to a stopped node behind NAT. This is not a violation: a stopped agent cannot switch
 * to a new relay, so it may really be unreachable.
 */
const isUnreachableNatRoute = (
  { records, hosts }: GroupOfConnectedHosts,
  { prefix, target }: KernelRoute,
): boolean =>
  target.type === 'unreachable' &&
  records.some(
    ({ origin, nat, claims }) =>
      nat && claims[0]?.prefix.text === prefix.text && hosts.every(({ id }) => id !== origin),
  )

const isSameHost = (
  { records }: GroupOfConnectedHosts,
  ...targets: readonly RouteTarget[]
): boolean =>
  records.some(({ nextHops }) => targets.every((target) => isRouteToHost(target, nextHops)))

/**
 * True if an attacker's fake node claims the prefix and no real node has won it. A route to such a prefix is allowed.
 */
const isAttackerPrefix = (
  { isAttackerPrefix, rankedClaims }: GroupOfConnectedHosts,
  prefix: Prefix,
): boolean =>
  isAttackerPrefix(prefix) &&
  !rankedClaims.some(
    ({ standing, claim }) => standing === 'winner' && overlaps(claim.prefix, prefix),
  )

/** Checks that routes which starling does not own (alien routes) are unchanged. */
export function checkForeignRoutesUnchanged(hosts: readonly HostSnapshot[]): Violation[] {
  return hosts.flatMap((host) => {
    const found = new Map(
      host.routes
        .filter(({ owned }) => !owned)
        .map((route) => [formatRouteKey(route), route.target]),
    )
    return host.alienRoutes
      .filter((route) => targetText(found.get(formatRouteKey(route))) !== targetText(route.target))
      .map((route) => violation('aliens', host, `${formatRouteKey(route)} was changed or removed`))
  })
}

/** Counters that must not change while the cluster is quiet. */
export interface ActivityCounters {
  readonly kernelWrites: number
  readonly published: number
  readonly gossip: number
}

export function checkNoActivity(
  name: string,
  before: ActivityCounters,
  after: ActivityCounters,
): Violation[] {
  return (['kernelWrites', 'published', 'gossip'] as const)
    .filter((counter) => before[counter] !== after[counter])
    .map((counter) => ({
      checker: 'quiet',
      host: name,
      message: `${counter} went from ${before[counter]} to ${after[counter]}`,
    }))
}

/**
 * Checks that no node has too many connections, however large the cluster is. On a public node, connections from nodes
 * behind NAT are not counted, because those nodes may have no other way into the cluster.
 */
export function checkConnectionLimit(hosts: readonly HostSnapshot[]): Violation[] {
  return hosts.flatMap((host) => {
    const connected = host
      .view()
      .nodes.filter(
        ({ connected, self, record }) => connected && !self && (host.ownRecord?.nat || !record.nat),
      ).length
    return connected <= connectionsMax
      ? []
      : [violation('few-connections', host, `${connected} connections`)]
  })
}

/**
 * The most connections that a node may have. This is enough for a full mesh in a small cluster, and for a node's
 * overlay neighbours in a large cluster.
 */
const connectionsMax = 32

/** Checks that a node loses a confirmed claim only if it leaves or another claim has precedence. */
export function checkClaimWasLostFairly(
  host: Pick<HostSnapshot, 'name'>,
  change: { readonly before: SignedEntry | undefined; readonly after: SignedEntry },
  claims: Iterable<ClaimWithOwner>,
  {
    fenceOf,
    countVotes,
    mayMove = () => false,
  }: Pick<ClaimRankingRules, 'fenceOf' | 'countVotes'> & { mayMove?: (prefix: Prefix) => boolean },
): Violation[] {
  const { before, after } = change
  if (before?.body.kind !== 'record' || after.body.kind !== 'record') return []
  const { origin, claims: kept } = after.body
  const precedes = (owned: ClaimWithOwner, claim: SubnetClaim): boolean =>
    owned.origin !== origin &&
    overlaps(owned.claim.prefix, claim.prefix) &&
    // `owned` beats `claim` if it has more votes than `claim`, or if its fencing token is current and
    // `compareClaimsByPrecedence` ranks it first.
    (countVotes(owned) > countVotes({ origin, claim }) ||
      (owned.claim.fence >= fenceOf(owned.claim.prefix) &&
        compareClaimsByPrecedence(owned, { origin, claim }) < 0))
  return before.body.claims
    .filter((claim) => claim.state === 'confirmed')
    .filter(({ prefix }) => !kept.some((claim) => isConfirmed(claim, prefix)))
    .filter(
      (claim) =>
        claim.fence >= fenceOf(claim.prefix) &&
        !mayMove(claim.prefix) &&
        ![...claims].some((owned) => precedes(owned, claim)),
    )
    .map(({ prefix }) => violation('no-theft', host, `${prefix.text} was lost to nobody`))
}

const isConfirmed = (claim: SubnetClaim, { text }: Prefix): boolean =>
  claim.state === 'confirmed' && claim.prefix.text === text

/**
 * Checks that every host still has the subnet listed in `expectedSubnets`, and that all other hosts route that subnet
 * to it.
 */
export function checkSubnetsUnchanged(
  hosts: readonly HostSnapshot[],
  expectedSubnets: ReadonlyMap<NodeId, Prefix>,
): Violation[] {
  // For each host, collect the addresses in its subnet that a previous owner's containers still use. Unlike the rest
  // of the subnet, they are not routed to the host.
  const handedOver = new Map(hosts.map((host) => [host.id, addressesHandedOverBy(host)]))
  return hosts.flatMap((host) => {
    const own = expectedSubnets.get(host.id)
    const wrong: string[] = []
    const has = ({ prefix, state }: SubnetClaim) =>
      state === 'confirmed' && prefix.text === own?.text
    if (own && !host.ownRecord?.claims.some(has)) wrong.push(`it lost ${own.text}`)
    for (const other of hosts) {
      const theirs = other.id !== host.id && expectedSubnets.get(other.id)
      if (!theirs) continue
      const hops = other.ownRecord?.nextHops ?? []
      const inside = host.routes.filter(({ owned, prefix }) => owned && contains(theirs, prefix))
      const isRight = ({ prefix, target }: KernelRoute) =>
        handedOver.get(other.id)?.has(prefix.text) === true ||
        (prefix.text === theirs.text && isRouteToHost(target, hops))
      if (!inside.some(isRight)) wrong.push(`no route to ${theirs.text} of ${other.name}`)
      if (!inside.every(isRight)) wrong.push(`another route inside ${theirs.text} of ${other.name}`)
    }
    return wrong.map((what) => violation('theft', host, what))
  })
}

const addressesHandedOverBy = ({ id, ownRecord }: HostSnapshot): ReadonlySet<string> =>
  new Set(
    (ownRecord?.awarded ?? [])
      .filter(({ node }) => node !== id)
      .flatMap((award) =>
        [...addressesIn(award)].map((address) => singleAddressPrefix(address).text),
      ),
  )

/** Checks that every record that a node holds was really published by the record's origin. */
export class RecordAuthenticityChecker {
  readonly #published = new Map<NodeId, Set<string>>()
  /** The records already verified. Most records are the same from one check to the next. */
  readonly #verifiedRecords = new WeakSet<NodeRecord>()

  recordPublished({ body }: SignedEntry): void {
    const versions = this.#published.get(body.origin) ?? new Set()
    if (body.kind === 'record') versions.add(encodeAsString(body))
    this.#published.set(body.origin, versions)
  }

  violations(hosts: readonly HostSnapshot[]): Violation[] {
    return hosts.flatMap((host) =>
      host
        .view()
        .nodes.filter(({ record }) => !this.#isAuthentic(record))
        .map(({ record }) => violation('authentic', host, `${record.name} never said that`)),
    )
  }

  /**
   * True if the record was really published by the node that it names as its origin. Only simulated hosts are tracked,
   * so records of an attacker's fake nodes always pass.
   */
  #isAuthentic(record: NodeRecord): boolean {
    if (this.#verifiedRecords.has(record)) return true
    const isAuthentic = this.#published.get(record.origin)?.has(encodeAsString(record)) !== false
    if (isAuthentic) this.#verifiedRecords.add(record)
    return isAuthentic
  }
}

const encodeAsString = (record: NodeRecord): string =>
  Buffer.from(encodeEntryBody(record)).toString('latin1')

/** Checks that an agent removes none of its routes before it is in sync with the cluster. */
export function checkNoRouteRemovedBeforeSync(
  host: Pick<HostSnapshot, 'name'>,
  isInSync: boolean,
  changes: readonly RouteChange[],
): Violation[] {
  const removals = changes.filter(({ type }) => type === 'remove')
  return isInSync || removals.length === 0
    ? []
    : [violation('in-sync-gate', host, `${removals.length} routes removed before in-sync`)]
}

/** Checks that a node never publishes two different records with the same version, even if its process is killed. */
export class RecordVersionUniquenessChecker {
  readonly #hashes = new Map<string, string>()
  readonly #exempt = new Set<NodeId>()

  /**
   * Allows a node to publish different entries with the same version. That is expected when two processes use its
   * identity.
   */
  exempt(node: NodeId): void {
    this.#exempt.add(node)
  }

  isExempt(node: NodeId): boolean {
    return this.#exempt.has(node)
  }

  checkPublished(host: Pick<HostSnapshot, 'name'>, { body, hash }: SignedEntry): Violation[] {
    const { origin, kind, version } = body
    if (this.#exempt.has(origin)) return []
    // Skip evictions: tombstones that one node writes about another. Several evictions may legitimately have the same
    // version.
    if (body.kind === 'tombstone' && body.author !== origin) return []
    const key = `${origin} ${kind} ${version.incarnation}.${version.seqno}`
    const before = this.#hashes.get(key)
    this.#hashes.set(key, hash)
    return before === undefined || before === hash
      ? []
      : [
          violation(
            'versions',
            host,
            `two ${kind}s of version ${version.incarnation}.${version.seqno}`,
          ),
        ]
  }
}

function expectedRoutes(
  group: GroupOfConnectedHosts,
  host: HostSnapshot,
): Map<string, RouteTarget> {
  const expected = new Map<string, RouteTarget>()
  const aliens = host.routes.filter(({ owned }) => !owned)
  for (const { origin, claim, standing } of group.rankedClaims) {
    if (standing !== 'winner' || claim.state !== 'confirmed' || origin === host.id) continue
    const { prefix } = claim
    const target = expectedRouteTarget(host, group.recordOf(origin), prefix.family)
    if (!target || overlapsAlienRoute(prefix, aliens, host.config.pools)) continue
    const key = { prefix, metric: host.config.metric[prefix.family] }
    expected.set(
      formatRouteKey(key),
      group.isUnreachable(origin) ? { type: 'unreachable' } : target,
    )
  }
  for (const { prefix, target } of expectedPerContainerRoutes(group, host)) {
    expected.set(formatRouteKey({ prefix, metric: host.config.metric[prefix.family] }), target)
  }
  return expected
}

/**
 * True if another program's route on this host overlaps `prefix`. Routes that cover the cluster's whole address pool,
 * such as a default route, do not count.
 */
function overlapsAlienRoute(
  prefix: Prefix,
  aliens: readonly KernelRoute[],
  pools: readonly Pool[],
): boolean {
  const pool = pools.find((candidate) => contains(candidate.prefix, prefix))
  return aliens.some(
    (alien) => overlaps(alien.prefix, prefix) && !(pool && contains(alien.prefix, pool.prefix)),
  )
}

/** True if every subnet is claimed or excluded. */
function isPoolFull(
  pool: Pool,
  hosts: readonly HostSnapshot[],
  standings: readonly ResolvedClaim[],
): boolean {
  const count = subnetCount(pool)
  if (count > 65_536n) return false
  const taken = [
    ...standings.filter(({ standing }) => standing === 'winner').map(({ claim }) => claim.prefix),
    ...hosts.flatMap(({ ownRecord }) => ownRecord?.exclusions ?? []),
  ]
  for (let index = 0n; index < count; index += 1n) {
    const subnet = subnetAt(pool, index)
    if (!taken.some((prefix) => overlaps(prefix, subnet))) return false
  }
  return true
}

const winnersOf = (view: AgentView): string =>
  view.claims
    .filter(({ standing }) => standing === 'winner')
    .map(({ claim, origin }) => `${claim.prefix.text}@${origin}`)
    .sort()
    .join(' ')

function targetText(target: RouteTarget | undefined): string {
  if (!target) return 'nothing'
  if (target.type === 'tunnel')
    return `tunnel ${target.far.text} dev ${target.ifindex} mtu ${target.mtu}`
  return target.type === 'via'
    ? `via ${target.nextHop.text} dev ${target.ifindex} mtu ${target.mtu}`
    : target.type
}

const violation = (
  checker: string,
  host: Pick<HostSnapshot, 'name'>,
  message: string,
): Violation => ({
  checker,
  host: host.name,
  message,
})
