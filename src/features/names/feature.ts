/** Lets containers find each other by name, on all hosts. */

import {
  assignSettingsToGroup,
  defineBooleanSetting,
  defineListSetting,
} from '../../config/field.ts'
import { makeParseError, type SettingParser, withKeyword } from '../../config/parsers.ts'
import { type Address, isLoopback, isUnroutable, parseAddress } from '../../core/ip/address.ts'
import { natModules } from '../../core/text/kernel-modules.ts'
import { defineFeature } from '../feature.ts'
import { managedDirectoryVariable } from '../offers.ts'
import { dnsMessages } from './codes.ts'
import { fileNamePattern } from './core/files.ts'
import { dnsRedirectTable } from './core/table.ts'

/** Parses the IP address of an upstream DNS server. Rejects unroutable addresses, except loopback. */
const parseServerAddress: SettingParser<Address> = (written) => {
  const value = parseAddress(written)
  return value && (isLoopback(value) || !isUnroutable(value))
    ? { value }
    : makeParseError(
        'is not the IP address of a server',
        'write an address without a port, or none',
      )
}

const settings = assignSettingsToGroup('Host network', {
  dns: defineBooleanSetting({
    about:
      "Publishes the names of this host's containers, and answers their DNS queries (docs/guides/names.md).",
    tradeOffs: 'Needs nft, port 7853, and a second process.',
    bounds: 'true or false; not with kubernetes or bridge none',
    valueForNewHost: 'true',
  }),
  dnsResolver: defineListSetting(withKeyword('none', parseServerAddress), 3, {
    value: 'address',
    defaultText: 'those of /etc/resolv.conf',
    about: 'Resolver for names outside the cluster. `none`: this host has no resolver.',
    tradeOffs: 'It does not follow when DHCP gives the host other resolvers.',
  }),
})

export type DnsSettings = typeof settings

/** The service's unit and the agent's container set this, because a socket unit or another container runs the resolver. */
export const isResolverManaged: boolean = Boolean(process.env[managedDirectoryVariable])

/** They lie beside the agent's socket, so that each agent of a host has its own. */
export const resolverFilesOf = ({ socket }: { readonly socket: string }) => ({
  directory:
    process.env[managedDirectoryVariable] ||
    `${socket}.names`.replace(/\bstarling\.sock\.names$/, 'names'),
  pattern: fileNamePattern,
})

const dnsRedirectModules = {
  modules: [...natModules, 'nft_nat'],
  consequence: 'containers resolve no names',
} as const

export const namesFeature = defineFeature({
  title: 'Names of containers',
  settings,
  validateSettings(parsed, refuse) {
    if (parsed.dns && (parsed.kubernetes || parsed.bridge === 'none')) {
      const cause = parsed.kubernetes ? 'Kubernetes has its own DNS' : 'bridge is none'
      refuse('dns', `dns is on, and ${cause}`, 'set dns to false')
    }
  },
  codes: dnsMessages,
  tables: [dnsRedirectTable],
  firewallNeeds: (setting, allowFrom) =>
    setting('dns') === 'true'
      ? [
          { kind: 'gateway-port', port: 53, bridge: setting('bridge') },
          ...allowFrom.map(
            (from) => ({ kind: 'gateway-port', port: 53, bridge: '', from }) as const,
          ),
          { kind: 'dnat', table: dnsRedirectTable },
        ]
      : [],
  isEnabled: ({ dns }) => dns,
  runFiles: resolverFilesOf,
  stateMachine: () => import('./core/names.ts'),
  agent: () => import('./agent.ts'),
  api: () => import('./api.ts'),
  commands: () => import('./cli/commands.ts'),
  requiredModules: ({ valuesByKey }) =>
    valuesByKey.get('dns') === 'true' ? [dnsRedirectModules] : [],
})
