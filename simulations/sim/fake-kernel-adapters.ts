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
 * Wraps an adapter call, and decides when and whether `action` runs. `items` is the number of routes or lookups in the
 * call.
 */
export type AdapterCallWrapper = <T>(
  kind: AdapterCallKind,
  action: () => T,
  items?: number,
) => AsyncResult<T>

export function createFakeKernelAdapters(
  kernel: FakeKernel,
  call: AdapterCallWrapper,
  configureWireguard = new FakeWireguard(kernel).createReconciler(''),
): Pick<EffectRunnerDeps, 'kernel' | 'firewall' | 'containers'> {
  return {
    kernel: {
      dump: () => call('dump', () => kernel.dump()),
      apply: (changes) => call('routes', () => kernel.apply(changes), changes.length),
      lookUpNextHops: (all) => call('next-hops', () => kernel.lookUpNextHops(all), all.length),
      lookUpEffectiveRoutes: (all) =>
        call('usage', () => kernel.lookUpEffectiveRoutes(all), all.length),
      locateUplink: () => call('uplink', () => kernel.locateUplink()),
      configureBridge: (bridge) => call('bridge', () => kernel.configureBridge(bridge)),
      configureTunnel: (tunnel) => call('tunnel', () => kernel.configureTunnel(tunnel)),
      configureWireguard: (wanted) => call('tunnel', () => configureWireguard(wanted)),
      ensureForwarding: () => call('forwarding', () => kernel.ensureForwarding()),
      readRecentTraffic: () => call('firewall', () => kernel.recentTraffic),
      forgetNeighbours: () => call('neighbours', () => undefined),
      scanBridge: (all) => call('neighbours', () => kernel.scanBridge(all)),
      probeNeighbours: () => call('neighbours', () => ({ silent: [], answering: [] })),
    },
    firewall: { reconcile: (request) => call('firewall', () => kernel.configureFirewall(request)) },
    // Never report a container as missing, because simulated containers have no network namespaces to inspect.
    containers: { inspect: () => call('containers', () => []) },
  }
}
