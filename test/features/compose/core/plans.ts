/** Builds plans for a project named shop. */

import {
  type HostFacts,
  type Plan,
  planNetworks,
} from '../../../../src/features/compose/core/plan/networks.ts'
import type { Network, Service } from '../../../../src/features/compose/core/plan/project.ts'
import { parsePrefixOrThrow } from '../../../core/fixtures.ts'

export function planOf(
  services: Record<string, Service>,
  networks: Record<string, Partial<Network>> = {},
  host: Partial<HostFacts> = {},
): Plan {
  const project = {
    name: 'shop',
    services: new Map(
      Object.entries(services).map(([name, each]) => [
        name,
        { networks: { default: null }, ...each },
      ]),
    ),
    networks: new Map(
      Object.entries({ default: {}, ...networks }).map(([key, each]) => [
        key,
        { name: `shop_${key}`, ...each },
      ]),
    ),
  }
  return planNetworks(project, {
    node: 'node',
    dockerVersion: '28.5.2',
    hostGateways: ['172.17.0.1'],
    network: 'starling',
    gateways: ['10.48.0.1'],
    pools: [parsePrefixOrThrow('10.48.0.0/12')],
    dockerNetworks: new Map(),
    sharedNetworks: [],
    internalNetworks: [],
    foreignNames: [],
    resolver: { dns: [], dns_search: ['lan'], dns_opt: [] },
    ...host,
  })
}
