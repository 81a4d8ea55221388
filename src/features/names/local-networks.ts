/** Knows the host's own addresses, and the networks of its runtimes' other bridges. */

import { networkInterfaces } from 'node:os'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import { holds, hostPrefix, type Prefix, parseInterface } from '../../core/ip/prefix.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { DnsClients } from './core/redirect.ts'

/** A container's query takes its default route, which may be on any of its networks. */
const runtimeBridge = /^(docker0|docker_gwbridge|br-[0-9a-f]{12}|podman\d+|nerdctl0|nomad)$/
/** Strangers must not make the agent list its interfaces all the time. */
const freshMs = 100

export class LocalNetworks {
  #networks: readonly Prefix[] = []
  #readAt: Millis = Number.NEGATIVE_INFINITY

  includes(address: Address, now: Millis): boolean {
    if (now >= this.#readAt + freshMs) {
      this.#readAt = now
      this.#networks = read() ?? this.#networks
    }
    return this.#networks.some((network) => holds(network, address))
  }
}

/** Returns the host's networks that contain one of the addresses. */
export function networksOf(addresses: readonly Address[]): DnsClients[] {
  return (addresses.length === 0 ? [] : (interfaces() ?? [])).flatMap(({ name, network }) =>
    addresses.some((each) => holds(network, each)) ? { bridge: name, from: network } : [],
  )
}

const read = (): Prefix[] | undefined =>
  interfaces()?.map(({ name, address, network }) =>
    runtimeBridge.test(name) ? network : hostPrefix(address),
  )

function interfaces(): { name: string; address: Address; network: Prefix }[] | undefined {
  try {
    return Object.entries(networkInterfaces()).flatMap(([name, all = []]) =>
      all.flatMap(({ address: text, cidr }) => {
        const [address, network] = [parseAddress(text), parseInterface(cidr ?? '')?.prefix]
        return address && network ? { name, address, network } : []
      }),
    )
  } catch {
    // A failed listing proves nothing about the networks.
    return undefined
  }
}
