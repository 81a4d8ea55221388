/** The conformance suite for `Kernel`, which the real kernel and the simulator both pass. */

import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { type Address, parseAddress } from '../../src/core/ip/address.ts'
import { type Prefix, parsePrefix } from '../../src/core/ip/prefix.ts'
import type {
  IpAddressOnInterface,
  KernelChange,
  KernelRoute,
  RouteChange,
  RouteKey,
  RouteTarget,
} from '../../src/core/kernel/route.ts'
import { disabledNeighbourProxyConfig } from '../../src/core/kernel/route.ts'
import type { Kernel } from '../../src/ports/kernel.ts'
import { EventLog } from './event-log.ts'

/** Changes the kernel's state as another program would, bypassing the adapter under test. */
export interface OutOfBandNetworkChanges {
  addRoute(route: ExternalRoute): Promise<void>
  removeRoute(route: ExternalRoute): Promise<void>
  setLink(name: string, state: 'up' | 'down'): Promise<void>
  /** Adds an address, given in CIDR form such as 10.0.1.70/24. */
  addAddress(link: string, cidr: string): Promise<void>
  removeAddress(link: string, text: string): Promise<void>
  /** Adds or removes a policy rule that consults `table` before the main table. */
  setRule(table: number, state: 'present' | 'absent'): Promise<void>
  /** Adds a route that does not belong to starling and that uses a new nexthop object. */
  addNexthopRoute(prefix: string, id: number): Promise<void>
  removeNexthopObject(id: number): Promise<void>
  /** Switches the carrier of the test host's only non-loopback interface on or off. */
  setCarrier(state: 'on' | 'off'): Promise<void>
  switchForwardingOff(): Promise<void>
}

export interface ExternalRoute {
  readonly prefix: string
  readonly via: string
  readonly metric?: number
  /**
   * `ours` gives the route starling's protocol number, as if an earlier run of the agent had left it behind. `alien`
   * makes it another program's route.
   */
  readonly protocol: 'ours' | 'alien'
  /** The routing table. Defaults to the one that the agent manages. */
  readonly table?: number
}

export interface KernelFixture {
  /** The adapter under test, not yet started. It manages table 254 and watches 172.16.0.0/12. */
  readonly kernel: Kernel
  readonly externalEditor: OutOfBandNetworkChanges
  /**
   * The name of the only interface apart from loopback. It is up and has 10.0.1.70/24. Initially there are no routes
   * within 172.16.0.0/12.
   */
  readonly linkName: string
  /** Stops the kernel adapter and removes the test host. */
  stop(): Promise<void>
}

export function testKernelConformance(
  name: string,
  createFixture: () => Promise<KernelFixture>,
): void {
  describe(`kernel conformance: ${name}`, () => {
    let host: KernelFixture
    let log: EventLog
    let ifindex: number

    beforeEach(async () => {
      host = await createFixture()
      log = new EventLog()
      await host.kernel.start(log.deliver)
      const link = (await host.kernel.dump()).links.find((l) => l.name === host.linkName)
      assert.ok(link, `${host.linkName} is in the dump`)
      ifindex = link.ifindex
    })
    afterEach(() => host.stop())

    const via = (nextHop: string): RouteTarget => ({
      type: 'via',
      nextHop: addressOf(nextHop),
      ifindex,
    })
    const add = (text: string, nextHop: string, metric = 0): RouteChange => ({
      type: 'add',
      key: keyOf(text, metric),
      target: via(nextHop),
    })
    const remove = (text: string, metric = 0): RouteChange => ({
      type: 'remove',
      key: keyOf(text, metric),
    })
    const applyChanges = async (...changes: RouteChange[]) =>
      (await host.kernel.apply(changes)).map((result) => result.outcome)
    const routesTo = async (text: string) =>
      (await host.kernel.dump()).routes.filter((route) => route.prefix.text === text)
    /**
     * Waits until a route is gone. The kernel reports a removed link or address before it removes the dependent routes.
     */
    const waitUntilRouteGone = async (text: string) => {
      const expired = AbortSignal.timeout(10_000)
      while ((await routesTo(text)).length > 0) {
        assert.ok(!expired.aborted, `there is a route to ${text}`)
      }
    }
    /**
     * Acts as a barrier: makes one more external change and waits for its notification. All earlier notifications have
     * arrived by then.
     */
    const notificationBarrier = async () => {
      const route: ExternalRoute = {
        prefix: '172.31.255.0/24',
        via: '10.0.1.99',
        protocol: 'alien',
      }
      await host.externalEditor.addRoute(route)
      await log.waitForChange('the fence', matchesRouteChange('route-added', route.prefix))
      await host.externalEditor.removeRoute(route)
      await log.waitForChange(
        'the end of the fence',
        matchesRouteChange('route-removed', route.prefix),
      )
    }

    test('a dump shows links with their state and addresses with their length', async () => {
      const { links, addresses } = await host.kernel.dump()
      assert.equal(links.find((link) => link.name === host.linkName)?.up, true)
      const own = addresses.find((hostAddress) => hostAddress.address.text === '10.0.1.70')
      assert.deepEqual([own?.ifindex, own?.length], [ifindex, 24])
    })

    test('an added route is dumped as owned, with its next hop', async () => {
      assert.deepEqual(await applyChanges(add('172.16.4.0/22', '10.0.1.71')), ['done'])
      assert.deepEqual(await routesTo('172.16.4.0/22'), [
        { ...keyOf('172.16.4.0/22', 0), target: via('10.0.1.71'), owned: true },
      ])
    })

    test('an unreachable route is dumped as such and can be removed', async () => {
      const key = keyOf('172.16.4.0/22', 0)
      assert.deepEqual(await applyChanges({ type: 'add', key, target: { type: 'unreachable' } }), [
        'done',
      ])
      assert.deepEqual(await routesTo('172.16.4.0/22'), [
        { ...key, target: { type: 'unreachable' }, owned: true },
      ])
      assert.deepEqual(await applyChanges(remove('172.16.4.0/22')), ['done'])
      assert.deepEqual(await routesTo('172.16.4.0/22'), [])
    })

    for (const text of ['fd00:10::/64', 'fd00:10::5/128']) {
      test(`an unreachable route to ${text} is dumped as such and can be replaced`, async () => {
        const key = keyOf(text, 1024)
        const none = { type: 'unreachable' } as const
        assert.deepEqual(await applyChanges({ type: 'add', key, target: none }), ['done'])
        assert.deepEqual(await routesTo(text), [{ ...key, target: none, owned: true }])
        const here = { type: 'on-link', ifindex } as const
        assert.deepEqual(
          await applyChanges(remove(text, 1024), { type: 'add', key, target: here }),
          ['done', 'done'],
        )
        assert.deepEqual(await routesTo(text), [{ ...key, target: here, owned: true }])
      })
    }

    test('a route to an address on the link itself is dumped as such and can be removed', async () => {
      const key = keyOf('172.16.4.7/32', 0)
      const target = { type: 'on-link', ifindex } as const
      assert.deepEqual(await applyChanges({ type: 'add', key, target }), ['done'])
      assert.deepEqual(await routesTo('172.16.4.7/32'), [{ ...key, target, owned: true }])
      const question = { key, destination: addressOf('172.16.4.7') }
      assert.deepEqual(await host.kernel.lookUpEffectiveRoutes([question]), [
        { question, use: { type: 'ours' } },
      ])
      assert.deepEqual(await applyChanges(remove('172.16.4.7/32')), ['done'])
      assert.deepEqual(await routesTo('172.16.4.7/32'), [])
    })

    test('routes through a tunnel are dumped as such, and disappear with its interface', async () => {
      const device = {
        name: 'starling-x',
        port: 4790,
        mtu: 1_450,
        gateways: [],
        trialAddresses: [],
      }
      const indexOf = async () =>
        (await host.kernel.dump()).links.find(({ name, up }) => up && name === device.name)?.ifindex
      assert.equal(await host.kernel.configureTunnel(device), undefined)
      const tunnel = await indexOf()
      assert.ok(tunnel)
      assert.equal(await host.kernel.configureTunnel(device), undefined)
      assert.equal(await indexOf(), tunnel, 'it is left as it is')
      const ends = [
        {
          text: '172.16.4.0/22',
          metric: 0,
          near: '10.0.1.70',
          far: '10.9.0.1',
          source: '10.0.1.70',
        },
        {
          text: '172.16.8.0/22',
          metric: 0,
          near: 'fd00:1::1',
          far: 'fd00:2::1',
          source: undefined,
        },
        {
          text: 'fd00:10::/64',
          metric: 1024,
          near: '10.0.1.70',
          far: '10.9.0.1',
          source: undefined,
        },
      ]
      for (const { text, metric, near, far, source } of ends) {
        const target: RouteTarget = {
          type: 'tunnel',
          id: 83,
          near: addressOf(near),
          far: addressOf(far),
          ifindex: tunnel,
          source: source === undefined ? undefined : addressOf(source),
        }
        const key = keyOf(text, metric)
        assert.deepEqual(await applyChanges({ type: 'add', key, target }), ['done'], text)
        assert.deepEqual(await routesTo(text), [{ ...key, target, owned: true }])
      }
      assert.deepEqual(await applyChanges(remove('172.16.4.0/22')), ['done'])
      assert.equal(await host.kernel.configureTunnel(undefined), undefined)
      assert.equal(await indexOf(), undefined)
      for (const { text } of ends) await waitUntilRouteGone(text)
    })

    test('every change has its own result, in order, and a failure stops none of the others', async () => {
      await host.externalEditor.addRoute({
        prefix: '172.20.0.0/22',
        via: '10.0.1.80',
        protocol: 'alien',
      })
      const changes = [
        add('172.16.4.0/22', '10.0.1.71'),
        add('172.20.0.0/22', '10.0.1.71'),
        add('172.16.8.0/22', '10.9.9.9'),
        remove('172.16.12.0/22'),
        add('172.16.16.0/22', '10.0.1.72'),
        remove('172.16.4.0/22'),
        remove('172.20.0.0/22'),
        add('172.16.4.0/22', '10.0.1.73'),
      ]
      const results = await host.kernel.apply(changes)
      assert.deepEqual(
        results.map((result) => result.outcome),
        ['done', 'exists', 'not-on-link', 'absent', 'done', 'done', 'absent', 'done'],
      )
      assert.deepEqual(
        results.map((result) => result.change),
        changes,
      )
      for (const { outcome, error } of results)
        assert.equal(error === undefined, outcome === 'done')
      assert.deepEqual((await routesTo('172.16.4.0/22'))[0]?.target, via('10.0.1.73'))
      assert.deepEqual((await routesTo('172.16.16.0/22'))[0]?.target, via('10.0.1.72'))
      assert.equal((await routesTo('172.20.0.0/22'))[0]?.owned, false)
    })

    test('an add replaces nothing, not even an owned route', async () => {
      assert.deepEqual(
        await applyChanges(add('172.16.4.0/22', '10.0.1.71'), add('172.16.4.0/22', '10.0.1.72')),
        ['done', 'exists'],
      )
      assert.deepEqual((await routesTo('172.16.4.0/22'))[0]?.target, via('10.0.1.71'))
    })

    test('routes to one prefix with different metrics are different routes', async () => {
      assert.deepEqual(
        await applyChanges(
          add('172.16.4.0/22', '10.0.1.71', 50),
          add('172.16.4.0/22', '10.0.1.72', 60),
          remove('172.16.4.0/22', 60),
        ),
        ['done', 'done', 'done'],
      )
      assert.deepEqual(await routesTo('172.16.4.0/22'), [
        { ...keyOf('172.16.4.0/22', 50), target: via('10.0.1.71'), owned: true },
      ])
    })

    test('many changes at once are all performed', async () => {
      const prefixes = Array.from({ length: 1024 }, (_, i) => subnet(i))
      const added = await applyChanges(...prefixes.map((text) => add(text, '10.0.1.71')))
      assert.ok(added.every((outcome) => outcome === 'done'))
      const { routes } = await host.kernel.dump()
      assert.equal(routes.filter((route) => route.owned).length, 1024)
      const removed = await applyChanges(...prefixes.map((text) => remove(text)))
      assert.ok(removed.every((outcome) => outcome === 'done'))
      assert.deepEqual(
        (await host.kernel.dump()).routes.filter((route) => route.owned),
        [],
      )
    })

    test("own writes are not delivered, but another process's deletion of an owned route is", async () => {
      await applyChanges(add('172.16.4.0/22', '10.0.1.71'), add('172.16.8.0/22', '10.0.1.72'))
      await host.externalEditor.removeRoute({
        prefix: '172.16.4.0/22',
        via: '10.0.1.71',
        protocol: 'ours',
      })
      const removed = await log.waitForChange(
        'removal',
        matchesRouteChange('route-removed', '172.16.4.0/22'),
      )
      assert.deepEqual(removed, {
        type: 'route-removed',
        route: { ...keyOf('172.16.4.0/22', 0), target: via('10.0.1.71'), owned: true },
      })
      assert.deepEqual(
        log.changes.filter((change) => change.type === 'route-added').map(prefixText),
        [],
      )
    })

    test('an owned route that another process adds is delivered as owned', async () => {
      await host.externalEditor.addRoute({
        prefix: '172.16.4.0/22',
        via: '10.0.1.71',
        protocol: 'ours',
      })
      const added = await log.waitForChange(
        'addition',
        matchesRouteChange('route-added', '172.16.4.0/22'),
      )
      assert.equal(added.type === 'route-added' && added.route.owned, true)
    })

    test('only alien routes inside the interest are delivered and dumped', async () => {
      await host.externalEditor.addRoute({
        prefix: '192.168.7.0/24',
        via: '10.0.1.80',
        protocol: 'alien',
      })
      await host.externalEditor.addRoute({
        prefix: '172.20.0.0/22',
        via: '10.0.1.80',
        protocol: 'alien',
      })
      const added = await log.waitForChange(
        'the alien',
        matchesRouteChange('route-added', '172.20.0.0/22'),
      )
      assert.deepEqual(added, {
        type: 'route-added',
        route: { ...keyOf('172.20.0.0/22', 0), target: via('10.0.1.80'), owned: false },
      })
      assert.deepEqual(await routesTo('172.20.0.0/22'), [
        { ...keyOf('172.20.0.0/22', 0), target: via('10.0.1.80'), owned: false },
      ])
      assert.deepEqual(await routesTo('192.168.7.0/24'), [])
      await host.externalEditor.removeRoute({
        prefix: '192.168.7.0/24',
        via: '10.0.1.80',
        protocol: 'alien',
      })
      await host.externalEditor.removeRoute({
        prefix: '172.20.0.0/22',
        via: '10.0.1.80',
        protocol: 'alien',
      })
      await log.waitForChange('its removal', matchesRouteChange('route-removed', '172.20.0.0/22'))
      assert.ok(!log.changes.some((change) => prefixText(change) === '192.168.7.0/24'))
    })

    test('an alien found in the way outside the interest is reported until it is gone', async () => {
      const alien: ExternalRoute = { prefix: '192.168.7.0/24', via: '10.0.1.80', protocol: 'alien' }
      await host.externalEditor.addRoute(alien)
      assert.deepEqual(await applyChanges(add('192.168.7.0/24', '10.0.1.71')), ['exists'])
      await host.externalEditor.removeRoute(alien)
      const removed = await log.waitForChange(
        'removal',
        matchesRouteChange('route-removed', '192.168.7.0/24'),
      )
      assert.equal(removed.type === 'route-removed' && removed.route.owned, false)
      assert.deepEqual(await applyChanges(add('192.168.7.0/24', '10.0.1.71')), ['done'])
    })

    test('after several changes of one route, the last one delivered is the truth', async () => {
      const route: ExternalRoute = { prefix: '172.20.0.0/22', via: '10.0.1.80', protocol: 'alien' }
      for (let round = 0; round < 5; round += 1) {
        await host.externalEditor.addRoute(route)
        await host.externalEditor.removeRoute(route)
      }
      await host.externalEditor.addRoute(route)
      await notificationBarrier()
      const last = log.changes.filter((change) => prefixText(change) === route.prefix).at(-1)
      assert.equal(last?.type, 'route-added')
    })

    test('a link that goes down is delivered, and its IPv4 routes disappear', async () => {
      await applyChanges(add('172.16.4.0/22', '10.0.1.71'))
      await host.externalEditor.setLink(host.linkName, 'down')
      await log.waitForChange('link down', matchesLinkChange(ifindex, false))
      await waitUntilRouteGone('172.16.4.0/22')
      assert.deepEqual(await applyChanges(add('172.16.4.0/22', '10.0.1.71')), ['not-on-link'])
      await host.externalEditor.setLink(host.linkName, 'up')
      await log.waitForChange('link up', matchesLinkChange(ifindex, true))
      assert.deepEqual(await applyChanges(add('172.16.4.0/22', '10.0.1.71')), ['done'])
    })

    test('an address that appears and disappears is delivered and dumped', async () => {
      await host.externalEditor.addAddress(host.linkName, '10.0.2.5/24')
      const added = await log.waitForChange('address', (change) => change.type === 'address-added')
      const held = { ifindex, address: addressOf('10.0.2.5'), length: 24 }
      assert.deepEqual(added, { type: 'address-added', address: held })
      assert.ok((await host.kernel.dump()).addresses.some((a) => a.address.text === '10.0.2.5'))
      await host.externalEditor.removeAddress(host.linkName, '10.0.2.5/24')
      const removed = await log.waitForChange(
        'its end',
        (change) => change.type === 'address-removed',
      )
      assert.deepEqual(removed, { type: 'address-removed', address: held })
    })

    test('a next hop is on-link if a link leads to it without a gateway', async () => {
      await host.externalEditor.addRoute({
        prefix: '192.168.7.0/24',
        via: '10.0.1.80',
        protocol: 'alien',
      })
      const asked = ['10.0.1.71', '192.168.7.1', '203.0.113.9', '10.0.1.70', '127.0.0.1']
      const answers = await host.kernel.lookUpNextHops(
        asked.map((text) => ({ nextHop: addressOf(text), ifindex: 0 })),
      )
      assert.deepEqual(
        answers.map((answer) => [answer.question.nextHop.text, answer.ifindex]),
        [
          ['10.0.1.71', ifindex],
          ['192.168.7.1', undefined],
          ['203.0.113.9', undefined],
          ['10.0.1.70', undefined],
          ['127.0.0.1', undefined],
        ],
      )
    })

    test('the uplink is found with its address', async () => {
      const uplink = await host.kernel.locateUplink({ subnets: [] })
      assert.deepEqual([uplink.ifindex, uplink.name], [ifindex, host.linkName])
      assert.deepEqual(
        uplink.nextHops.filter((hop) => hop.family === 4).map((hop) => hop.text),
        ['10.0.1.70'],
      )
    })

    test('a new bridge is up, and has the wanted addresses beside those of others', async () => {
      const configure = (addresses: string[], former: IpAddressOnInterface[] = []) =>
        host.kernel.configureBridge({
          name: 'starling0',
          addresses: addresses.map((text) => ({ address: addressOf(text), length: 22 })),
          former,
          answers: disabledNeighbourProxyConfig,
        })
      const bridgeAddresses = async () => {
        const { links, addresses } = await host.kernel.dump()
        const bridge = links.find((link) => link.name === 'starling0')
        return addresses
          .filter((a) => a.ifindex === bridge?.ifindex && a.address.family === 4)
          .map((a) => `${a.address.text}/${a.length}${a.owned ? ' ours' : ''}`)
          .sort()
      }
      assert.equal(await configure([]), undefined)
      assert.deepEqual(await bridgeAddresses(), [], 'nothing is made for nothing')
      assert.equal(await configure(['172.16.4.1']), undefined)
      const { links } = await host.kernel.dump()
      assert.equal(links.find((link) => link.name === 'starling0')?.up, true)
      assert.deepEqual(await bridgeAddresses(), ['172.16.4.1/22 ours'])
      await host.externalEditor.addAddress('starling0', '172.16.9.1/24')
      assert.equal(await configure(['172.16.8.1']), undefined)
      assert.deepEqual(await bridgeAddresses(), ['172.16.8.1/22 ours', '172.16.9.1/24'])
      assert.equal(await configure(['172.16.8.1']), undefined)
      assert.deepEqual(await bridgeAddresses(), ['172.16.8.1/22 ours', '172.16.9.1/24'])
      assert.equal(await configure([]), undefined)
      assert.deepEqual(await bridgeAddresses(), ['172.16.9.1/24'])
      const former = { link: 'starling0', address: addressOf('172.16.9.1'), length: 24 }
      assert.equal(await configure([], [{ ...former, link: 'elsewhere0' }]), undefined)
      assert.deepEqual(await bridgeAddresses(), ['172.16.9.1/24'])
      assert.equal(await configure([], [former]), undefined)
      assert.deepEqual(await bridgeAddresses(), [])
    })

    test('a link that is not a bridge is not taken for one', async () => {
      const error = await host.kernel.configureBridge({
        name: host.linkName,
        addresses: [{ address: addressOf('172.16.4.1'), length: 22 }],
        former: [],
        answers: disabledNeighbourProxyConfig,
      })
      assert.match(error ?? '', /not a bridge/)
    })

    test('forwarding is on after a request, and that it was off is reported once', async () => {
      await host.externalEditor.switchForwardingOff()
      await log.waitForChange('the switch', (change) => change.type === 'forwarding-changed')
      assert.deepEqual(await host.kernel.ensureForwarding([4], []), {
        restored: ['net.ipv4.ip_forward'],
      })
      assert.deepEqual(await host.kernel.ensureForwarding([4], [host.linkName]), {
        restored: [],
      })
    })

    const lookUpRouteUsage = async (text: string, destination: string) => {
      const question = { key: keyOf(text, 0), destination: addressOf(destination) }
      const [answer] = await host.kernel.lookUpEffectiveRoutes([question])
      return answer?.use.type
    }

    test('the kernel says which route takes a packet: ours, a better one, or none', async () => {
      await applyChanges(add('172.16.4.0/22', '10.0.1.71'))
      assert.equal(await lookUpRouteUsage('172.16.4.0/22', '172.16.4.1'), 'ours')
      await host.externalEditor.addRoute({
        prefix: '172.16.5.0/24',
        via: '10.0.1.80',
        protocol: 'alien',
      })
      assert.equal(await lookUpRouteUsage('172.16.4.0/22', '172.16.4.1'), 'ours')
      assert.equal(await lookUpRouteUsage('172.16.4.0/22', '172.16.5.1'), 'other')
      assert.equal(await lookUpRouteUsage('172.16.8.0/22', '172.16.8.1'), 'none')
    })

    test('a route in another table is an alien if a rule leads to the table', async () => {
      await applyChanges(add('172.16.4.0/22', '10.0.1.71'))
      const other = {
        prefix: '172.16.4.0/22',
        via: '10.0.1.80',
        protocol: 'alien',
        table: 77,
      } as const
      await host.externalEditor.addRoute(other)
      assert.equal((await routesTo('172.16.4.0/22')).length, 1)
      await host.externalEditor.setRule(77, 'present')
      await log.waitForChange('the rule', (change) => change.type === 'rules-changed')
      assert.deepEqual(
        new Set(
          (await routesTo('172.16.4.0/22')).map((route) => `${route.otherTable} ${route.owned}`),
        ),
        new Set(['77 false', 'undefined true']),
      )
      assert.equal(await lookUpRouteUsage('172.16.4.0/22', '172.16.4.1'), 'other')
      await host.externalEditor.setRule(77, 'absent')
      assert.equal((await routesTo('172.16.4.0/22')).length, 1)
      assert.equal(await lookUpRouteUsage('172.16.4.0/22', '172.16.4.1'), 'ours')
      await host.externalEditor.removeRoute(other)
    })

    test('a nexthop object takes its routes along, and only its own end is reported', async () => {
      await host.externalEditor.addNexthopRoute('172.20.0.0/22', 7)
      await log.waitForChange('the alien', matchesRouteChange('route-added', '172.20.0.0/22'))
      log.clear()
      await host.externalEditor.removeNexthopObject(7)
      await log.waitForChange('its end', (change) => change.type === 'nexthop-objects-changed')
      await waitUntilRouteGone('172.20.0.0/22')
      assert.ok(!log.changes.some((change) => change.type === 'route-removed'))
    })

    test('when a link loses its last address, its routes disappear without a notification', async () => {
      await applyChanges(add('172.16.4.0/22', '10.0.1.71'))
      log.clear()
      await host.externalEditor.removeAddress(host.linkName, '10.0.1.70/24')
      await log.waitForChange('its end', (change) => change.type === 'address-removed')
      await waitUntilRouteGone('172.16.4.0/22')
      assert.ok(!log.changes.some(matchesRouteChange('route-removed', '172.16.4.0/22')))
    })

    test('a pulled cable leaves a dead route', async () => {
      await applyChanges(add('172.16.4.0/22', '10.0.1.71'))
      // The kernel marks the routes a moment later. An earlier notification says nothing about that.
      const setCarrier = async (state: 'on' | 'off') => {
        log.clear()
        await host.externalEditor.setCarrier(state)
        await log.waitForChange(
          `the carrier is ${state}`,
          (change) =>
            change.type === 'link-changed' &&
            change.link.name === host.linkName &&
            change.link.carrier === (state === 'on'),
        )
      }
      await setCarrier('off')
      assert.equal((await routesTo('172.16.4.0/22')).length, 1)
      assert.equal(await lookUpRouteUsage('172.16.4.0/22', '172.16.4.1'), 'dead')
      await setCarrier('on')
      assert.equal(await lookUpRouteUsage('172.16.4.0/22', '172.16.4.1'), 'ours')
    })

    test('routes that concern no pool are only counted', async () => {
      const foreign: ExternalRoute = {
        prefix: '192.168.7.0/24',
        via: '10.0.1.80',
        protocol: 'alien',
      }
      await host.externalEditor.addRoute(foreign)
      const counted = await log.waitForChange(
        'the count',
        (change) => change.type === 'foreign-routes-changed',
      )
      assert.ok(counted.type === 'foreign-routes-changed' && counted.count >= 1)
      await host.externalEditor.removeRoute(foreign)
    })

    test('nothing is delivered after stop', async () => {
      await host.kernel.stop()
      log.clear()
      await host.externalEditor.addRoute({
        prefix: '172.20.0.0/22',
        via: '10.0.1.80',
        protocol: 'alien',
      })
      assert.deepEqual(log.events, [])
    })
  })
}

const keyOf = (text: string, metric: number): RouteKey => ({ prefix: prefixOf(text), metric })

const subnet = (index: number): string => `172.${16 + (index >> 6)}.${(index & 63) * 4}.0/22`

function matchesRouteChange(type: 'route-added' | 'route-removed', prefix: string) {
  return (change: KernelChange): boolean => change.type === type && prefixText(change) === prefix
}

function matchesLinkChange(ifindex: number, up: boolean) {
  return (change: KernelChange): boolean =>
    change.type === 'link-changed' && change.link.ifindex === ifindex && change.link.up === up
}

function prefixText(change: KernelChange): string {
  return routeOf(change)?.prefix.text ?? ''
}

function routeOf(change: KernelChange): KernelRoute | undefined {
  return change.type === 'route-added' || change.type === 'route-removed' ? change.route : undefined
}

function addressOf(text: string): Address {
  const parsed = parseAddress(text)
  assert.ok(parsed, text)
  return parsed
}

function prefixOf(text: string): Prefix {
  const parsed = parsePrefix(text)
  assert.ok(parsed, text)
  return parsed
}
