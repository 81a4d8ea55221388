/** Knows the host's own addresses, and the networks of its runtimes' other bridges. */

import { networkInterfaces } from 'node:os'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import { holds, hostPrefix, type Prefix, parseInterface } from '../../core/ip/prefix.ts'
import type { Millis } from '../../core/rng.ts'

/** A resolver in daemon.json serves the containers of all of Docker's networks. */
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

function read(): Prefix[] | undefined {
  try {
    return Object.entries(networkInterfaces()).flatMap(([name, all = []]) =>
      all.flatMap(({ address, cidr }) => {
        if (runtimeBridge.test(name)) return parseInterface(cidr ?? '')?.prefix ?? []
        const own = parseAddress(address)
        return own ? hostPrefix(own) : []
      }),
    )
  } catch {
    // A failed listing says nothing about the networks.
    return undefined
  }
}
