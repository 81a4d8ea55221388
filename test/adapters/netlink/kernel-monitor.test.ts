/**
 * Tests the monitor on a real kernel: a lost notification, its own death, its parent's death, and what it reports
 * meanwhile.
 */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { nativeMonitorPath } from '../../../src/adapters/netlink/kernel-monitor.ts'
import type { NetlinkMonitorConfig } from '../../../src/adapters/netlink/monitor-config.ts'
import { encodeNetlinkMonitorConfig } from '../../../src/adapters/netlink/monitor-config.ts'
import { NetlinkMonitorProcess } from '../../../src/adapters/netlink/monitor-process.ts'
import {
  prefixToMapKey,
  serializeRoutesOfInterest,
} from '../../../src/adapters/netlink/relevant-route-filter.ts'
import { messageType } from '../../../src/adapters/netlink/rtnetlink.ts'
import type { KernelChange, RouteChange, RouteKey } from '../../../src/core/kernel/route.ts'
import type { KernelFixture } from '../../conformance/kernel.ts'
import {
  ExternalRouteWriter,
  eventually,
  ip,
  isKernelMonitorProcess,
  kernelMonitorPid,
  makeKernelFixture,
  makeSingleAddressRouteKeys,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  routesOfInterestInTests,
} from './host.ts'
import { rerunInNamespace } from './in-namespace.ts'
import { RouteModel } from './route-table-model.ts'

if (await rerunInNamespace(import.meta.url)) {
  assert.notEqual(nativeMonitorPath(), '', 'npm run build has compiled the reader')
  describe('the monitor with the native reader', () => suite(nativeMonitorPath()))
  describe('the monitor with a Node that reads', () => suite(''))
  describe('either reader', readers)
}

function suite(reader: string): void {
  let host: KernelFixture
  let model: RouteModel
  let ifindex: number

  beforeEach(async () => {
    host = await makeKernelFixture({}, reader)
    model = new RouteModel(host.kernel)
    await host.kernel.start(model.deliver)
    ifindex =
      (await host.kernel.dump()).links.find(({ name }) => name === host.linkName)?.ifindex ?? 0
    await model.reloadFromKernel()
  })
  afterEach(() => host.stop())

  const add = (key: RouteKey): RouteChange => ({
    type: 'add',
    key,
    target: { type: 'via', nextHop: parseAddressOrThrow('10.0.1.71'), ifindex },
  })
  const remove = (key: RouteKey): RouteChange => ({ type: 'remove', key })
  const apply = async (changes: readonly RouteChange[]) => {
    const results = await host.kernel.apply(changes)
    model.applyResults(results)
    return results.map(({ outcome }) => outcome)
  }
  const pidOfMonitor = () => {
    const pid = kernelMonitorPid()
    assert.ok(pid, 'the monitor runs')
    return pid
  }
  const overrun = () =>
    model.log.waitForEvent('the overrun', (event) => event.type === 'kernel-overrun')
  const reports = () =>
    model.log.events.flatMap((event) =>
      event.type === 'problem-reported' ? [[event.report.code, event.report.active]] : [],
    )

  test('50,000 changes while it is stopped cost only one resync, and later reports are right', async (context) => {
    const own = makeSingleAddressRouteKeys(64, 5)
    await apply(own.map(add))
    const pid = pidOfMonitor()
    process.kill(pid, 'SIGSTOP')
    const ours = new ExternalRouteWriter(routesOfInterestInTests.protocol)
    const alien = new ExternalRouteWriter(4)
    context.after(() => Promise.all([ours.stop(), alien.stop()]))
    const keys = makeSingleAddressRouteKeys(12_500)
    await ours.write([...keys.map(add), ...keys.map(remove), ...own.slice(0, 32).map(remove)])
    await alien.write([...keys.map(add), ...keys.slice(100).map(remove)])
    process.kill(pid, 'SIGCONT')
    await overrun()
    await model.assertMatchesKernel()
    assert.deepEqual(reports(), [])
    model.log.clear()
    await alien.write(keys.slice(0, 100).map(remove))
    await model.log.waitForChange(
      'the last removal',
      (change) =>
        change.type === 'route-removed' && change.route.prefix.text === keys[99]?.prefix.text,
    )
    await model.assertMatchesKernel()
  })

  test('writes continue without delay while it is stopped', async () => {
    const pid = pidOfMonitor()
    process.kill(pid, 'SIGSTOP')
    for (let round = 0; round < 4; round += 1) {
      assert.ok(
        (await apply(makeSingleAddressRouteKeys(10_000).map(add))).every(
          (outcome) => outcome === 'done',
        ),
      )
      assert.ok(
        (await apply(makeSingleAddressRouteKeys(10_000).map(remove))).every(
          (outcome) => outcome === 'done',
        ),
      )
    }
    process.kill(pid, 'SIGCONT')
    await overrun()
    await model.assertMatchesKernel()
  })

  test('a killed monitor is replaced, then a resync is requested, and the trouble ends', async () => {
    const pid = pidOfMonitor()
    // The notification dies with the stopped monitor, so only the resync can find the route.
    process.kill(pid, 'SIGSTOP')
    await ip('route add 172.20.0.0/22 via 10.0.1.80')
    process.kill(pid, 'SIGKILL')
    await overrun()
    assert.notEqual(pidOfMonitor(), pid)
    await model.log.waitForEvent(
      'the end of the trouble',
      (event) => event.type === 'problem-reported' && !event.report.active,
    )
    assert.deepEqual(reports(), [
      ['monitor-died', true],
      ['monitor-died', false],
    ])
    await model.assertMatchesKernel()
    await ip('route del 172.20.0.0/22 via 10.0.1.80')
    await model.log.waitForChange('a removal', (change) => change.type === 'route-removed')
    await model.assertMatchesKernel()
  })

  test('prefixes watched outside the interest survive a restart', async () => {
    await ip('route add 192.168.7.0/24 via 10.0.1.80')
    const key = { prefix: parsePrefixOrThrow('192.168.7.0/24'), metric: 0 }
    assert.deepEqual(await apply([add(key)]), ['exists'])
    await model.log.waitForChange('the alien', (change) => change.type === 'route-added')
    process.kill(pidOfMonitor(), 'SIGKILL')
    await overrun()
    await ip('route del 192.168.7.0/24')
    await model.log.waitForChange('its removal', (change) => change.type === 'route-removed')
    await model.assertMatchesKernel()
  })

  test('it ignores the signals of a terminal', async () => {
    const pid = pidOfMonitor()
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.kill(pid, signal)
    await ip('route add 172.20.0.0/22 via 10.0.1.80')
    await model.log.waitForChange('the addition', (change) => change.type === 'route-added')
    assert.equal(pidOfMonitor(), pid)
  })

  test('a link that goes down and up at once is reported as both', async () => {
    await apply([add({ prefix: parsePrefixOrThrow('172.16.4.0/22'), metric: 0 })])
    await ip(`link set ${host.linkName} down`)
    await ip(`link set ${host.linkName} up`)
    const isState = (up: boolean) => (change: KernelChange) =>
      change.type === 'link-changed' && change.link.ifindex === ifindex && change.link.up === up
    await model.log.waitForChange('down', isState(false))
    await model.log.waitForChange('up', isState(true))
    const states = model.log.changes.flatMap((change) =>
      change.type === 'link-changed' && change.link.ifindex === ifindex ? [change.link.up] : [],
    )
    assert.deepEqual(states, [false, true])
  })

  test('stop ends it, even if it is stopped', async () => {
    const pid = pidOfMonitor()
    process.kill(pid, 'SIGSTOP')
    await host.kernel.stop()
    assert.equal(isKernelMonitorProcess(pid), false)
  })

  test('it ends with its parent, however that ends', async () => {
    const parent = spawn(
      process.execPath,
      [fileURLToPath(new URL('./long-running-kernel.ts', import.meta.url))],
      { stdio: ['ignore', 'pipe', 'inherit'] },
    )
    await once(parent.stdout, 'data')
    assert.ok(parent.pid)
    const pid = kernelMonitorPid(parent.pid)
    assert.ok(pid)
    parent.kill('SIGKILL')
    await eventually('the end of the monitor', () => !isKernelMonitorProcess(pid))
  })
}

/** Tests readers that cannot run, and that both readers report changes alike. */
function readers(): void {
  test('a native reader that cannot start is replaced by Node, without a trouble', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'starling-reader-'))
    const program = join(directory, 'starling-monitor')
    writeFileSync(program, 'for another kind of machine', { mode: 0o755 })
    const host = await makeKernelFixture({}, program)
    const model = new RouteModel(host.kernel)
    try {
      await host.kernel.start(model.deliver)
      await model.log.waitForEvent('the watch', (event) => event.type === 'kernel-overrun')
      await ip('route add 172.20.0.0/22 via 10.0.1.80')
      await model.log.waitForChange('the addition', (change) => change.type === 'route-added')
      assert.ok(model.log.events.every(({ type }) => type !== 'problem-reported'))
    } finally {
      await host.stop()
      rmSync(directory, { recursive: true })
    }
  })

  test('both pass on and count the same', async () => {
    const host = await makeKernelFixture()
    const config: NetlinkMonitorConfig = {
      ownPort: 1,
      readsRoutes: true,
      scope: serializeRoutesOfInterest(routesOfInterestInTests),
      watched: ['192.168.7.0/24', 'fd00:99::/64'].map((text) =>
        prefixToMapKey(parsePrefixOrThrow(text)),
      ),
    }
    const output = [nativeMonitorPath(), ''].map((program) => ({ program, texts: [] as string[] }))
    const processes = output.map(
      ({ program, texts }) =>
        new NetlinkMonitorProcess(program, {
          encodeConfig: () => encodeNetlinkMonitorConfig(config),
          onMessage: (message) => {
            const { type, seq, data, start, end } = message
            const isForeign = type === messageType.noop
            texts.push(isForeign ? `foreign ${seq}` : data.toString('hex', start, end))
          },
          onChunkEnd: () => undefined,
          onOverrun: () => assert.fail('nothing is lost'),
          onExit: () => undefined,
        }),
    )
    try {
      const sizes = await Promise.all(processes.map((process) => process.updateConfig()))
      assert.ok(sizes.every((size) => size !== undefined && size > 0))
      const via = ['10.0.1.71', 'fd00:1::71']
      const v4 = [
        '172.16.0.0/12',
        '172.0.0.0/8',
        '172.20.4.0/22',
        '172.32.0.0/16',
        '192.168.7.0/24',
      ]
      const v6 = ['fd00:10:1::/64', 'fd00:11::/64', 'fd00:99::/64', 'fd00:99::/65']
      for (const [at, prefixes] of [v4, v6].entries()) {
        for (const prefix of [...prefixes, '192.168.7.0/25'].slice(0, at === 0 ? undefined : -1)) {
          await ip(`route add ${prefix} via ${via[at]}`)
          await ip(`route add ${prefix} via ${via[at]} table 1000 metric 5`)
          await ip(`route del ${prefix} via ${via[at]}`)
        }
      }
      await ip('route add 192.168.0.0/16 via 10.0.1.71 proto 83')
      await ip(`link set ${host.linkName} mtu 1400`)
      await ip('rule add priority 100 lookup 77')
      await ip('rule del priority 100 lookup 77')
      await ip(`link set ${host.linkName} down`)
      const [native, node] = output.map(({ texts }) => texts)
      const sum = (texts: readonly string[] = []) =>
        texts.reduce((total, text) => total + Number(/^foreign (\d+)/.exec(text)?.[1] ?? 0), 0)
      const reported = (texts: readonly string[] = []) =>
        texts.filter((text) => !text.startsWith('foreign'))
      await eventually(
        'the same of both',
        () => reported(native).length > 20 && reported(native).length === reported(node).length,
      )
      assert.deepEqual(reported(native), reported(node))
      await eventually('the same count', () => sum(native) > 0 && sum(native) === sum(node))
    } finally {
      for (const process of processes) void process.kill()
      await host.stop()
    }
  })
}
