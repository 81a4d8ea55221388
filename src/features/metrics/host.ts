/** Metrics about this host: routes, addresses and leases. */

import type { LeaseSource } from '../../core/addresses/lease.ts'
import type { EncapsulationReason } from '../../core/kernel/route.ts'
import type { RouteState, RouteView, SubnetView } from '../../core/vocabulary/view.ts'
import { ipFamilyLabelOf, ipFamilyLabels } from './cluster.ts'
import {
  allValuesOfUnion,
  countByLabel,
  counter,
  gauge,
  histogram,
  type LogNoteCode,
  type Metric,
  type MetricSample,
  type ScrapeData,
  samplesByLabel,
} from './metric.ts'

const routeStates = allValuesOfUnion<RouteState>({
  installed: true,
  shadowed: true,
  dead: true,
  missing: true,
  alien: true,
  'not-on-link': true,
  refused: true,
  failed: true,
  leftover: true,
})

const encapsulationReasons = allValuesOfUnion<EncapsulationReason>({
  'behind-router': true,
  'other-family': true,
  always: true,
  'always-there': true,
  'direct-silent': true,
  encrypted: true,
})

const leaseSources = allValuesOfUnion<LeaseSource>({
  cni: true,
  docker: true,
  grpc: true,
  manual: true,
})

const repairEventCodes: Readonly<Record<string, LogNoteCode>> = {
  route: 'route-drifted',
  forwarding: 'forwarding-restored',
  firewall: 'firewall-restored',
}

const addressStates: Readonly<Record<string, (subnet: SubnetView) => number>> = {
  used: ({ used }) => used,
  resting: ({ resting }) => resting,
  withheld: ({ withheld }) => withheld,
  free: ({ free }) => Number(free),
  reserved: ({ size, used, resting, withheld, free }) =>
    Math.max(0, Number(size - free - BigInt(used + resting + withheld))),
}

export const hostMetrics: readonly Metric[] = [
  gauge('starling_rib_routes', {
    labels: { family: ipFamilyLabels },
    help: 'Routes that this node wants in its kernel.',
    read: ({ routes }) =>
      countByLabel(
        'family',
        ipFamilyLabels,
        routes,
        (route) => route.wanted && familyOfRoute(route),
      ),
  }),
  gauge('starling_tunnel_routes', {
    labels: { reason: encapsulationReasons },
    help: 'Routes whose packets go through a tunnel, by the reason that `starling routes` shows.',
    read: ({ routes }) =>
      countByLabel('reason', encapsulationReasons, routes, ({ wrapped }) => wrapped),
  }),
  gauge('starling_fib_routes', {
    labels: { family: ipFamilyLabels },
    help: 'Routes of this node that its kernel has.',
    read: ({ routes }) =>
      countByLabel('family', ipFamilyLabels, routes.filter(isOwned), familyOfRoute),
  }),
  gauge('starling_routes', {
    labels: { state: routeStates },
    help: 'Routes that nodes announce, by their state here.',
    read: ({ routes }) => countByLabel('state', routeStates, routes, ({ state }) => state),
  }),
  counter('starling_routes_written_total', {
    labels: { change: ['added', 'removed'] },
    help: 'Routes added to the kernel or removed from it.',
    read: ({ notes: { added, removed } }) =>
      samplesByLabel('change', Object.entries({ added, removed })),
  }),
  histogram('starling_route_apply_duration_seconds', {
    help: 'How long each write of one or many routes took.',
    read: ({ routeWriteDurations }) => routeWriteDurations,
  }),
  counter('starling_log_lines_lost_total', {
    help: 'Lines of the log that were lost because nobody read it.',
    read: ({ linesLost }) => linesLost,
  }),
  counter('starling_drift_repairs_total', {
    labels: { what: Object.keys(repairEventCodes) },
    help: 'How often this node undid changes by others. Routes repaired at the same moment count as one.',
    read: ({ notes }) =>
      Object.entries(repairEventCodes).map(([what, code]) => ({
        labels: { what },
        value: notes.byCode.get(code) ?? 0,
      })),
  }),
  gauge('starling_addresses_capacity', {
    labels: { family: ipFamilyLabels },
    help: 'Addresses that containers can have in the subnet of this node.',
    read: (scrape) => samplesPerSubnet(scrape, ({ size }) => Number(size)),
  }),
  gauge('starling_addresses', {
    labels: { family: ipFamilyLabels, state: Object.keys(addressStates) },
    help: 'Addresses of the subnet, by state: resting after a release, withheld for containers of other nodes, or reserved for explicit requests.',
    read: (scrape) =>
      Object.entries(addressStates).flatMap(([state, count]) =>
        samplesPerSubnet(scrape, count).map(({ labels, value }) => ({
          labels: { ...labels, state },
          value,
        })),
      ),
  }),
  gauge('starling_leases', {
    labels: { family: ipFamilyLabels, door: leaseSources },
    help: 'Addresses of containers, by how they were requested.',
    read: ({ ipam }) => {
      const leases = ipam.leases()
      return ipFamilyLabels.flatMap((family) => {
        const found = leases.filter(({ address }) => ipFamilyLabelOf(address.family) === family)
        return countByLabel('door', leaseSources, found, ({ attachment }) => attachment.door, {
          family,
        })
      })
    },
  }),
  gauge('starling_leases_kept', {
    help: 'Leases in a subnet that this node has lost.',
    read: ({ kept }) => kept.length,
  }),
  counter('starling_leases_leaked_total', {
    help: 'Leases freed because their container was gone without a release.',
    read: ({ notes }) => notes.byCode.get('lease-leaked') ?? 0,
  }),
  counter('starling_leases_reused_early_total', {
    help: 'Addresses granted to another container within a minute of their release.',
    read: ({ ipam }) => ipam.reusedEarly,
  }),
]

const isOwned = ({ kernel }: RouteView) => kernel?.owned

const familyOfRoute = ({ prefix }: RouteView) => ipFamilyLabelOf(prefix.family)

const samplesPerSubnet = (
  { ipam }: ScrapeData,
  count: (subnet: SubnetView) => number,
): MetricSample[] =>
  ipam.subnets.map((subnet) => ({
    labels: { family: ipFamilyLabelOf(subnet.prefix.family) },
    value: count(subnet),
  }))
