/** The fast path: an nftables flowtable forwards established connections between containers past the firewall's chains. */

import { assignSettingsToGroup, defineBooleanSetting } from '../../config/field.ts'
import { defineFeature } from '../feature.ts'
import { fastPathMessages } from './codes.ts'
import { fastPathTable } from './core/table.ts'

const settings = assignSettingsToGroup('Host network', {
  fastPath: defineBooleanSetting({
    about:
      'Forwards established connections between containers of different hosts by an nftables flowtable, which saves CPU time (docs/guides/fast-path.md).',
    tradeOffs:
      "The host's firewall rules and counters see only the first packets of such a connection. Needs Linux 5.13 with flowtables, and nft 1.0.2.",
    warningIfOn:
      'with the fast path, the output of nft list ruleset may not load at boot, which would leave the host without its firewall -> delete the table starling-fast from any rules that you save',
    bounds: 'true or false; not with bridge none',
  }),
})

const fastPathModules = {
  modules: [
    'nf_flow_table_inet',
    'nft_flow_offload',
    'nf_tables',
    'nf_conntrack',
    'nf_conntrack_netlink',
    'nft_ct',
    'nft_fib_inet',
  ],
  consequence: 'the fast path is not in use',
  isOptional: true,
} as const

export const fastPathFeature = defineFeature<typeof settings>({
  title: 'Fast path',
  settings,
  validateSettings({ fastPath, bridge }, refuse) {
    if (fastPath && bridge === 'none')
      refuse('fastPath', 'fastPath is on, and bridge is none', 'set fastPath to false')
  },
  codes: fastPathMessages,
  tables: [fastPathTable],
  isEnabled: ({ fastPath }) => fastPath,
  stateMachine: () => import('./core/fast-path.ts'),
  agent: () => import('./agent.ts'),
  api: () => import('./api.ts'),
  commands: () => import('./cli/commands.ts'),
  requiredModules: ({ valuesByKey }) =>
    valuesByKey.get('fastPath') === 'true' ? [fastPathModules] : [],
})
