/** Tests service addresses in the whole agent: who gets which, for how long, and where they lead. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type NodeRecord, recordUnlessTombstone } from '../../../../src/core/records/record.ts'
import { createStateMachine as createDormant } from '../../../../src/features/services/core/lazy-services-loader.ts'
import type { ConntrackFlow } from '../../../../src/features/services/core/stale-flows.ts'
import { servicesTable } from '../../../../src/features/services/core/table.ts'
import type { TestCluster, TestHost } from '../../../core/agent/harness.ts'
import {
  makeClaim,
  makeListHeader,
  makePool,
  makeRecord,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../../../core/fixtures.ts'
import { readStoredListLines } from '../../../core/lists/stored-lines.ts'
import {
  collidingServiceNames,
  createStateMachine,
  dnatTargetsForAddress,
  runContainer,
  serviceAddressSeenBy,
  serviceProblemsOf,
  startCluster,
} from './hosts.ts'

const hourMs = 3_600_000
/** Nothing else needs to happen often while hours pass. */
const slow = {
  timing: { antiEntropyMs: hourMs, watchMs: hourMs, resyncMs: hourMs, leakMs: hourMs },
}
const passHours = (cluster: TestCluster, hours: number): void => {
  for (let left = hours * 4; left > 0; left -= 1) cluster.advance(hourMs / 4)
}
const stranger = testNode(77)

function receive(
  cluster: TestCluster,
  host: TestHost,
  list: string,
  more: Partial<NodeRecord> = {},
): void {
  const version = { incarnation: 1, seqno: Math.round(cluster.now) }
  const lists = [makeListHeader('services', list)]
  const record = makeRecord(stranger, {
    claims: [makeClaim('172.20.0.0/22')],
    version,
    lists,
    ...more,
  })
  host.receive(stranger.signer(record))
  cluster.advance(100)
}

describe('the address of a service', () => {
  it('is the same on all hosts, which exclude its block and route that to the bridge', () => {
    const [cluster, a, b, c] = startCluster(3)
    const containers = [
      runContainer(cluster, a, 'api.shop'),
      runContainer(cluster, b, 'api.shop'),
    ].map(({ address }) => address)
    cluster.advance(5_000)
    const address = serviceAddressSeenBy(a, 'api.shop')
    assert.match(address ?? '', /^172\.31\.(19[2-9]|2\d\d)\./)
    for (const host of [a, b, c]) {
      assert.deepEqual(dnatTargetsForAddress(host, address), containers.sort())
      assert.deepEqual(
        host.agent.view().own.exclusions.map(({ text }) => text),
        ['172.31.192.0/18'],
      )
      assert.ok(host.routes.includes('172.31.192.0/18'))
      assert.deepEqual(host.agent.view().problems, [])
      assert.ok(host.agent.view().convergence.converged)
    }
  })

  it('stays through a restart, a move and the leave of its host, although its name would give another', () => {
    const [cluster, a, b, c] = startCluster(3)
    const [first = '', second = ''] = collidingServiceNames(2)
    const earlier = runContainer(cluster, a, first)
    const later = runContainer(cluster, c, second)
    const address = serviceAddressSeenBy(a, second)
    assert.notEqual(address, serviceAddressSeenBy(a, first))
    earlier.stop()
    a.push({ type: 'service-forgotten', name: first })
    later.stop()
    c.restart()
    cluster.connectAll()
    cluster.advance(5_000)
    c.command({ type: 'leave' })
    cluster.advance(5_000)
    assert.equal(serviceAddressSeenBy(b, first), undefined)
    const moved = runContainer(cluster, b, second)
    assert.deepEqual(dnatTargetsForAddress(a, address), [moved.address])
  })

  it('stays for a day after the last container, and then leaves nothing', () => {
    const [cluster, a] = startCluster(1, slow)
    runContainer(cluster, a, 'api.shop').stop()
    passHours(cluster, 12)
    a.restart()
    passHours(cluster, 11.75)
    assert.deepEqual(dnatTargetsForAddress(a, serviceAddressSeenBy(a, 'api.shop') ?? 'none'), [])
    passHours(cluster, 0.5)
    assert.equal(a.desiredStates(servicesTable).at(-1), undefined)
    assert.deepEqual([a.routes, a.agent.view().own.exclusions, serviceProblemsOf(a)], [[], [], []])
  })

  it('is remembered for the last hundred services that have ended, however many there were', () => {
    const [cluster, a, b] = startCluster(2, slow)
    for (let number = 0; number < 150; number += 1) {
      runContainer(cluster, a, `preview${number}.shop`).stop()
      cluster.advance(1_000)
    }
    passHours(cluster, 0.25)
    assert.deepEqual(
      [a, b].map(({ agent }) => agent.view().services?.size),
      [100, 100],
    )
    assert.equal(serviceAddressSeenBy(b, 'preview49.shop'), undefined)
    assert.ok(serviceAddressSeenBy(b, 'preview50.shop'))
  })

  it('is remembered for more if their containers have stopped together, while they may be replaced', () => {
    const [cluster, a] = startCluster(1, slow)
    const all = Array.from({ length: 150 }, (_, number) =>
      runContainer(cluster, a, `api${number}.shop`),
    )
    for (const each of all) each.stop()
    cluster.advance(5_000)
    a.restart()
    cluster.advance(300_000)
    assert.equal(a.agent.view().services?.size, 150)
    passHours(cluster, 0.25)
    assert.equal(a.agent.view().services?.size, 100)
  })

  it('is soon left to the hosts that still have containers', () => {
    const [cluster, a, b] = startCluster(2, slow)
    runContainer(cluster, b, 'api.shop')
    runContainer(cluster, a, 'api.shop').stop()
    cluster.advance(2_000)
    const listed = () => readStoredListLines(a, a, 'services').join()
    assert.match(listed(), /^api\/shop @/)
    passHours(cluster, 0.25)
    assert.equal(listed(), '')
  })

  it('stays with the older of two services after a split, whichever name comes first', () => {
    for (const [older = '', younger = ''] of [
      collidingServiceNames(2),
      collidingServiceNames(2).reverse(),
    ]) {
      const [cluster, a, b] = startCluster(2)
      cluster.cutLink(a, b)
      const first = runContainer(cluster, b, older)
      cluster.advance(10_000)
      const second = runContainer(cluster, a, younger)
      const address = serviceAddressSeenBy(b, older)
      assert.equal(serviceAddressSeenBy(a, younger), address)
      cluster.connectAll()
      cluster.advance(20_000)
      for (const host of [a, b]) {
        assert.deepEqual(dnatTargetsForAddress(host, address), [first.address])
        assert.deepEqual(dnatTargetsForAddress(host, serviceAddressSeenBy(host, younger)), [
          second.address,
        ])
      }
    }
  })

  it('is not taken by a label while its service has containers, even from a host whose clock is behind', () => {
    const [cluster, a] = startCluster(1)
    const running = 'db/old =172.24.0.10,99999999999\ndb/old,172.20.0.5 #db +172.20.0.5'
    receive(cluster, a, running)
    const own = runContainer(cluster, a, 'db.new', { address: '172.24.0.10' })
    assert.deepEqual(dnatTargetsForAddress(a, '172.24.0.10'), ['172.20.0.5'])
    assert.match(
      JSON.stringify(serviceProblemsOf(a)),
      /"container":"new-db-1".*the service db.old has it/,
    )
    const ended = makeListHeader('services', 'db/old =172.24.0.10,99999999999 ~1', running)
    receive(cluster, a, '', { lists: [ended] })
    assert.deepEqual(dnatTargetsForAddress(a, '172.24.0.10'), [own.address])
  })

  it('stays with its owner through an update, and goes to a refused rival only ten minutes after the last container', () => {
    const [cluster, a, b] = startCluster(2, slow)
    const pinned = { address: '172.24.0.10' }
    const targets = () => [a, b].map((host) => dnatTargetsForAddress(host, pinned.address))
    const old = runContainer(cluster, a, 'db.shop', pinned)
    const rival = runContainer(cluster, b, 'db.blog', pinned)
    old.stop()
    cluster.advance(5_000)
    assert.deepEqual(targets(), [[], []])
    b.restart()
    cluster.connectAll()
    cluster.advance(300_000)
    assert.deepEqual(targets(), [[], []])
    assert.match(JSON.stringify(serviceProblemsOf(b)), /db.shop keeps it for 10 minutes/)
    const updated = runContainer(cluster, a, 'db.shop', pinned)
    assert.deepEqual(targets(), [[updated.address], [updated.address]])
    updated.stop()
    cluster.advance(590_000)
    assert.deepEqual(targets(), [[], []])
    cluster.advance(60_000)
    assert.deepEqual(targets(), [[rival.address], [rival.address]])
  })

  it('goes at once to a service that replaces its owner under another name', () => {
    const [cluster, a, b] = startCluster(2)
    runContainer(cluster, a, 'db.old', { address: '172.24.0.10' }).stop()
    const renamed = runContainer(cluster, b, 'db.new', { address: '172.24.0.10' })
    assert.deepEqual(dnatTargetsForAddress(a, '172.24.0.10'), [renamed.address])
    renamed.stop()
    const moved = runContainer(cluster, a, 'db.new', { address: '172.24.0.10' })
    assert.deepEqual(dnatTargetsForAddress(a, '172.24.0.10'), [moved.address])
  })

  it('follows a changed label once the containers with the old one have gone', () => {
    const [cluster, a, b] = startCluster(2)
    runContainer(cluster, a, 'db.shop')
    const old = runContainer(cluster, a, 'db.shop', { address: '172.24.0.10' })
    runContainer(cluster, b, 'db.shop', { address: '172.24.0.11' })
    cluster.advance(1_000)
    assert.equal(dnatTargetsForAddress(b, '172.24.0.10')?.length, 3)
    assert.match(
      JSON.stringify(serviceProblemsOf(b)),
      /an older container of that service asks for 172.24.0.10/,
    )
    old.stop()
    cluster.advance(1_000)
    assert.deepEqual(
      [
        dnatTargetsForAddress(a, '172.24.0.10'),
        dnatTargetsForAddress(a, '172.24.0.11')?.length,
        serviceProblemsOf(b),
      ],
      [undefined, 2, []],
    )
  })

  it('moves out of a subnet that a host has taken, whose containers are then not refused', () => {
    const [cluster, a] = startCluster(1)
    const own = runContainer(cluster, a, 'api.shop')
    const before = parseAddressOrThrow(serviceAddressSeenBy(a, 'api.shop') ?? '')
    const subnet = `172.31.${Number((before.value >> 8n) & 0xfcn)}.0/22`
    receive(cluster, a, '', { claims: [makeClaim(subnet)] })
    assert.equal(dnatTargetsForAddress(a, before.text), undefined)
    assert.deepEqual(dnatTargetsForAddress(a, serviceAddressSeenBy(a, 'api.shop')), [own.address])
    assert.ok(!a.routes.includes('172.31.192.0/18'))
  })

  it("avoids other hosts' networks", () => {
    const [cluster, a] = startCluster(1)
    receive(cluster, a, '', { exclusions: [parsePrefixOrThrow('172.31.0.0/16')] })
    runContainer(cluster, a, 'api.shop')
    assert.match(serviceAddressSeenBy(a, 'api.shop') ?? '', /^172\.30\.(19[2-9]|2\d\d)\./)
  })

  it('stays when the pool is widened', () => {
    const [cluster, a] = startCluster(1, { pools: [makePool('10.48.0.0/13', 22)] })
    const own = runContainer(cluster, a, 'api.shop')
    const address = serviceAddressSeenBy(a, 'api.shop')
    a.restart({ pools: [makePool('10.48.0.0/12', 22)] })
    cluster.advance(5_000)
    assert.deepEqual(
      [serviceAddressSeenBy(a, 'api.shop'), dnatTargetsForAddress(a, address)],
      [address, [own.address]],
    )
  })

  it('is reported as missing if hosts hold the whole pool', () => {
    const [cluster, a] = startCluster(2, { pools: [makePool('10.48.0.0/23', 24)] })
    runContainer(cluster, a, 'api.shop')
    assert.match(JSON.stringify(serviceProblemsOf(a)), /has no subnet left/)
  })
})

describe('the containers of a service', () => {
  it('get connections only while their runtime and their port say that they are ready', () => {
    const [cluster, a, b] = startCluster(2)
    const own = runContainer(cluster, a, 'api.shop', { check: '8080' })
    const targets = () => dnatTargetsForAddress(b, serviceAddressSeenBy(b, 'api.shop'))
    assert.deepEqual(targets(), [])
    assert.match(
      JSON.stringify(serviceProblemsOf(b)),
      /shop-api-1 on .* \(it accepts no connections on port 8080\)/,
    )
    const [check] = a.featureEffects('check-ports').at(-1)?.checks ?? []
    a.push({ type: 'ports-checked', open: new Map([[check?.key ?? '', true]]) })
    cluster.advance(1_000)
    assert.deepEqual(targets(), [own.address])
    for (const state of ['starting', 'unhealthy', 'paused', 'stopping', 'one-off'] as const) {
      own.updateWorkload({ state })
      assert.deepEqual(targets(), [], state)
      own.updateWorkload({})
      cluster.advance(1_000)
      assert.deepEqual(targets(), [own.address])
    }
    const written = b.desiredStates(servicesTable).length
    a.restart()
    cluster.connectAll()
    cluster.advance(5_000)
    assert.equal(
      b.desiredStates(servicesTable).length,
      written,
      'a check that has not run yet changes nothing',
    )
  })

  it('leave at once, however many have just started', () => {
    const [cluster, a, b] = startCluster(2)
    const [first] = Array.from({ length: 12 }, () => runContainer(cluster, a, 'api.shop'))
    first?.updateWorkload({ state: 'stopping' })
    assert.equal(dnatTargetsForAddress(b, serviceAddressSeenBy(b, 'api.shop'))?.length, 11)
  })

  it('count while only their agent is down, and keep their connections for a while after their host', () => {
    const [cluster, a, b] = startCluster(2)
    const own = runContainer(cluster, b, 'api.shop')
    const address = parseAddressOrThrow(serviceAddressSeenBy(a, 'api.shop') ?? '')
    const isStale = (more: Partial<ConntrackFlow>) =>
      a
        .featureEffects('remove-stale-flows')
        .at(-1)
        ?.isStale(4, {
          protocol: 6,
          hasSeenReply: true,
          ...more,
          original: { from: 1n, to: address.value },
          reply: { from: parseAddressOrThrow(own.address).value, to: 1n },
        })
    const stale = () => [{}, { hasSeenReply: false }, { protocol: 17 }].map(isStale)
    b.kill()
    cluster.advance(10_000)
    assert.deepEqual(
      [dnatTargetsForAddress(a, address.text), stale()],
      [[own.address], [false, false, false]],
    )
    b.restart()
    cluster.connectAll()
    cluster.advance(5_000)
    cluster.cutLink(a, b)
    cluster.advance(10_000)
    assert.deepEqual([dnatTargetsForAddress(a, address.text), stale()], [[], [false, true, true]])
    cluster.advance(15_000)
    assert.deepEqual(stale(), [true, true, true])
  })

  it("count only with addresses of their node's subnet", () => {
    const [cluster, a] = startCluster(1)
    const own = runContainer(cluster, a, 'db.shop')
    const lines = [
      'api/shop @172.24.0.10,1 ?later',
      'api/shop,172.20.0.5 #x +172.20.0.5 +172.20.0.5',
      `api/shop,${own.address} #y +${own.address} +10.0.0.1 +172.21.0.5 ?later`,
    ]
    receive(cluster, a, lines.join('\n'))
    assert.deepEqual(dnatTargetsForAddress(a, '172.24.0.10'), ['172.20.0.5'])
  })

  it("cannot take a container's address, or one outside the pool, for their service", () => {
    const [cluster, a] = startCluster(1)
    const own = runContainer(cluster, a, 'db.shop')
    const addresses = [own.address, '8.8.8.8', '172.24.0.1', '172.24.0.2']
    const lines = ['x', 'y', '";drop', 'z'].flatMap((service, at) => [
      `${service} =${addresses[at]},1`,
      `${service},172.20.0.5 #c +172.20.0.5`,
    ])
    receive(cluster, a, lines.join('\n'))
    assert.deepEqual(
      addresses.map((each) => dnatTargetsForAddress(a, each)),
      [undefined, undefined, undefined, ['172.20.0.5']],
    )
  })
})

describe('an agent', () => {
  it('reports five services without a ready container, and counts the others', () => {
    const [cluster, a] = startCluster(1)
    for (let at = 0; at < 8; at += 1)
      runContainer(cluster, a, `s${at}.shop`).updateWorkload({ state: 'unhealthy' })
    assert.deepEqual(
      a.problems('service-unready').map((each) => 'others' in each && each.others),
      [0, 0, 0, 0, 3],
    )
  })

  it('leads every host to all containers of a service that fills a subnet', () => {
    const [cluster, a, b] = startCluster(2)
    const all = Array.from({ length: 1_021 }, () => runContainer(cluster, a, 'api.shop').address)
    cluster.advance(1_000)
    assert.deepEqual(dnatTargetsForAddress(b, serviceAddressSeenBy(b, 'api.shop')), all.sort())
  })

  it('among 1,000 idle nodes, publishes each stop of a rolling update at once', () => {
    const [cluster, a] = startCluster(1)
    const others = Array.from({ length: 1_000 }, (_, at) => testNode(100 + at))
    a.receive(...others.map((node) => node.signer(makeRecord(node, { addresses: [], lists: [] }))))
    const old = Array.from({ length: 12 }, (_, at) => runContainer(cluster, a, `api${at}.shop`))
    for (const [at, container] of old.entries()) {
      runContainer(cluster, a, `api${at}.shop`)
      container.updateWorkload({ state: 'stopping' })
      const { added = '' } =
        recordUnlessTombstone(a.effectsOfType('publish').at(-1)?.entry)?.lists?.[0] ?? {}
      assert.ok(added.includes(`+${container.address},stopping`), `container ${at}`)
      cluster.advance(900)
      container.stop()
      cluster.advance(800)
    }
  })

  it('asks for the code only when it sees a service, and keeps its rules and its list until it has that', () => {
    const [cluster, a] = startCluster(1, { stateMachines: [createDormant] })
    receive(cluster, a, '')
    assert.deepEqual([a.notes('services-found'), a.desiredStates(servicesTable)], [[], [undefined]])
    const own = runContainer(cluster, a, 'api.shop')
    assert.equal(a.notes('services-found').length, 1)
    assert.equal(a.featureEffects('load-services').length, 1)
    a.push({ type: 'services-loaded', createStateMachine })
    cluster.advance(1_000)
    assert.deepEqual(dnatTargetsForAddress(a, serviceAddressSeenBy(a, 'api.shop')), [own.address])
    const written = a.desiredStates(servicesTable).length
    const listed = recordUnlessTombstone(a.stored.own.entry)?.lists?.[0]?.root ?? assert.fail()
    a.restart()
    cluster.advance(5_000)
    assert.equal(a.desiredStates(servicesTable).length, written)
    assert.deepEqual(a.routes, ['172.31.192.0/18'])
    const { record } = a.agent.view().nodes.find(({ self }) => self) ?? {}
    assert.equal(record?.lists?.[0]?.root, listed)
    assert.match(readStoredListLines(a, a, 'services').join(), /^api\/shop /)
  })
})
