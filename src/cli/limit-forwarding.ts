/**
 * Implements `starling limit-forwarding`, which keeps a Docker host and its containers closed while no agent is running.
 * The installed package runs it when Docker starts, and when nftables.service has loaded its rules.
 */

import { readdir } from 'node:fs/promises'
import { readProgramOutput } from '../adapters/doctor/fact.ts'
import { readHostNetworks } from '../adapters/doctor/firewall.ts'
import { createFirewall, type FirewallOptions } from '../adapters/firewall/firewall.ts'
import { listOwnNftTables } from '../adapters/firewall/own-tables.ts'
import { readIdentity } from '../adapters/store/identity.ts'
import { readStoredState } from '../adapters/store/store.ts'
import { hasListener } from '../api/socket.ts'
import { loadConfig } from '../config/config.ts'
import type { Config } from '../config/derived.ts'
import { settingsSchemaOf } from '../config/schema.ts'
import { describeDropPolicy } from '../core/codes/host.ts'
import { clusterAddressesOf, opensForwarding } from '../core/host/forward-rules.ts'
import {
  contains,
  containsAddress,
  excludePrefixes,
  outermostPrefixes,
  type Prefix,
  parsePrefix,
} from '../core/ip/prefix.ts'
import type { DesiredForwardRules, ResourceReconcileResult } from '../core/kernel/resources.ts'
import { recordUnlessTombstone } from '../core/records/record.ts'
import {
  firewallTableName,
  tunnelDeviceName,
  wireguardDeviceNameFor,
} from '../core/text/device-names.ts'
import { systemClock } from '../ports/system-clock.ts'
import type { CliFeatures } from './feature.ts'
import { CommandError, exitCode } from './session.ts'
import { findSystemdService } from './systemd.ts'

type Trigger = 'before-docker' | 'after-docker' | 'after-flush'

export async function limitForwarding(
  trigger: Trigger,
  { features }: { readonly features: CliFeatures },
): Promise<number> {
  const schema = settingsSchemaOf(features)
  const serviceConfig = loadConfig({
    schema,
    args: [],
    env: { ...(await findSystemdService())?.environment, ...process.env },
  })
  // Fall back to the defaults: invalid settings must not leave forwarding unrestricted.
  const loaded = serviceConfig.ok ? serviceConfig : loadConfig({ schema, args: [], env: {} })
  if (!loaded.ok)
    throw new CommandError('usage', 'the settings cannot be read: starling config says why')
  const { dropPoliciesSet = [], error } = await installForwardRules(loaded.config, {
    ownTables: listOwnNftTables(features),
    // An agent that runs knows its rules better, and repairs them itself.
    isGuess: !serviceConfig.ok || (await hasListener(loaded.config.socket).catch(() => true)),
    expectsDocker: trigger === 'before-docker',
  })
  for (const family of dropPoliciesSet) console.log(describeDropPolicy(family))
  if (error === undefined) return exitCode.success
  const fix = `fix that, and run starling limit-forwarding ${trigger} as root`
  throw new CommandError('unwritable', `cannot limit forwarding (${error}): ${fix}`)
}

/** Does what the agent would do about forwarded packets. */
export async function installForwardRules(
  config: Config,
  options: Pick<FirewallOptions, 'ownTables' | 'isGuess' | 'expectsDocker'>,
): Promise<ResourceReconcileResult> {
  const desired = await reconstructForwardRules(config)
  const firewall = createFirewall({
    ...options,
    name: firewallTableName(config.protocol),
    clock: systemClock,
    isGuess: options.isGuess || !desired.policy?.hasTraffic,
  })
  const result = await firewall.reconcile({ resource: 'opening', desired })
  await firewall.stop()
  return result
}

/** Reconstructs the rules that the agent would want, from the state and the routes that its last run left. */
async function reconstructForwardRules(config: Config): Promise<DesiredForwardRules> {
  const { stateDir, bridge, protocol, encryption, firewall } = config
  const stored = await readIdentity(stateDir)
    .then((identity) => identity && readStoredState(stateDir, identity.id))
    // If the stored state is damaged, continue without it. Reporting the damage is left to the agent.
    .catch(() => undefined)
  const record = recordUnlessTombstone(stored?.own.entry)
  const { pools } = record ?? config
  const others = (stored?.known ?? []).flatMap(({ entry }) => recordUnlessTombstone(entry) ?? [])
  const routed = [
    ...(await readOwnRoutes(config)),
    ...others.flatMap(({ claims }) => claims.map(({ prefix }) => prefix)),
    ...others
      .flatMap(({ extras }) => extras)
      .filter((prefix) => config.accept.some((range) => contains(range, prefix))),
  ]
  const networks = readHostNetworks()
  const lans = networks.flatMap(({ link, prefix }) => (link === bridge ? [] : prefix))
  const subnets = record?.claims.map(({ prefix }) => prefix) ?? []
  const isNextHopIn = (network: Prefix) =>
    record?.nextHops.some((each) => containsAddress(network, each))
  const wireguard = wireguardDeviceNameFor(protocol)
  return {
    opens: record !== undefined && opensForwarding(config, record.extras),
    allowFrom: record && firewall?.allowFrom,
    bridge,
    relay: encryption?.isRelay ? wireguard : undefined,
    pools,
    poolRanges: pools.flatMap(({ prefix }) => excludePrefixes(prefix, lans)),
    subnets: outermostPrefixes(subnets),
    activeSubnets: subnets,
    announced: outermostPrefixes(record?.extras ?? []),
    // The private address of a host behind NAT may be a stranger's here.
    ...clusterAddressesOf(
      pools,
      routed,
      others.filter(({ nat }) => !nat || nat.outside.text === record?.nat?.outside.text),
    ),
    uplinks: [
      ...networks.flatMap(({ link, prefix }) => (isNextHopIn(prefix) ? link : [])),
      tunnelDeviceName(protocol),
      wireguard,
    ],
    links: await readdir('/sys/class/net').then(
      (links) => links.filter((link) => !link.startsWith('veth')),
      () => [],
    ),
    policy: { switchedOn: [], hasTraffic: record !== undefined },
  }
}

async function readOwnRoutes({ protocol, table }: Config): Promise<Prefix[]> {
  const own = ['route', 'show', 'proto', `${protocol}`, 'table', `${table}`, 'type', 'unicast']
  const listings = await Promise.all(
    ['-4', '-6'].map((family) => readProgramOutput('ip', family, ...own)),
  )
  return listings
    .flatMap((listing) => (listing.isKnown ? (listing.value.match(/^\S+/gm) ?? []) : []))
    .flatMap(
      (text) => parsePrefix(text) ?? parsePrefix(`${text}/${text.includes(':') ? 128 : 32}`) ?? [],
    )
}
