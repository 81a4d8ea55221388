/** Finds other nodes on the LAN by multicast DNS. */

import { assignSettingsToGroup, defineScalarSetting } from '../../config/field.ts'
import { makeParseError, type SettingParser } from '../../config/parsers.ts'
import { address } from '../../core/ip/address.ts'
import { defineFeature } from '../feature.ts'
import { discoveryMessages } from './codes.ts'

/** Also accepts `true` and `false`, because a flag without a value means true. */
const onOffAuto: SettingParser<'on' | 'off' | 'auto'> = (written) => {
  if (/^(true|on)$/i.test(written)) return { value: 'on' }
  if (/^(false|off)$/i.test(written)) return { value: 'off' }
  return written.toLowerCase() === 'auto'
    ? { value: 'auto' }
    : makeParseError('is not known here', 'write on, off or auto')
}

const settings = assignSettingsToGroup('Cluster', {
  discover: defineScalarSetting(onOffAuto, {
    value: 'on|off|auto',
    default: ['auto'],
    about:
      'Finds nodes on the LAN by multicast DNS. auto: if there is a cluster key. The flag alone means on.',
    tradeOffs: "Without a cluster key, all agents on the LAN with this cluster's name join.",
    bounds: 'on, off or auto',
    isSwitch: true,
    sharedViaInvitation: 'optional',
  }),
})

export const discoveryFeature = defineFeature({
  title: 'Discovery',
  settings,
  codes: discoveryMessages,
  // With `auto`, an invitation's seeds find the cluster, so nothing depends on discovery.
  firewallNeeds(setting) {
    const mdns = { protocol: 'udp', port: 5353, group: address(4, 0xe000_00fbn) } as const
    if (setting('discover') === 'on') return [{ kind: 'port', ...mdns }]
    // With `auto`, hearing nobody is harmless, but a refused query is reported.
    const hasKey = setting('clusterKey') !== '' || setting('clusterKeyFile') !== ''
    return setting('discover') === 'auto' && hasKey ? [{ kind: 'outgoing', ...mdns }] : []
  },
  isEnabled: ({ discover, clusterKey }) =>
    discover === 'on' || (discover === 'auto' && clusterKey !== undefined),
  agent: () => import('./agent.ts'),
})
