import type { Libp2pOptions } from '../adapters/libp2p/options.ts'
import { seedAddresses } from '../adapters/libp2p/seeds.ts'
import type { NetlinkOptions } from '../adapters/netlink/kernel.ts'
import type { Config } from '../config/config.ts'
import { version } from '../config/version.ts'
import type { Agent } from '../core/agent.ts'
import type { AdmissionConfig, CoreConfig } from '../core/config.ts'
import type { Snapshot } from '../core/effect.ts'
import { mainTable } from '../core/kernel/route.ts'
import { wireguardDevice } from '../core/text/device-names.ts'
import type { Traffic } from '../ports/traffic.ts'
import { systemClock } from '../runtime/system-clock.ts'
import { type KeyPair, sealer } from '../wire/signature.ts'
import type { WireguardKey } from '../wire/wireguard-key.ts'
import { isProven } from '../wire/wireguard-key.ts'

export interface CoreParts {
  readonly config: Config
  readonly keys: KeyPair
  /** Undefined if encryption is off. */
  readonly wireguardKey: WireguardKey | undefined
  readonly admission: AdmissionConfig
  readonly snapshot: Snapshot
  readonly bootId: string
}

export const netlinkOptions = (config: Config, node: string): NetlinkOptions => ({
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
    seedAddresses: () => seedAddresses([...config.seeds, ...nodeAddress(config)], config.port),
  },
})

/** The manifest passes the Node's address, at which the other nodes dial this one. */
const nodeAddress = ({ kubernetes }: Config): string[] =>
  kubernetes && process.env.NODE_IP ? [process.env.NODE_IP] : []

export const transportOptions = (
  { config, keys, admission }: CoreParts,
  agent: Agent,
  traffic: Traffic,
): Libp2pOptions => ({
  keys,
  cluster: config.cluster,
  // The first key is offered. The others are only accepted.
  clusterKeys: [config.clusterKey ?? [], config.clusterKeysAccepted]
    .flat()
    .map((key) => Buffer.from(key, 'hex')),
  credentials: {
    required: admission.mode === 'signed',
    own: () => agent.forTransport.certificate(),
    refusal: (peer, certificate) => agent.forTransport.refusal(peer, certificate),
  },
  listen: config.listen.map(({ text }) => text),
  port: config.port,
  seeds: config.seeds,
  defaultPort: config.port,
  dialNetworks: config.dialNetworks,
  publicAddresses: config.publicAddresses.map(({ text }) => text),
  isPublic: config.publicAddresses.length > 0 || config.encryption !== undefined,
  isListed: (ip) => agent.forTransport.isListed(ip),
  knows: (node) => agent.forTransport.knows(node),
  hasMember: (node) => agent.forTransport.hasMember(node),
  memberAt: (address) => agent.forTransport.memberAt(address),
  joins: () => agent.forTransport.joins(),
  nodesMax: config.limits.nodes,
  watchMs: config.timing.watchMs,
  clock: systemClock,
  rng: Math.random,
  traffic,
})

export function coreConfig({
  config,
  keys,
  wireguardKey,
  snapshot,
  bootId,
  admission,
}: CoreParts): CoreConfig {
  return {
    admission,
    self: keys.id,
    name: config.name,
    cluster: config.cluster,
    software: version,
    seal: sealer(keys),
    bootId,
    wallOffsetMs,
    pools: config.pools,
    accept: config.accept,
    announce: config.announce,
    reserve: config.reserve,
    bridge: config.bridge,
    metric: config.metric,
    ...(config.table !== mainTable && { table: config.table }),
    port: config.port,
    discovers: config.discovers,
    dns: config.dns,
    hasInventory: config.kubernetes,
    seeded: config.seeds.length > 0 || snapshot.known.some(({ remainMs }) => remainMs > 0),
    timing: config.timing,
    limits: config.limits,
    ...(config.firewall ? { firewall: config.firewall } : {}),
    ...(config.tunnel ? { tunnel: config.tunnel } : {}),
    ...(config.encryption &&
      wireguardKey && {
        encryption: { offer: { ...config.encryption, ...wireguardKey.proven }, isProven },
      }),
    wireguardDevice: wireguardDevice(config.protocol),
    publicAddresses: config.publicAddresses,
    mtu: config.mtu,
    refusesUnclaimed: config.refusesUnclaimed,
  }
}

/** Leases and claims use the wall clock as of the start, so that later changes do not affect them. */
export const wallOffsetMs = Date.now() - systemClock.now()
