/** The services feature. It lets a service's containers share one address, reachable in the cluster and on the LAN. */

import { defineFeature } from '../feature.ts'
import { serviceMessages } from './codes.ts'
import { lanAddressTable, servicesTable } from './core/table.ts'

export const servicesFeature = defineFeature({
  title: 'Service addresses',
  codes: serviceMessages,
  tables: [servicesTable, lanAddressTable],
  firewallNeeds: (setting) =>
    setting('kubernetes') === 'true' ? [] : [{ kind: 'dnat', table: servicesTable }],
  isEnabled: ({ kubernetes }) => !kubernetes,
  stateMachine: () => import('./core/lazy-services-loader.ts'),
  agent: () => import('./agent.ts'),
  api: () => import('./api.ts'),
  commands: () => import('./cli/commands.ts'),
})
