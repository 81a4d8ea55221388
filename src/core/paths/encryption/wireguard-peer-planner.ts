/**
 * Computes the fewest changes that give a WireGuard device its desired peers. Endpoints that work are left unchanged.
 */

import type { Prefix } from '../../ip/prefix.ts'
import type { WireguardPeer, WireguardPeerRxBytes } from '../../kernel/resources.ts'
import { isDeepEqual } from '../../step/equal.ts'

export type PeerEndpoint = WireguardPeer['endpoints'][number]

/** A peer's current state, as read from the WireGuard device. */
export interface WireguardDevicePeer
  extends Pick<WireguardPeer, 'publicKey' | 'allowed' | 'keepaliveSeconds'> {
  readonly endpoint: PeerEndpoint | undefined
  readonly receivedBytes: number
}

/**
 * A change to one WireGuard peer. The peer is created if it does not exist. The prefixes in `added` join its allowed
 * IPs, and are taken away from any other peer that has them.
 */
export interface WireguardPeerChange {
  readonly publicKey: string
  readonly isRemoved?: true
  readonly added?: readonly Prefix[]
  readonly endpoint?: PeerEndpoint | undefined
  readonly keepaliveSeconds?: number
}

interface PeerHistory {
  readonly desired: WireguardPeer
  /**
   * The peer's received-byte counter at the last failure of the path to that peer. Comparing it with the current
   * counter shows whether the peer has answered since.
   */
  receivedBytes: number
  /** How many times we have recreated the WireGuard peer since we last received packets from it. */
  renewals: number
}

/**
 * The key of a dummy peer that is used to remove allowed IPs from a real peer. The prefixes are moved to the dummy,
 * which is then deleted. Replacing the real peer's whole list would lose packets.
 */
const dummyPeerKey = 'starling+throwaway+peer+000000000000000000A='

const handshakeInitiationBytes = 148
const handshakeInitiationsMax = 8

export class WireguardPeerPlanner {
  #history = new Map<string, PeerHistory>()

  /**
   * Returns the changes that turn the peers `found` on the device into the `desired` peers. They must be applied in
   * order.
   */
  planChanges(
    desired: readonly WireguardPeer[],
    found: readonly WireguardDevicePeer[],
  ): WireguardPeerChange[] {
    const unwantedPeers = new Map(found.map((peer) => [peer.publicKey, peer]))
    const wanted = new Set(desired.flatMap(({ allowed }) => allowed.map(({ text }) => text)))
    const before = this.#history
    this.#history = new Map()
    const changes: WireguardPeerChange[] = []
    const surplus: Prefix[] = []
    for (const peer of desired) {
      const actual = unwantedPeers.get(peer.publicKey)
      const past = actual && before.get(peer.publicKey)
      const history = { receivedBytes: 0, renewals: 0, ...past, desired: peer }
      unwantedPeers.delete(peer.publicKey)
      this.#history.set(peer.publicKey, history)
      surplus.push(...(actual?.allowed.filter(({ text }) => !wanted.has(text)) ?? []))
      changes.push(
        ...(actual
          ? planPeerUpdate(actual, past?.desired ?? peer, history)
          : [planPeerCreation(peer, peer.endpoints[0])]),
      )
    }
    // Remove peers last, so that a prefix that moves between peers stays routable throughout.
    if (surplus.length > 0)
      changes.push({ publicKey: dummyPeerKey, added: surplus }, planPeerRemoval(dummyPeerKey))
    return [...changes, ...[...unwantedPeers.keys()].map(planPeerRemoval)]
  }
}

export function collectPeerRxBytes(
  desired: readonly WireguardPeer[],
  found: readonly WireguardDevicePeer[],
): WireguardPeerRxBytes[] {
  const received = new Map(found.map(({ publicKey, receivedBytes }) => [publicKey, receivedBytes]))
  return desired.flatMap(({ publicKey, keepaliveSeconds }) =>
    keepaliveSeconds > 0 ? { publicKey, bytes: received.get(publicKey) ?? 0 } : [],
  )
}

function planPeerUpdate(
  actual: WireguardDevicePeer,
  before: WireguardPeer,
  history: PeerHistory,
): WireguardPeerChange[] {
  const { publicKey, allowed, endpoints, keepaliveSeconds, failures } = history.desired
  // If the peer has a new endpoint, try it at the next reconnection, which uses `history.renewals` as its index into
  // `endpoints`.
  const fresh = endpoints.findIndex((one) => !before.endpoints.some((old) => isDeepEqual(old, one)))
  if (fresh >= 0) history.renewals = fresh
  if (failures > before.failures) {
    if (!isEvidenceOfTwoWayTraffic(actual.receivedBytes - history.receivedBytes))
      return planPeerRecreation(actual, history)
    history.receivedBytes = actual.receivedBytes
    history.renewals = 0
  }
  const held = new Set(actual.allowed.map(({ text }) => text))
  const added = allowed.filter(({ text }) => !held.has(text))
  const isActual = (endpoint: PeerEndpoint) => isDeepEqual(endpoint, actual.endpoint)
  const isWithdrawn = before.endpoints.some(isActual) && !endpoints.some(isActual)
  const endpoint = !actual.endpoint || isWithdrawn ? endpoints[0] : undefined
  const isSame = added.length === 0 && !endpoint && keepaliveSeconds === actual.keepaliveSeconds
  return isSame ? [] : [{ publicKey, added, endpoint, keepaliveSeconds }]
}

/**
 * True if the bytes received from a peer amount to more than a few handshake initiations. Initiations alone mean that
 * our replies are not reaching the peer, for example because of a stale NAT mapping.
 */
export const isEvidenceOfTwoWayTraffic = (bytes: number): boolean =>
  bytes % handshakeInitiationBytes !== 0 ||
  bytes > handshakeInitiationsMax * handshakeInitiationBytes

/**
 * Deletes and recreates a WireGuard peer to force an immediate handshake, trying the peer's next endpoint each time.
 * Left alone, WireGuard would keep using a dead session for 15 s, and would reject handshakes from a peer whose clock
 * was set back.
 */
function planPeerRecreation(
  actual: WireguardDevicePeer,
  history: PeerHistory,
): WireguardPeerChange[] {
  const { desired, renewals } = history
  history.receivedBytes = 0
  history.renewals += 1
  const endpoint = desired.endpoints[renewals % desired.endpoints.length] ?? actual.endpoint
  return [planPeerRemoval(desired.publicKey), planPeerCreation(desired, endpoint)]
}

const planPeerCreation = (
  { publicKey, allowed, keepaliveSeconds }: WireguardPeer,
  endpoint: PeerEndpoint | undefined,
): WireguardPeerChange => ({ publicKey, added: allowed, endpoint, keepaliveSeconds })

const planPeerRemoval = (publicKey: string): WireguardPeerChange => ({ publicKey, isRemoved: true })
