/** Loads the rest of the services feature once a service exists, and provides the feature's metrics. */

import type {
  DaemonContext,
  FeatureMetric,
  MetricSample,
  RunningFeature,
} from '../../daemon/hooks.ts'
import type { ApisOfferedByFeatures } from '../../ports/offers.ts'
import type { ServiceView } from '../offers.ts'

/**
 * Starts the feature. This must run before the DNS resolver starts, or service names would resolve to container
 * addresses.
 */
export async function listen(context: DaemonContext): Promise<RunningFeature> {
  const { agentControl, offers, deliver } = context
  const view = agentControl.view()
  let running: Promise<RunningFeature> | undefined
  const load = (): void => {
    running ??= import('./service-adapters.ts').then(({ startServiceAdapters }) =>
      startServiceAdapters(context),
    )
  }
  const unsubscribe = context.effects.subscribe({ 'load-services': load })
  // If the stored state has a service, load the feature now. Do not wait for the `load-services` effect, which the
  // core state machine emits only after it has started.
  if (view.needsServices?.()) load()
  await running
  offers.services = {
    localServices() {
      const own = view.localServices?.()?.displayNames
      return own?.size ? [...(view.services?.all() ?? [])].filter(({ name }) => own.has(name)) : []
    },
    heldLanAddresses: () => view.localServices?.()?.lanAddresses.map(({ text }) => text) ?? [],
    forget: (name) => deliver({ type: 'service-forgotten', name }),
  }
  return {
    async close() {
      unsubscribe()
      await (await running)?.close()
    },
  }
}

const perLocalService =
  (
    samplesOf: (service: ServiceView, offers: ApisOfferedByFeatures) => MetricSample[],
  ): FeatureMetric['read'] =>
  async (offers) =>
    offers.services?.localServices().flatMap((service) => samplesOf(service, offers)) ?? []

export const metrics: readonly FeatureMetric[] = [
  {
    name: 'starling_service_containers',
    type: 'gauge',
    help: 'Containers on all hosts, for each service that has one on this host.',
    labels: { service: 'its name', state: ['ready', 'unready'] },
    read: perLocalService(({ name: service, containers }) =>
      [true, false].map((isReady) => ({
        labels: { service, state: isReady ? 'ready' : 'unready' },
        value: containers.filter(({ ready }) => ready === isReady).length,
      })),
    ),
  },
  {
    name: 'starling_service_lan_held',
    type: 'gauge',
    help: '1 if this host holds the LAN address of a service that has a container here, otherwise 0.',
    labels: { service: 'its name', address: 'the LAN address' },
    read: perLocalService(({ name: service, lan }, { services }) =>
      lan.map(({ address }) => ({
        labels: { service, address },
        value: Number(services?.heldLanAddresses().includes(address)),
      })),
    ),
  },
]
