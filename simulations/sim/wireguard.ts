/** A simulated WireGuard device: cryptokey routing, learned endpoints, and the NAT in front of its host. */

import type { Address } from '../../src/core/ip/address.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import { singleAddressPrefix } from '../../src/core/ip/prefix.ts'
import { PrefixTrie } from '../../src/core/ip/prefix-trie.ts'
import type {
  DesiredWireguardState,
  ResourceReconcileResult,
} from '../../src/core/kernel/resources.ts'
import type {
  PeerEndpoint,
  WireguardDevicePeer,
  WireguardPeerChange,
} from '../../src/core/paths/encryption/wireguard-peer-planner.ts'
import {
  collectPeerRxBytes,
  WireguardPeerPlanner,
} from '../../src/core/paths/encryption/wireguard-peer-planner.ts'
import { isDeepEqual } from '../../src/core/step/equal.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { FakeKernel } from './kernel.ts'
import { publicInternetLocation } from './location.ts'

export const wireguardDeviceName = 'starling-w'

interface Peer extends Omit<WireguardDevicePeer, 'allowed'> {
  endpoint: PeerEndpoint | undefined
  receivedBytes: number
}

interface Packet {
  readonly from: Address
  readonly to: Address
}

/** How long NAT remembers a UDP flow. */
const udpFlowTimeoutMs = 30_000

export class FakeWireguard {
  location = publicInternetLocation
  /** The external port that the NAT maps this device to. */
  externalPort = 1
  isBlocked = false
  /**
   * Gives this device the current time, and the WireGuard devices of the hosts that it can reach. The simulated host
   * replaces these defaults.
   */
  deps = { now: (): Millis => 0, reachableDevices: (): readonly FakeWireguard[] => [] }
  readonly kernel: FakeKernel
  readonly #peers = new Map<string, Peer>()
  #allowedIps = new PrefixTrie<{ readonly prefix: Prefix; readonly key: string }>()
  readonly #sentAt = new Map<FakeWireguard, Millis>()
  #publicKey = ''
  #port = 0

  constructor(kernel: FakeKernel) {
    this.kernel = kernel
  }

  /** Returns a function that configures this simulated WireGuard device. Each agent process gets its own. */
  createReconciler(
    publicKey: string,
  ): (wanted: DesiredWireguardState | undefined) => ResourceReconcileResult {
    const planner = new WireguardPeerPlanner()
    return (wanted) => {
      if (this.kernel.linkIndex(wireguardDeviceName) === undefined) {
        this.#peers.clear()
        this.#allowedIps = new PrefixTrie()
      }
      this.kernel.configureTunnel(wanted, wireguardDeviceName)
      this.#publicKey = publicKey
      this.#port = wanted?.port ?? 0
      const byKey = Map.groupBy(this.#allowedIps.values(), ({ key }) => key)
      const found = [...this.#peers].map(([key, peer]) => ({
        ...peer,
        allowed: byKey.get(key)?.map(({ prefix }) => prefix) ?? [],
      }))
      for (const change of planner.planChanges(wanted?.peers ?? [], found))
        this.#applyPeerChange(change)
      return { counters: collectPeerRxBytes(wanted?.peers ?? [], found) }
    }
  }

  /** Sends the persistent keepalives. Must be called every 25 s. */
  sendKeepalives(): void {
    for (const peer of this.#peers.values())
      if (peer.keepaliveSeconds > 0) this.#contactPeer(peer, 'send')
  }

  /**
   * Follows a packet through WireGuard, via a relay host if needed, and returns the kernel that finally receives it.
   * If `mode` is `look`, this only inspects the path, without changing NAT state, peer endpoints or counters.
   */
  routePacket(packet: Packet, mode: 'send' | 'look', relaysLeft = 1): FakeKernel | undefined {
    const peer = this.#peerFor(packet.to)
    const other = peer && this.#contactPeer(peer, mode)
    if (!other || other.#peerFor(packet.from)?.publicKey !== this.#publicKey) return undefined
    if (other.kernel.routeTo(packet.to)?.type !== 'encrypted') return other.kernel
    return relaysLeft > 0 && other.kernel.isForwarding
      ? other.routePacket(packet, mode, relaysLeft - 1)
      : undefined
  }

  #contactPeer({ endpoint, publicKey }: Peer, mode: 'send' | 'look'): FakeWireguard | undefined {
    const other =
      endpoint && this.deps.reachableDevices().find((each) => each.#isReachableAt(endpoint, this))
    if (!other || !this.#isUp) return undefined
    if (mode === 'send') this.#sentAt.set(other, this.deps.now())
    const senderPeer = other.#peers.get(this.#publicKey)
    if (!senderPeer || !other.#isUp || other.#publicKey !== publicKey) return undefined
    if (mode === 'look') return other
    const address = this.kernel
      .locateUplink()
      .nextHops.find(({ family }) => family === endpoint.address.family)
    senderPeer.endpoint =
      this.#isOnSameSite(other) || !this.#externalEndpoint
        ? address && { address, port: this.#port }
        : this.#externalEndpoint
    senderPeer.receivedBytes += 1
    return other
  }

  #isReachableAt(endpoint: PeerEndpoint, sender: FakeWireguard): boolean {
    const isOwn =
      this.kernel.hasAddress(endpoint.address) ||
      isDeepEqual(endpoint.address, this.location.publicAddress)
    if (!this.#externalEndpoint || this.#isOnSameSite(sender))
      return endpoint.port === this.#port && isOwn
    return (
      isDeepEqual(endpoint, this.#externalEndpoint) &&
      this.deps.now() < (this.#sentAt.get(sender) ?? -udpFlowTimeoutMs) + udpFlowTimeoutMs
    )
  }

  #isOnSameSite(other: FakeWireguard): boolean {
    return this.location.site === other.location.site
  }

  get #externalEndpoint(): PeerEndpoint | undefined {
    const { natAddress: address } = this.location
    return address && { address, port: this.externalPort }
  }

  get #isUp(): boolean {
    return !this.isBlocked && this.kernel.isUp(this.kernel.linkIndex(wireguardDeviceName) ?? 0)
  }

  #peerFor(address: Address): Peer | undefined {
    const [longest] = [...this.#allowedIps.valuesContaining(singleAddressPrefix(address))].sort(
      (a, b) => b.prefix.length - a.prefix.length,
    )
    return longest && this.#peers.get(longest.key)
  }

  #applyPeerChange({
    publicKey: key,
    isRemoved,
    added = [],
    endpoint,
    keepaliveSeconds = 0,
  }: WireguardPeerChange): void {
    const before = this.#peers.get(key)
    if (isRemoved) {
      for (const one of [...this.#allowedIps.values()])
        if (one.key === key) this.#allowedIps.delete(one.prefix)
      return void this.#peers.delete(key)
    }
    const peer = {
      receivedBytes: 0,
      ...before,
      publicKey: key,
      endpoint: endpoint ?? before?.endpoint,
      keepaliveSeconds,
    }
    this.#peers.set(key, peer)
    for (const prefix of added) this.#allowedIps.set(prefix, { prefix, key })
    if (keepaliveSeconds > (before?.keepaliveSeconds ?? 0)) this.#contactPeer(peer, 'send')
  }
}
