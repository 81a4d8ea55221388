/** Analyses the host's firewall as the agent does, so that `doctor` and `status` agree. */

import { networkInterfaces } from 'node:os'
import { type HostFact, knownFact } from '../../adapters/doctor/fact.ts'
import {
  findUplinkAmong,
  readFirewallChains,
  readHostNetworks,
} from '../../adapters/doctor/firewall.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import { analyseFirewall } from '../../adapters/firewall/survey.ts'
import { listFirewallNeeds } from '../../config/firewall-needs.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import type { FirewallSurveyFindings } from '../../core/kernel/resources.ts'
import type { SettingInfo } from '../../wire/proto/starling.ts'
import type { CliFeatures } from '../feature.ts'
import { type AgentFacts, parseDoctorSettings } from './check.ts'

export interface DoctorSurveyRequest {
  readonly settings: readonly SettingInfo[]
  readonly features: CliFeatures
  readonly agent: AgentFacts | undefined
  readonly uplink: string
  readonly seedAddresses: readonly string[]
}

export async function surveyFirewall(
  request: DoctorSurveyRequest,
): Promise<HostFact<FirewallSurveyFindings>> {
  const { settings, features, agent, uplink, seedAddresses } = request
  const chains = await readFirewallChains(listOwnNftTables(features))
  if (!chains.isKnown) return chains
  const { bridge, pools, opensForwarding } = parseDoctorSettings(settings)
  const ownAddresses =
    agent?.status.nextHops ?? (networkInterfaces()[uplink] ?? []).map(({ address }) => address)
  const peerAddresses =
    agent?.peers.flatMap(({ self, nextHops }) => (self ? [] : nextHops)) ?? seedAddresses
  const subnets = agent?.status.claims.flatMap(({ prefix }) => parsePrefix(prefix) ?? []) ?? pools
  return knownFact(
    analyseFirewall(chains.value, {
      site: {
        bridge,
        pools,
        subnets: bridge === '' ? [] : subnets,
        opens: opensForwarding,
        uplink: findUplinkAmong(ownAddresses),
        networks: readHostNetworks(),
        peers: peerAddresses.flatMap((text) => parseAddress(text) ?? []),
      },
      needs: listFirewallNeeds(settings, features),
      links: [uplink],
      isAlone: agent?.status.nodes === 1,
      outer: [],
    }),
  )
}
