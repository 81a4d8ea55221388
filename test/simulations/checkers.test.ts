/** Gives every checker a small world with one fault, which it must find. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../simulations/parse-or-throw.ts'
import {
  checkClaimsDoNotOverlap,
  checkClaimWasLostFairly,
  checkEveryNodeHasClaim,
  checkForeignRoutesUnchanged,
  checkNoActivity,
  checkNodesAgree,
  checkNoRouteRemovedBeforeSync,
  checkRouteConvergence,
} from '../../simulations/sim/checkers.ts'
import type { GroupOfConnectedHosts, HostSnapshot } from '../../simulations/sim/observed.ts'
import type { Scenario } from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import { type ClaimWithOwner, resolveClaims } from '../../src/core/claims/prefix-ownership.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { NodeId, NodeRecord, SignedEntry, SubnetClaim } from '../../src/core/records/record.ts'
import type { AgentView } from '../../src/core/vocabulary/view.ts'

const pool = { prefix: parsePrefixOrThrow('172.16.0.0/21'), subnetLength: 22 }
const subnets = ['172.16.0.0/22', '172.16.4.0/22'] as const

interface Sketch {
  readonly claims?: readonly SubnetClaim[]
  readonly routes?: readonly KernelRoute[]
  readonly planted?: readonly KernelRoute[]
  readonly root?: string
  /** Origins of the winners in its view. */
  readonly winners?: readonly ClaimWithOwner[]
}

/** Creates two hosts, `a` and `b`, as the sketches describe them. */
function island(a: Sketch, b: Sketch): GroupOfConnectedHosts {
  const hosts = [observed('a', a), observed('b', b)]
  const claims = hosts.flatMap(({ id, ownRecord }) =>
    (ownRecord?.claims ?? []).map((claim) => ({ origin: id, claim })),
  )
  return {
    hosts,
    rankedClaims: resolveClaims(claims, {
      fenceOf: () => 0,
      isPoolSubnet: () => true,
      isPinned: () => false,
      isProtected: () => false,
      countVotes: () => 0,
    }),
    records: hosts.flatMap(({ ownRecord }) => ownRecord ?? []),
    nodesUsingLostSubnets: [],
    recordOf: (origin) => hosts.find(({ id }) => id === origin)?.ownRecord,
    isUnreachable: () => false,
    isAttackerPrefix: () => false,
  }
}

function observed(name: string, sketch: Sketch): HostSnapshot {
  const id = name as NodeId
  const ownRecord = record(id, sketch.claims ?? [])
  const claims = (sketch.winners ?? []).map(({ origin, claim }) => ({
    origin,
    claim,
    name: origin,
    standing: 'winner' as const,
    lost: undefined,
    own: origin === id,
  }))
  return {
    name,
    id,
    config: { pools: [pool], metric: { 4: 0, 6: 1024 } },
    ownRecord,
    routes: sketch.routes ?? [],
    uplinkIfindex: 2,
    tunnelIfindex: 0,
    bridgeIfindex: 3,
    leases: [],
    alienRoutes: sketch.planted ?? [],
    view: () => ({ root: sketch.root ?? 'same', claims, kept: [] }) as unknown as AgentView,
  }
}

const record = (origin: NodeId, claims: readonly SubnetClaim[]): NodeRecord => ({
  kind: 'record',
  origin,
  cluster: 'test',
  version: { incarnation: 1, seqno: 1 },
  name: origin,
  bootedAtMs: 0,
  nextHops: [hopOf(origin)],
  addresses: [],
  pools: [pool],
  claims,
  extras: [],
  exclusions: [],
  witnessed: [],
  observed: [],
  kept: [],
  awarded: [],
  draining: false,
  software: 'test',
  lists: [],
})

const hopOf = (origin: string) =>
  parseAddressOrThrow(origin === 'a' ? '192.168.0.1' : '192.168.0.2')

const claim = (text: string, confirmedAtMs = 1): SubnetClaim => ({
  prefix: parsePrefixOrThrow(text),
  fence: 0,
  state: confirmedAtMs > 0 ? 'confirmed' : 'tentative',
  used: false,
  confirmedAtMs,
})

const route = (text: string, to: 'a' | 'b', owned = true): KernelRoute => ({
  prefix: parsePrefixOrThrow(text),
  metric: 0,
  target: { type: 'via', nextHop: hopOf(to), ifindex: 2 },
  owned,
})

const entry = (body: NodeRecord): SignedEntry => ({ body, envelope: new Uint8Array(), hash: '' })

const [first, second] = subnets
const good = [
  { claims: [claim(first)], routes: [route(second, 'b')] },
  { claims: [claim(second)], routes: [route(first, 'a')] },
] as const satisfies readonly Sketch[]

const messages = (violations: readonly { message: string }[]): string =>
  violations.map(({ message }) => message).join('; ')

describe('checkers', () => {
  it('accept two healthy hosts', () => {
    const world = island(...good)
    for (const check of [
      checkNodesAgree,
      checkClaimsDoNotOverlap,
      checkEveryNodeHasClaim,
      checkRouteConvergence,
    ]) {
      assert.deepEqual(check(world), [], check.name)
    }
    assert.deepEqual(checkForeignRoutesUnchanged(world.hosts), [])
  })

  it('agreement finds a differing digest, and differing winners under one digest', () => {
    assert.match(
      messages(checkNodesAgree(island(good[0], { ...good[1], root: 'other' }))),
      /root other/,
    )
    const winners: ClaimWithOwner[] = [{ origin: 'a' as NodeId, claim: claim(first) }]
    assert.match(
      messages(checkNodesAgree(island(good[0], { ...good[1], winners }))),
      /other winners/,
    )
  })

  it('uniqueness finds two confirmed claims that overlap', () => {
    const both = island({ claims: [claim(first)] }, { claims: [claim(first, 2)] })
    assert.match(messages(checkClaimsDoNotOverlap(both)), /172\.16\.0\.0\/22 is also/)
    const inside = island({ claims: [claim('172.16.0.0/21')] }, { claims: [claim(second)] })
    assert.equal(checkClaimsDoNotOverlap(inside).length, 1)
  })

  it('claiming finds a tentative claim, and a missing one if a subnet is free', () => {
    assert.match(
      messages(checkEveryNodeHasClaim(island({ claims: [claim(first, 0)] }, good[1]))),
      /still tentative/,
    )
    assert.match(messages(checkEveryNodeHasClaim(island({}, good[1]))), /has free subnets/)
  })

  it('claiming accepts a node that finds the pool full', () => {
    const whole = island(...good)
    const third = observed('c', {})
    assert.deepEqual(checkEveryNodeHasClaim({ ...whole, hosts: [...whole.hosts, third] }), [])
  })

  it('convergence finds a missing route, an extra one, and one that leads elsewhere', () => {
    const [a, b] = good
    assert.match(
      messages(checkRouteConvergence(island({ ...a, routes: [] }, b))),
      /172\.16\.4\.0.*is missing/,
    )
    const many = { ...a, routes: [...a.routes, route('172.16.8.0/22', 'b')] }
    assert.match(messages(checkRouteConvergence(island(many, b))), /172\.16\.8\.0.*is too many/)
    const astray = { ...a, routes: [route(second, 'a')] }
    assert.match(messages(checkRouteConvergence(island(astray, b))), /leads elsewhere/)
  })

  it('convergence expects no route if an alien is in the way', () => {
    const [a, b] = good
    const blocked = { ...a, routes: [route(second, 'a', false)] }
    assert.deepEqual(checkRouteConvergence(island(blocked, b)), [])
  })

  it('aliens finds an alien that was removed, changed, or made ours', () => {
    const planted = [route('172.17.0.0/16', 'a', false)]
    for (const routes of [
      [],
      [route('172.17.0.0/16', 'b', false)],
      [route('172.17.0.0/16', 'a', true)],
    ]) {
      assert.equal(checkForeignRoutesUnchanged([observed('a', { planted, routes })]).length, 1)
    }
  })

  it('quiet finds a counter that moved', () => {
    const before = { kernelWrites: 1, published: 2, gossip: 3 }
    assert.match(
      messages(checkNoActivity('x', before, { ...before, gossip: 4 })),
      /gossip went from 3 to 4/,
    )
    assert.deepEqual(checkNoActivity('x', before, before), [])
  })

  it('no-theft finds a confirmed claim that was given up for nobody', () => {
    const a = 'a' as NodeId
    const change = {
      before: entry(record(a, [claim(first, 1_700_000_000_005)])),
      after: entry(record(a, [claim(second, 0)])),
    }
    const later: ClaimWithOwner = { origin: 'b' as NodeId, claim: claim(first, 1_700_000_000_006) }
    const earlier: ClaimWithOwner = {
      origin: 'b' as NodeId,
      claim: claim(first, 1_700_000_000_004),
    }
    const none = { fenceOf: () => 0, countVotes: () => 0 }
    const seen = { ...none, countVotes: ({ origin }: ClaimWithOwner) => (origin === a ? 0 : 2) }
    assert.deepEqual(checkClaimWasLostFairly({ name: 'a' }, change, [later], seen), [])
    assert.equal(checkClaimWasLostFairly({ name: 'a' }, change, [], none).length, 1)
    assert.equal(checkClaimWasLostFairly({ name: 'a' }, change, [later], none).length, 1)
    assert.deepEqual(checkClaimWasLostFairly({ name: 'a' }, change, [earlier], none), [])
    assert.deepEqual(
      checkClaimWasLostFairly({ name: 'a' }, change, [], { ...none, fenceOf: () => 1 }),
      [],
    )
  })

  it('in-sync-gate finds a removal before in-sync', () => {
    const removal = { type: 'remove', key: route(first, 'a') } as const
    assert.equal(checkNoRouteRemovedBeforeSync({ name: 'a' }, false, [removal]).length, 1)
    assert.deepEqual(checkNoRouteRemovedBeforeSync({ name: 'a' }, true, [removal]), [])
  })
})

describe('a swarm', () => {
  const broken = (run: Scenario['run']): Scenario => ({
    name: 'broken',
    guarantee: 'something is broken by hand',
    nodesMin: 1,
    seeds: () => [0],
    pool: () => ({ prefix: parsePrefixOrThrow('172.16.0.0/12'), subnetLength: 22 }),
    run,
  })
  const checkersOf = (play: Scenario['run']): string[] => {
    const { violations } = simulate({ scenario: broken(play), nodes: 3, seed: 1 })
    return [...new Set(violations.map(({ checker }) => checker))]
  }

  it('reports hosts that do not run', () => {
    const found = checkersOf((cluster) => {
      cluster.start(cluster.hosts, 0)
      cluster.settle('before')
      cluster.host(1).crash()
      cluster.settle('after', 1_000)
    })
    assert.deepEqual(found, ['running'])
  })

  it('reports that it is not quiet', () => {
    const found = checkersOf((cluster) => {
      cluster.start(cluster.hosts, 0)
      cluster.settle('before')
      cluster.world.after(20_000, () => {
        const route = cluster.host(0).kernel.routes.find(({ owned }) => owned)
        if (route) cluster.host(0).kernel.removeRoute(route)
      })
      cluster.monitor.expectNoActivity('disturbed')
    })
    assert.deepEqual(found, ['quiet'])
  })

  it('reports an alien that somebody removed', () => {
    const found = checkersOf((cluster) => {
      const alien = {
        prefix: parsePrefixOrThrow('172.20.0.0/16'),
        metric: 0,
        target: { type: 'other', ifindex: 2, text: '' },
      } as const
      cluster.addAlienRoute(cluster.host(0), alien)
      cluster.start(cluster.hosts, 0)
      cluster.settle('before')
      cluster.host(0).kernel.removeRoute(alien)
      cluster.monitor.expectNoActivity('after')
    })
    assert.ok(found.includes('aliens'), found.join(', '))
  })
})
