/**
 * Restricts which addresses from other nodes' records this node may dial, so that a malicious record cannot direct the
 * cluster's connections at a third party.
 */

import {
  type Address,
  isLoopback,
  isPrivate,
  isUnroutable,
  parseAddress,
} from '../../core/ip/address.ts'
import { containsAddress, type Prefix, prefix } from '../../core/ip/prefix.ts'

/**
 * This node may dial any address in the same /24 or /64 as a seed (bootstrap peer), because other nodes are assumed to
 * be nearby.
 */
const seedPrefixLength = { 4: 24, 6: 64 } as const
/**
 * The agent is automatically allowed to dial into the networks of its seeds (bootstrap peers). This limits the number
 * of such networks.
 */
const seedNetworksMax = 256

export class DialAllowlist {
  readonly #configured: readonly Prefix[] | undefined
  readonly #isPublic: boolean
  readonly #isListed: ((ip: string) => boolean) | undefined
  readonly #seedNetworks = new Map<string, Prefix>()

  /**
   * `configured` lists the networks that the agent may dial. The default is private networks, link-local networks, and
   * the networks of the seeds (bootstrap peers).
   */
  constructor(
    configured: readonly Prefix[] | undefined,
    isPublic = false,
    isListed?: (ip: string) => boolean,
  ) {
    this.#isListed = isListed
    this.#isPublic = isPublic
    this.#configured = configured
  }

  /** Allows dialling the /24 or /64 around `ip`, the address of a seed (bootstrap peer). */
  allowSeedNetwork(ip: string): void {
    const address = parseAddress(ip)
    if (!address || this.#seedNetworks.size >= seedNetworksMax) return
    const network = prefix(address.family, address.value, seedPrefixLength[address.family])
    this.#seedNetworks.set(network.text, network)
  }

  allows(ip: string): boolean {
    const address = parseAddress(ip)
    if (!address) return false
    if (this.#configured) return isIn(this.#configured, address)
    if ((this.#isPublic || this.#isListed?.(address.text)) && !isUnroutable(address)) return true
    return (
      (isPrivate(address) && !isLoopback(address)) ||
      isIn([...this.#seedNetworks.values()], address)
    )
  }
}

const isIn = (networks: readonly Prefix[], address: Address): boolean =>
  networks.some((network) => containsAddress(network, address))
