/** Creates simulated hosts. Key, addresses, kernel, disk and configuration depend only on the world's seed. */

import type { FeatureStateMachineFactory } from '../../src/core/agent/feature-state-machine.ts'
import { warningMessage } from '../../src/core/codes/code.ts'
import type { Address } from '../../src/core/ip/address.ts'
import type { Pool } from '../../src/core/ip/pool.ts'
import { type CoreTiming, defaultLimits, defaultTiming } from '../../src/core/vocabulary/config.ts'
import { features } from '../../src/features/features.ts'
import { createHealthReportCodec } from '../../src/wire/health.ts'
import { truncatedSha256 } from '../../src/wire/lists.ts'
import { createEntrySigner, type KeyPair, keyPairFromSeed } from '../../src/wire/signature.ts'
import { deriveWireguardKey, verifyWireguardKeyOwnership } from '../../src/wire/wireguard-key.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCertificateIssuer } from './certificate-issuer.ts'
import {
  type HostObserver,
  lanPrefixLengthFor,
  randomDiskWriteDelayMs,
  SimulatedHost,
  type SimulatedHostOptions,
  toMultiaddr,
} from './host.ts'
import { FakeKernel } from './kernel.ts'
import { signerThatMimicsNewerAgent } from './later-version.ts'
import type { SimulatedNetwork } from './network.ts'
import { FakeStore } from './store.ts'
import { wireguardDeviceName } from './wireguard.ts'
import type { SimulatedWorld } from './world.ts'

export interface HostFactoryDeps {
  readonly world: SimulatedWorld
  readonly network: SimulatedNetwork
  readonly observer: HostObserver
  readonly pool: Pool
  /** The indexes of the hosts that all hosts use as seeds. */
  readonly seeds: readonly number[]
  readonly stateMachines?: readonly FeatureStateMachineFactory[]
  readonly timing: Partial<CoreTiming>
  readonly operator: SimulatedCertificateIssuer | undefined
  readonly hostAt: SimulatedHostOptions['hostAt']
  readonly allHosts: SimulatedHostOptions['allHosts']
}

export const clusterName = 'simulation'

const port = 7946

/** By default, simulated agents run with container DNS names and service addresses, and no other optional features. */
const defaultSettings = { shareLabels: [], dns: true, isolate: 'off' } as never
const enabledFeatures = features.filter((feature) => feature.isEnabled?.(defaultSettings))
const defaultStateMachines = (
  await Promise.all(
    enabledFeatures.flatMap((feature) => feature.stateMachine?.(defaultSettings) ?? []),
  )
).map(({ createStateMachine }) => createStateMachine)

/**
 * Values to take over from another host. By default, a new host gets a fresh key pair and addresses derived from its
 * index.
 */
export interface HostOverrides {
  readonly uplinkAddresses?: readonly Address[]
  readonly keys?: KeyPair
  readonly name?: string | undefined
  /** An existing host whose network location, cluster keys and settings the new host shares. */
  readonly template?: SimulatedHost
}

export function createSimulatedHost(
  index: number,
  deps: HostFactoryDeps,
  { uplinkAddresses = uplinkAddressesOf(index), keys, name, template }: HostOverrides = {},
): SimulatedHost {
  const { world, network, observer, pool, seeds, timing, operator, hostAt, allHosts } = deps
  const pair = keys ?? keyPairFromSeed(world.random.bytes(32))
  const random = world.random.fork()
  const config: SimulatedHostOptions['config'] = {
    self: pair.id,
    name: name ?? `host-${String(index).padStart(3, '0')}`,
    cluster: clusterName,
    software: 'starling/simulated',
    signEntry: createEntrySigner(pair),
    hash: truncatedSha256,
    healthCodec: createHealthReportCodec(pair, ({ code }) => warningMessage(code, '')),
    pools: [pool],
    accept: acceptList,
    announce: [],
    reserve: [],
    bootId: 'boot',
    bridge: 'starling0',
    metric: { 4: 0, 6: 1024 },
    port,
    firewall: { masquerades: true, opensForwarding: true, internalPrefixes: [], accepted: [] },
    tunnel: { device: 'starling-x', id: 83, port: 4790, isUsedOnLan: false },
    wireguardDevice: wireguardDeviceName,
    stateMachines: deps.stateMachines ?? defaultStateMachines,
    featureTables: features.flatMap(({ tables = [] }) => tables),
    timing: { ...defaultTiming, ...timing },
    limits: defaultLimits,
  }
  const kernel = new FakeKernel({
    scope: { table: 254, protocol: 83, interest: [pool.prefix] },
    addresses: uplinkAddresses.map((address) => ({ address, length: lanPrefixLengthFor(address) })),
    scheduleDelivery: (deliver) => world.after(random.between(0.1, 2), deliver),
  })
  const store = new FakeStore({
    scheduleSync: (synced, extraMs) =>
      world.after(randomDiskWriteDelayMs(random) + extraMs, synced),
  })
  const host = new SimulatedHost({
    world,
    network,
    kernel,
    store,
    observer,
    operator,
    hostAt,
    allHosts,
    config,
    uplinkAddresses,
    keys: pair,
    newerVersionSigner: signerThatMimicsNewerAgent(pair),
    seeds: seeds.flatMap((seed) =>
      uplinkAddressesOf(seed)
        .slice(0, 1)
        .map((address) => toMultiaddr(address, port)),
    ),
    clockSkewMs: random.between(-50, 50),
  })
  if (template) {
    host.location = template.location
    host.keyHistory = template.keyHistory
    host.configOverrides = template.configOverrides
    host.enforcedSettings = template.enforcedSettings
  }
  if (template?.location.natAddress) host.wireguard.externalPort = 1_024 + random.below(60_000)
  if (template?.encryption) enableEncryption(host, template.encryption.advertised, random.bytes(32))
  return host
}

/** Enables WireGuard on a host, from its next start. */
export function enableEncryption(
  host: SimulatedHost,
  { isRequired, isRelay }: Record<'isRequired' | 'isRelay', boolean>,
  secret: Uint8Array,
): void {
  const { publicKeyWithProof } = deriveWireguardKey(secret, host.config.self)
  host.encryption = {
    advertised: { port: 7873, isRequired, isRelay, ...publicKeyWithProof },
    isKeyProven: verifyWireguardKeyOwnership,
  }
}

/** Returns the uplink addresses of host number `index`. They are outside every pool that the scenarios use. */
export const uplinkAddressesOf = (index: number, lan = 0): Address[] => {
  const number = index + 1
  const network = lan === 0 ? '192.168' : `10.${lan}`
  return [
    parseAddressOrThrow(`${network}.${number >> 8}.${number & 255}`),
    parseAddressOrThrow(`fd00:a:${lan}::${number.toString(16)}`),
  ]
}

const acceptList = ['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', 'fc00::/7'].map(
  parsePrefixOrThrow,
)
