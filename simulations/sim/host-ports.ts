/**
 * Provides the adapters through which an agent calls its simulated kernel. All calls go through one wrapper function,
 * which can delay them, or make them fail or hang.
 */

import type { AsyncResult } from '../../src/ports/async-result.ts'
import type { EffectRunnerDeps } from '../../src/runtime/effect-runner.ts'
import type { FakeKernel } from './kernel.ts'
import { FakeWireguard } from './wireguard.ts'

export const adapterCallKinds = [
  'dump',
  'routes',
  'next-hops',
  'usage',
  'uplink',
  'bridge',
  'tunnel',
  'forwarding',
  'neighbours',
  'firewall',
  'probes',
  'containers',
  'transport',
] as const

export type AdapterCallKind = (typeof adapterCallKinds)[number]

/**
 * Wraps an adapter call, and decides when and whether `act` runs. `items` is the number of routes or lookups in the
 * call.
 */
export type AdapterCallWrapper = <T>(
  port: AdapterCallKind,
  act: () => T,
  items?: number,
) => AsyncResult<T>

export function createFakeKernelAdapters(
  kernel: FakeKernel,
  call: AdapterCallWrapper,
  configureWireguard = new FakeWireguard(kernel).adapter(''),
): Pick<EffectRunnerDeps, 'kernel' | 'firewall' | 'containers'> {
  return {
    kernel: {
      dump: () => call('dump', () => kernel.dump()),
      apply: (changes) => call('routes', () => kernel.apply(changes), changes.length),
      lookUpNextHops: (all) => call('next-hops', () => kernel.lookUpNextHops(all), all.length),
      lookUpUsage: (all) => call('usage', () => kernel.lookUpUsage(all), all.length),
      locateUplink: () => call('uplink', () => kernel.locateUplink()),
      configureBridge: (bridge) => call('bridge', () => kernel.configureBridge(bridge)),
      configureTunnel: (tunnel) => call('tunnel', () => kernel.configureTunnel(tunnel)),
      configureWireguard: (wanted) => call('tunnel', () => configureWireguard(wanted)),
      checkForwarding: () => call('forwarding', () => kernel.checkForwarding()),
      readActivity: () => call('firewall', () => kernel.activity),
      forgetNeighbours: () => call('neighbours', () => undefined),
      scanBridge: (all) => call('neighbours', () => kernel.scanBridge(all)),
      probeNeighbours: () => call('neighbours', () => ({ silent: [], answering: [] })),
    },
    firewall: { reconcile: (request) => call('firewall', () => kernel.configureFirewall(request)) },
    // Never report a container as missing, because simulated containers have no network namespaces to inspect.
    containers: { inspect: () => call('containers', () => []) },
  }
}
