/** Derives the agent's configuration from its settings. */

import { addressBitLength, type Family } from '../core/ip/address.ts'
import type { Pool } from '../core/ip/pool.ts'
import { contains, outermostPrefixes, type Prefix, parsePrefix } from '../core/ip/prefix.ts'
import type { AdvertisedWireguardSettings } from '../core/records/record.ts'
import { tunnelDeviceName } from '../core/text/device-names.ts'
import {
  defaultLimits,
  defaultTiming,
  type FirewallConfig,
  type TunnelConfig,
} from '../core/vocabulary/config.ts'
import type { AppliedKeyChange } from '../wire/cluster-key.ts'
import type { BaseSettings } from './fields.ts'

/** The agent's settings, plus the values derived from them. Deeply frozen. */
export type Config = Readonly<Omit<BaseSettings, keyof DerivedConfig> & DerivedConfig>

type DerivedConfig = ReturnType<typeof deriveConfig>

/**
 * Computes the configuration values that are derived from the settings. `keys` holds the cluster keys in lower-case
 * hex. `previousPools` holds the previous run's address pools (see `pairPoolsWithSubnetLengths`).
 */
export function deriveConfig(
  settings: BaseSettings,
  keys: {
    readonly key: string | undefined
    readonly changes: readonly AppliedKeyChange[]
    readonly accepted: readonly string[]
  },
  isDefault: (key: keyof BaseSettings) => boolean,
  previousPools: readonly Pool[],
) {
  const { webCertFile: certificate, webKeyFile: key, webClientCaFile: clientCa } = settings
  const accepted = isDefault('acceptPrefixes') ? undefined : settings.acceptPrefixes
  const { settleMs, tenureMs, joinTimeoutMs, antiEntropyMs, watchMs } = settings
  const { tombstoneMs, resyncMs, leakMs } = settings
  return {
    seeds: settings.seed,
    operatorKeys: settings.operatorKey,
    nextHops: settings.nextHop,
    publicAddresses: settings.publicAddress,
    /**
     * The networks in which peers may be dialled. Undefined selects the default: private and link-local networks, plus
     * the seeds' networks.
     */
    dialNetworks: isDefault('dialNetworks') ? undefined : settings.dialNetworks,
    /** Undefined if the cluster has no shared key. */
    clusterKey: keys.key,
    /** The key rotations that led to the current `clusterKey`, oldest first. */
    keyChanges: keys.changes,
    clusterKeysAccepted: keys.accepted,
    pools: pairPoolsWithSubnetLengths(settings.pool, settings.prefixLength, previousPools),
    accept: accepted ?? defaultAcceptedPrefixes(settings.pool),
    /** Empty if no bridge is managed. */
    bridge: settings.bridge === 'none' ? '' : settings.bridge,
    firewall: deriveFirewallConfig(settings, accepted ?? []),
    tunnel: deriveTunnelConfig(settings),
    encryption: deriveEncryptionConfig(settings),
    metric: { 4: settings.metric, 6: settings.metric || defaultIpv6RouteMetric },
    web: {
      names: [settings.name, ...settings.webName],
      tls: certificate && key ? { certificate, key, clientCa } : undefined,
    },
    log: { level: settings.logLevel, format: settings.logFormat },
    limits: { ...defaultLimits, nodes: settings.nodesMax, routes: settings.routesMax },
    timing: {
      ...defaultTiming,
      settleMs,
      tenureMs,
      joinTimeoutMs,
      antiEntropyMs,
      watchMs,
      tombstoneMs,
      resyncMs,
      leakMs,
      displacedMs: settings.displacedAfter,
      reclaimMs: settings.reclaimAfter,
    },
  }
}

/**
 * Pairs each pool with the subnet length at the same index. A missing length defaults to the one from the previous
 * run, so that the host keeps its subnet.
 */
export const pairPoolsWithSubnetLengths = (
  prefixes: readonly Prefix[],
  lengths: readonly number[],
  previousPools: readonly Pool[] = [],
): Pool[] =>
  prefixes.map((prefix, index) => ({
    prefix,
    subnetLength:
      lengths[index] ??
      previousPools.find((pool) => contains(prefix, pool.prefix))?.subnetLength ??
      defaultSubnetLength(prefix),
  }))

/** True if the pool's subnets have at most 16 addresses, which is more likely a typo than intended. */
export const hasUndersizedSubnets = ({ prefix, subnetLength }: Pool): boolean =>
  addressBitLength(prefix.family) - subnetLength <= 4

/**
 * Returns the pools whose subnets are undersized, and at most an eighth of the default size. Widening a pool can leave
 * its subnets this small. Skips pools for which the operator has set `prefixLength`.
 */
export const poolsWithUndersizedSubnets = ({ pools, prefixLength }: Config): Pool[] =>
  pools
    .slice(prefixLength.length)
    .filter(
      (pool) =>
        hasUndersizedSubnets(pool) && pool.subnetLength >= defaultSubnetLength(pool.prefix) + 3,
    )

function defaultSubnetLength({ family, length }: Prefix): number {
  const maxDefaultLength = family === 4 ? 30 : length < 64 ? 64 : maxSubnetPrefixLengthByFamily[6]
  return Math.min(length + 10, maxDefaultLength)
}

/**
 * The longest prefix that a subnet may have. It leaves room for a network address, a gateway and at least one more
 * address.
 */
export const maxSubnetPrefixLengthByFamily: Readonly<Record<Family, number>> = { 4: 30, 6: 126 }

/**
 * Derives the firewall settings. Pass only those `acceptedPrefixes` that the operator configured explicitly, because
 * the default is too broad for firewall rules.
 */
function deriveFirewallConfig(
  settings: BaseSettings,
  acceptedPrefixes: readonly Prefix[],
): FirewallConfig | undefined {
  const { masquerade, openForward, noMasquerade } = settings
  const allowFrom = settings.allowFrom.filter((each) => each !== 'any')
  if (!masquerade && !openForward && allowFrom.length === 0) return undefined
  return {
    masquerades: masquerade,
    internalPrefixes: noMasquerade,
    accepted: acceptedPrefixes,
    opensForwarding: openForward,
    ...(allowFrom.length > 0 && {
      allowFrom: outermostPrefixes(allowFrom.filter((each) => each !== 'none')),
    }),
  }
}

function deriveTunnelConfig({
  tunnel,
  tunnelPort: port,
  protocol,
}: BaseSettings): TunnelConfig | undefined {
  if (tunnel === 'never') return undefined
  return {
    device: tunnelDeviceName(protocol),
    id: protocol,
    port,
    isUsedOnLan: tunnel === 'always',
  }
}

const deriveEncryptionConfig = ({
  encrypt,
  wireguardPort: port,
  refuseRelay,
}: BaseSettings):
  | Pick<AdvertisedWireguardSettings, 'port' | 'isRequired' | 'isRelay'>
  | undefined =>
  encrypt === 'off'
    ? undefined
    : { port, isRequired: encrypt === 'required', isRelay: !refuseRelay }

const defaultAcceptedPrefixes = (pools: readonly Prefix[]): readonly Prefix[] => [
  ...pools.filter((pool) => privateAddressRanges.every((space) => space.text !== pool.text)),
  ...privateAddressRanges,
]

const privateAddressRanges: readonly Prefix[] = [
  '10.0.0.0/8',
  '172.16.0.0/12',
  '192.168.0.0/16',
  'fc00::/7',
].flatMap((text) => parsePrefix(text) ?? [])

/** The kernel's default metric for IPv6 routes. The kernel also substitutes it for a metric of 0. */
const defaultIpv6RouteMetric = 1024
