/** Tests the answers: results in each version's format, CHECK, GC, STATUS, and refusals by the agent. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { LeaseRefusalReason } from '../../../../src/core/addresses/lease.ts'
import {
  areLeasesUnreadable,
  findReadinessProblem,
  isFullyReady,
} from '../../../../src/core/addresses/readiness.ts'
import type { Problem } from '../../../../src/core/vocabulary/note.ts'
import type { AgentView } from '../../../../src/core/vocabulary/view.ts'
import {
  areDifferentNamespaces,
  isLeaseNewerThanCniCall,
} from '../../../../src/features/cni/wire/call-time.ts'
import { formatCniFailure, toCniFailure } from '../../../../src/features/cni/wire/failure.ts'
import { cniVersions } from '../../../../src/features/cni/wire/network-config.ts'
import { checkPrefixLengths } from '../../../../src/features/cni/wire/requested-addresses.ts'
import {
  checkAddressesStillOwned,
  checkAgainstPrevResult,
  formatCniAddResult,
  leasesToGarbageCollect,
} from '../../../../src/features/cni/wire/results.ts'
import { healthyView } from '../../../cli/fake-agent.ts'
import { makePool, parseAddressOrThrow, parsePrefixOrThrow } from '../../../core/fixtures.ts'
import {
  ipv4Lease,
  ipv6Lease,
  makeLease,
  makeNetworkConfig,
  makeParsedCniRequest,
  sampleBootId,
  sampleNetworkNamespace,
} from './calls.ts'

const result = (leases: Parameters<typeof formatCniAddResult>[0], fields: object): unknown =>
  JSON.parse(
    formatCniAddResult(leases, makeParsedCniRequest('add', makeNetworkConfig(fields)).conf),
  )

describe('the result of an ADD', () => {
  const routes = [
    { dst: '0.0.0.0/0', gw: '172.16.8.1' },
    { dst: '::/0', gw: 'fd00:10::1' },
  ]
  const ips = [
    { address: '172.16.8.5/22', gateway: '172.16.8.1' },
    { address: 'fd00:10::5/64', gateway: 'fd00:10::1' },
  ]
  const shapes = new Map<string, object>([
    ...['0.1.0', '0.2.0'].map((version): [string, object] => [
      version,
      {
        ip4: { ip: '172.16.8.5/22', gateway: '172.16.8.1', routes: routes.slice(0, 1) },
        ip6: { ip: 'fd00:10::5/64', gateway: 'fd00:10::1', routes: routes.slice(1) },
      },
    ]),
    ...['0.3.0', '0.3.1', '0.4.0'].map((version): [string, object] => [
      version,
      {
        ips: [
          { version: '4', ...ips[0] },
          { version: '6', ...ips[1] },
        ],
        routes,
      },
    ]),
    ...['1.0.0', '1.1.0'].map((version): [string, object] => [version, { ips, routes }]),
  ])

  for (const cniVersion of cniVersions) {
    it(`has the shape of ${cniVersion}`, () => {
      const dns = { nameservers: ['10.0.0.1'], domain: 'x', search: ['y'], options: ['z'] }
      assert.deepEqual(result([ipv4Lease, ipv6Lease], { cniVersion, dns }), {
        cniVersion,
        ...shapes.get(cniVersion),
        dns,
      })
    })
  }

  it('has one family if there is one, and no dns if none is configured', () => {
    assert.deepEqual(result([ipv4Lease], {}), {
      cniVersion: '1.1.0',
      ips: ips.slice(0, 1),
      routes: routes.slice(0, 1),
      dns: {},
    })
    assert.deepEqual(result([ipv6Lease], { cniVersion: '0.2.0' }), {
      cniVersion: '0.2.0',
      ip6: { ip: 'fd00:10::5/64', gateway: 'fd00:10::1', routes: routes.slice(1) },
      dns: {},
    })
  })

  it('has one default route for two addresses of a family', () => {
    const second = makeLease('172.16.8.6', '172.16.8.0/22')
    const { ips: all, routes: one } = result([ipv4Lease, second], {}) as {
      ips: object[]
      routes: object[]
    }
    assert.equal(all.length, 2)
    assert.deepEqual(one, routes.slice(0, 1))
  })

  it("has the configuration's routes if it has some, or none", () => {
    const own = [
      { dst: '10.0.0.0/8', mtu: 1_400, advmss: 1_360, priority: 50, table: 7, scope: 253 },
      { dst: 'fd00::/8', gw: 'fd00:10::1' },
    ]
    const withRoutes = (cniVersion: string, list: object[]) =>
      result([ipv4Lease, ipv6Lease], { cniVersion, ipam: { type: 'x', routes: list } }) as {
        routes: object[]
        ip4: { routes: object[] }
        ip6: { routes: object[] }
      }
    assert.deepEqual(withRoutes('1.1.0', own).routes, own)
    assert.deepEqual(withRoutes('1.1.0', []).routes, [])
    assert.deepEqual(withRoutes('0.2.0', own).ip4.routes, own.slice(0, 1))
    assert.deepEqual(withRoutes('0.2.0', own).ip6.routes, own.slice(1))
  })

  it('is one line', () =>
    assert.match(formatCniAddResult([ipv4Lease], makeParsedCniRequest('add').conf), /^[^\n]+\n$/))
})

describe('the prefix length of a requested address', () => {
  const subnets = [parsePrefixOrThrow('172.16.8.0/22'), parsePrefixOrThrow('fd00:10::/64')]
  const asked = (address: string, length?: number) => [
    { address: parseAddressOrThrow(address), length },
  ]

  it("may be the subnet's, a host's or missing", () => {
    for (const length of [22, 32, undefined]) {
      assert.equal(checkPrefixLengths(asked('172.16.8.5', length), subnets), undefined)
    }
    assert.equal(checkPrefixLengths(asked('fd00:10::5', 64), subnets), undefined)
    assert.match(
      checkPrefixLengths(asked('172.16.8.5', 24), subnets)?.message ?? '',
      /\/24.*write \/22/,
    )
  })

  it("is not checked here if the address is in none of the agent's subnets", () => {
    assert.equal(checkPrefixLengths(asked('10.0.0.1', 24), subnets), undefined)
  })
})

describe('CHECK', () => {
  it("accepts what is leased and reported, and other plugins' addresses besides", () => {
    const previous = [ipv4Lease.address, ipv6Lease.address, parseAddressOrThrow('10.0.0.1')]
    assert.equal(checkAgainstPrevResult([ipv4Lease, ipv6Lease], previous), undefined)
    assert.equal(checkAgainstPrevResult([ipv4Lease], undefined), undefined)
  })

  it('finds an address lost to another container after a partition, but no kept one', () => {
    const kept = [
      { lease: ipv4Lease, lostTo: '' },
      { lease: ipv6Lease, lostTo: 'h7' },
    ]
    assert.equal(checkAddressesStillOwned([ipv4Lease], { kept }), undefined)
    const loss = checkAddressesStillOwned([ipv4Lease, ipv6Lease], { kept })
    assert.equal(loss?.kind, 'leaseDiffers')
    assert.match(loss?.message ?? '', /^fd00:10::5 is lost to a container of h7: recreate/)
  })

  it('finds addresses that are not leased, not reported, or reported but not leased', () => {
    assert.match(
      checkAgainstPrevResult([], [ipv4Lease.address])?.message ?? '',
      /^no address is leased/,
    )
    assert.match(
      checkAgainstPrevResult([ipv4Lease, ipv6Lease], [ipv4Lease.address])?.message ?? '',
      /^fd00:10::5 is leased.*lacks/,
    )
    const another = parseAddressOrThrow('172.16.8.9')
    assert.match(
      checkAgainstPrevResult([ipv4Lease], [ipv4Lease.address, another])?.message ?? '',
      /172\.16\.8\.9.*not leased/,
    )
  })
})

describe('GC', () => {
  const at = (id: string, more: object = {}) =>
    makeLease('172.16.8.5', '172.16.8.0/22', {
      attachment: { door: 'cni', network: 'net', id, ifname: 'eth0', ...more },
    })
  const leases = [
    at('a'),
    at('b'),
    at('a', { ifname: 'net1' }),
    at('c', { network: 'other' }),
    at('d', { door: 'docker' }),
    at('e', { door: 'manual' }),
  ]
  const now = { bootId: sampleBootId, uptimeMs: 60_000, wallMs: 1_000_000 }
  const call = { bootId: sampleBootId, uptimeMs: 59_000 }
  const found = (valid: ReadonlySet<string> | undefined) =>
    leasesToGarbageCollect({ network: 'net', valid }, leases, call, now).map(
      ({ attachment: { id, ifname } }) => `${id} ${ifname}`,
    )

  it('finds invalid leases of its network that came through CNI', () => {
    assert.deepEqual(found(new Set(['a\0eth0'])), ['b eth0', 'a net1'])
    assert.deepEqual(found(new Set()), ['a eth0', 'b eth0', 'a net1'])
  })

  it('finds nothing if the runtime sends no list', () => assert.deepEqual(found(undefined), []))

  it('keeps leases that are newer than the list', () => {
    const late = makeLease('172.16.8.5', '172.16.8.0/22', { sinceMs: 999_900 })
    assert.deepEqual(
      leasesToGarbageCollect({ network: 'net', valid: new Set() }, [late], call, now),
      [],
    )
  })
})

describe('the time of a call', () => {
  const now = { bootId: sampleBootId, uptimeMs: 60_000, wallMs: 1_000_000 }
  const since = (sinceMs: number) => makeLease('172.16.8.5', '172.16.8.0/22', { sinceMs })

  it('says whether a lease is newer', () => {
    const call = { bootId: sampleBootId, uptimeMs: 50_000 }
    assert.equal(isLeaseNewerThanCniCall(since(989_000), call, now), false)
    assert.equal(
      isLeaseNewerThanCniCall(since(990_010), call, now),
      false,
      'as exact as the clocks are',
    )
    assert.equal(isLeaseNewerThanCniCall(since(990_100), call, now), true)
  })

  it('is before everything if it is from another boot or unknown', () => {
    for (const other of ['', 'another']) {
      assert.equal(
        isLeaseNewerThanCniCall(since(0), { bootId: other, uptimeMs: 60_000 }, now),
        true,
      )
    }
  })

  it('does not affect whether two namespaces are the same', () => {
    assert.equal(
      areDifferentNamespaces(sampleNetworkNamespace, {
        ...sampleNetworkNamespace,
        path: '/elsewhere',
      }),
      false,
    )
    assert.equal(
      areDifferentNamespaces(sampleNetworkNamespace, { ...sampleNetworkNamespace, inode: '' }),
      false,
      'unknown',
    )
    assert.equal(
      areDifferentNamespaces(sampleNetworkNamespace, { ...sampleNetworkNamespace, inode: '4:1' }),
      true,
    )
    assert.equal(
      areDifferentNamespaces(sampleNetworkNamespace, {
        ...sampleNetworkNamespace,
        bootId: 'another',
      }),
      true,
    )
  })
})

describe('STATUS', () => {
  const healthy = healthyView()
  const [subnet] = healthy.ipam.subnets
  const view = (more: Partial<AgentView>): AgentView => ({ ...healthy, ...more })
  const ipam = (subnets: AgentView['ipam']['subnets']) =>
    view({ ipam: { ...healthy.ipam, subnets } })
  const ofProblem = (problem: Problem) => view({ problems: [problem] })
  const dual = { ...healthy.own, pools: [...healthy.own.pools, makePool('fd00::/48', 64)] }
  type Word = 'well' | 'passes' | 'lasts'
  const wordOf = (seen: AgentView): Word => {
    const found = findReadinessProblem(seen)
    return found ? (found.isTemporary ? 'passes' : 'lasts') : 'well'
  }

  /** The last value says whether a runtime that has no network yet should use this one. */
  const cases: readonly (readonly [string, AgentView, Word, boolean])[] = [
    ['all is well', healthy, 'well', true],
    ['something else is wrong', ofProblem({ code: 'joined-alone', waitedMs: 1 }), 'well', true],
    ['all is held', ipam(subnet ? [{ ...subnet, free: 0n, resting: 0 }] : []), 'well', true],
    ['one family has no subnet', view({ own: dual }), 'well', false],
    ['forwarding is off', ofProblem({ code: 'forwarding-off', error: 'y' }), 'well', false],
    ['routes are purged', view({ phase: 'purged' }), 'well', false],
    ['an agent joins again', { ...ipam([]), phase: 'joining' }, 'passes', false],
    ['the disk is slow', ofProblem({ code: 'leases-slow' }), 'passes', false],
    ['the disk is full', ofProblem({ code: 'leases-unwritable', reason: 'x' }), 'passes', false],
    [
      'there is no bridge',
      ofProblem({ code: 'bridge-failed', name: 'x', error: 'y' }),
      'passes',
      false,
    ],
    [
      'leases cannot be read',
      ofProblem({ code: 'leases-unreadable', reason: 'x' }),
      'lasts',
      false,
    ],
    [
      'there is neither subnet nor claim',
      { ...ipam([]), own: { ...healthy.own, claims: [] } },
      'lasts',
      false,
    ],
    ['the node has left', view({ phase: 'left' }), 'lasts', false],
  ]
  for (const [what, seen, word, serves] of cases) {
    it(`${word} if ${what}`, () =>
      assert.deepEqual([wordOf(seen), isFullyReady(seen)], [word, serves]))
  }

  it('reports what CHECK cannot know', () => {
    assert.equal(areLeasesUnreadable(healthy), false)
    assert.equal(areLeasesUnreadable(ofProblem({ code: 'leases-unreadable', reason: 'x' })), true)
  })
})

describe('a refusal by the agent', () => {
  const codes: readonly (readonly [LeaseRefusalReason | 'stopping', number])[] = [
    ['no-subnet', 11],
    ['exhausted', 11],
    ['address-taken', 11],
    ['address-outside', 7],
    ['address-unusable', 7],
    ['other-address', 7],
    ['leases-unwritable', 11],
    ['leases-slow', 11],
    ['leases-unreadable', 11],
    ['stopping', 11],
  ]
  for (const [code, expected] of codes) {
    it(`${code}: ${expected}`, () => {
      const failure = toCniFailure({ code, message: 'why' })
      assert.deepEqual(JSON.parse(formatCniFailure(failure, '0.4.0')), {
        cniVersion: '0.4.0',
        code: expected,
        msg: 'why',
      })
    })
  }
})
