/** Turns the configuration into the options of the core and its adapters, for the daemon and the dry run. */

import type { Libp2pOptions } from '../adapters/libp2p/options.ts'
import { resolveSeedAddresses } from '../adapters/libp2p/seed-resolver.ts'
import type { NetlinkOptions } from '../adapters/netlink/kernel.ts'
import type { Config } from '../config/derived.ts'
import { version } from '../config/version.ts'
import type { Agent } from '../core/agent/agent.ts'
import type { AgentConfig } from '../core/agent/components.ts'
import { mainRoutingTableId } from '../core/kernel/route.ts'
import { baseNftTables } from '../core/kernel/tables/tables.ts'
import { wireguardDeviceNameFor } from '../core/text/device-names.ts'
import type { AdmissionConfig } from '../core/vocabulary/config.ts'
import type { StoredState } from '../core/vocabulary/effect.ts'
import type { Discovery, DiscoveryOptions } from '../ports/discovery.ts'
import { systemClock } from '../ports/system-clock.ts'
import type { TrafficCounters } from '../ports/traffic.ts'
import { createHealthReportCodec } from '../wire/health.ts'
import { truncatedSha256 } from '../wire/lists.ts'
import { createEntrySigner, type KeyPair } from '../wire/signature.ts'
import { verifyWireguardKeyOwnership, type WireguardKey } from '../wire/wireguard-key.ts'
import type { ClusterKeys } from './cluster-keys.ts'
import type { LoadedFeatures } from './feature.ts'

export interface CoreDeps {
  readonly config: Config
  readonly keys: KeyPair
  readonly clusterKeys: ClusterKeys
  /** Undefined if encryption is off. */
  readonly wireguardKey: WireguardKey | undefined
  readonly admission: AdmissionConfig
  readonly snapshot: StoredState
  readonly bootId: string
  readonly isFounder?: boolean
  readonly features: LoadedFeatures
}

export const buildNetlinkOptions = (config: Config, node: string): NetlinkOptions => ({
  node,
  scope: {
    table: config.table,
    protocol: config.protocol,
    interest: config.pools.map((pool) => pool.prefix),
  },
  uplink: {
    ...(config.interface === undefined ? {} : { interface: config.interface }),
    nextHops: config.nextHops,
    bridge: config.bridge,
    resolveSeedAddresses: () =>
      resolveSeedAddresses([...config.seeds, ...kubernetesNodeAddress(config)], config.port),
  },
})

/** On Kubernetes, returns the address at which peers dial this Node. The manifest passes it in NODE_IP. */
const kubernetesNodeAddress = ({ kubernetes }: Config): string[] =>
  kubernetes && process.env.NODE_IP ? [process.env.NODE_IP] : []

export const buildLibp2pOptions = (
  { config, keys, clusterKeys, admission }: CoreDeps,
  agent: Agent,
  traffic: TrafficCounters,
): Libp2pOptions => ({
  keys,
  cluster: config.cluster,
  clusterKeys: () => clusterKeys.acceptedKeys(agent.transportView.keyIds()),
  credentials: {
    required: admission.mode === 'signed',
    ownCertificate: () => agent.transportView.certificate(),
    refusalReason: (peer, certificate) => agent.transportView.refusalReason(peer, certificate),
  },
  listen: config.listen.map(({ text }) => text),
  port: config.port,
  seeds: config.seeds,
  defaultPort: config.port,
  dialNetworks: config.dialNetworks,
  publicAddresses: config.publicAddresses.map(({ text }) => text),
  isPublic: config.publicAddresses.length > 0 || config.encryption !== undefined,
  ...agent.transportView,
  nodesMax: config.limits.nodes,
  watchMs: config.timing.watchMs,
  clock: systemClock,
  rng: Math.random,
  traffic,
})

export function buildAgentConfig(deps: CoreDeps): AgentConfig {
  const { keys, wireguardKey, snapshot, bootId, admission, features } = deps
  // Strip the secrets from the configuration, so that the core never sees them.
  const {
    clusterKey,
    clusterKeyAccept,
    clusterKeysAccepted,
    keyChanges,
    joinToken,
    ...withoutSecrets
  } = deps.config
  const { keyring } = deps.clusterKeys
  const { table, firewall, tunnel, encryption, ...config } = withoutSecrets
  return {
    ...features.hooks.reduce(
      (all, { coreConfigOverrides }) => Object.assign(all, coreConfigOverrides),
      {},
    ),
    ...config,
    admission,
    bootId,
    isFounder: deps.isFounder === true,
    wallOffsetMs: wallClockOffsetMs,
    self: keys.id,
    software: version,
    signEntry: createEntrySigner(keys),
    hash: truncatedSha256,
    healthCodec: createHealthReportCodec(keys, features.describe),
    ...(keyring && { keyring }),
    ...(table !== mainRoutingTableId && { table }),
    ...(firewall && { firewall }),
    ...(tunnel && { tunnel }),
    ...(encryption &&
      wireguardKey && {
        encryption: {
          advertised: { ...encryption, ...wireguardKey.publicKeyWithProof },
          isKeyProven: verifyWireguardKeyOwnership,
        },
      }),
    // A node that has left and joined again also knows its own tombstone, which leads to no peer.
    hasSeeds:
      config.seeds.length > 0 ||
      snapshot.known.some(({ entry, remainMs }) => remainMs > 0 && entry.body.origin !== keys.id),
    stateMachines: features.stateMachines,
    offChecks: features.offChecks,
    featureTables: features.ownTables.filter((table) => !baseNftTables.includes(table)),
    wireguardDevice: wireguardDeviceNameFor(config.protocol),
    refusesUnclaimed: config.refuseUnclaimed,
  }
}

export const createDiscovery = (
  { features }: CoreDeps,
  options: DiscoveryOptions,
): Discovery | undefined =>
  features.hooks.find((hooks) => hooks.createDiscovery)?.createDiscovery?.(options)

/**
 * The offset from the monotonic clock to the wall clock. It is fixed at start-up, so that later clock changes do not
 * affect leases and claims.
 */
export const wallClockOffsetMs = Date.now() - systemClock.now()
