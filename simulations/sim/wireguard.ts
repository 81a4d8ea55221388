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
} from '../../src/core/paths/encryption/wireguard-peers.ts'
import {
  bytesReceivedFromKeepalivePeers,
  WireguardPeerPlanner,
} from '../../src/core/paths/encryption/wireguard-peers.ts'
import { isEqual } from '../../src/core/step/equal.ts'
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
const flowMs = 30_000

export class FakeWireguard {
  location = publicInternetLocation
  /** The external port that the NAT maps this device to. */
  outsidePort = 1
  isBlocked = false
  /**
   * Gives this device the current time, and the WireGuard devices of the hosts that it can reach. The simulated host
   * replaces these defaults.
   */
  around = { now: (): Millis => 0, reached: (): readonly FakeWireguard[] => [] }
  readonly kernel: FakeKernel
  readonly #peers = new Map<string, Peer>()
  #allowed = new PrefixTrie<{ readonly prefix: Prefix; readonly key: string }>()
  readonly #sentAt = new Map<FakeWireguard, Millis>()
  #publicKey = ''
  #port = 0

  constructor(kernel: FakeKernel) {
    this.kernel = kernel
  }

  /** Returns a function that configures this simulated WireGuard device. Each agent process gets its own. */
  adapter(
    publicKey: string,
  ): (wanted: DesiredWireguardState | undefined) => ResourceReconcileResult {
    const changes = new WireguardPeerPlanner()
    return (wanted) => {
      if (this.kernel.linkIndex(wireguardDeviceName) === undefined) {
        this.#peers.clear()
        this.#allowed = new PrefixTrie()
      }
      this.kernel.configureTunnel(wanted, wireguardDeviceName)
      this.#publicKey = publicKey
      this.#port = wanted?.port ?? 0
      const byKey = Map.groupBy(this.#allowed.values(), ({ key }) => key)
      const found = [...this.#peers].map(([key, peer]) => ({
        ...peer,
        allowed: byKey.get(key)?.map(({ prefix }) => prefix) ?? [],
      }))
      for (const change of changes.take(wanted?.peers ?? [], found)) this.#apply(change)
      return { counters: bytesReceivedFromKeepalivePeers(wanted?.peers ?? [], found) }
    }
  }

  /** Sends the persistent keepalives. Must be called every 25 s. */
  keepAlive(): void {
    for (const peer of this.#peers.values())
      if (peer.keepaliveSeconds > 0) this.#reach(peer, 'send')
  }

  /**
   * Follows a packet through WireGuard, via a relay host if needed, and returns the kernel that finally receives it.
   * If `how` is `look`, this only inspects the path, without changing NAT state, peer endpoints or counters.
   */
  carry(packet: Packet, how: 'send' | 'look', relaysLeft = 1): FakeKernel | undefined {
    const peer = this.#peerFor(packet.to)
    const other = peer && this.#reach(peer, how)
    if (!other || other.#peerFor(packet.from)?.publicKey !== this.#publicKey) return undefined
    if (other.kernel.routeTo(packet.to)?.type !== 'encrypted') return other.kernel
    return relaysLeft > 0 && other.kernel.forwards
      ? other.carry(packet, how, relaysLeft - 1)
      : undefined
  }

  #reach({ endpoint, publicKey }: Peer, how: 'send' | 'look'): FakeWireguard | undefined {
    const other = endpoint && this.around.reached().find((each) => each.#isAt(endpoint, this))
    if (!other || !this.#isUp) return undefined
    if (how === 'send') this.#sentAt.set(other, this.around.now())
    const back = other.#peers.get(this.#publicKey)
    if (!back || !other.#isUp || other.#publicKey !== publicKey) return undefined
    if (how === 'look') return other
    const address = this.kernel
      .locateUplink()
      .nextHops.find(({ family }) => family === endpoint.address.family)
    back.endpoint =
      this.#isBeside(other) || !this.#outside
        ? address && { address, port: this.#port }
        : this.#outside
    back.receivedBytes += 1
    return other
  }

  #isAt(endpoint: PeerEndpoint, sender: FakeWireguard): boolean {
    const isOwn =
      this.kernel.has(endpoint.address) || isEqual(endpoint.address, this.location.publicAddress)
    if (!this.#outside || this.#isBeside(sender)) return endpoint.port === this.#port && isOwn
    return (
      isEqual(endpoint, this.#outside) &&
      this.around.now() < (this.#sentAt.get(sender) ?? -flowMs) + flowMs
    )
  }

  #isBeside(other: FakeWireguard): boolean {
    return this.location.site === other.location.site
  }

  get #outside(): PeerEndpoint | undefined {
    const { outside: address } = this.location
    return address && { address, port: this.outsidePort }
  }

  get #isUp(): boolean {
    return !this.isBlocked && this.kernel.isUp(this.kernel.linkIndex(wireguardDeviceName) ?? 0)
  }

  #peerFor(address: Address): Peer | undefined {
    const [longest] = [...this.#allowed.covering(singleAddressPrefix(address))].sort(
      (a, b) => b.prefix.length - a.prefix.length,
    )
    return longest && this.#peers.get(longest.key)
  }

  #apply({
    publicKey: key,
    isRemoved,
    added = [],
    endpoint,
    keepaliveSeconds = 0,
  }: WireguardPeerChange): void {
    const before = this.#peers.get(key)
    if (isRemoved) {
      for (const one of [...this.#allowed.values()])
        if (one.key === key) this.#allowed.delete(one.prefix)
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
    for (const prefix of added) this.#allowed.set(prefix, { prefix, key })
    if (keepaliveSeconds > (before?.keepaliveSeconds ?? 0)) this.#reach(peer, 'send')
  }
}
