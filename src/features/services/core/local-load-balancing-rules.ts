/**
 * Decides which connections to a service must be sent to a backend on this host.
 *
 * Network policy always lets a backend accept connections from itself and from its own host, but the service's other
 * backends may reject both clients. Balanced over all backends, such connections would fail at random.
 */

import type { PortRange } from '../../../core/addresses/label-text.ts'
import type { Base } from '../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import { fastFlatMap } from '../../../core/step/memoized.ts'
import type { ServiceDirectory } from './directory.ts'
import { type LocalServiceContainer, readyAddresses } from './local-service-containers.ts'

export interface LocalLoadBalancingRule {
  readonly caller: Address | 'host'
  /** The service's address. */
  readonly address: Address
  /** The ports that are exempt from this rule, because all backends accept the client on them. */
  readonly except: readonly PortRange[]
  readonly targets: readonly Address[]
}

export class LocalLoadBalancingRules {
  /**
   * The rules that send connections to backends on this host, for all services. The array is replaced only when the
   * rules change.
   */
  all: readonly LocalLoadBalancingRule[] = []
  readonly #base: Base
  readonly #directory: ServiceDirectory
  readonly #byService = new Map<string, readonly LocalLoadBalancingRule[]>()
  #hostFingerprint = ''

  constructor(base: Base, directory: ServiceDirectory) {
    this.#base = base
    this.#directory = directory
  }

  /**
   * Recomputes which connections must go to a local backend, because network policy may block them at a remote
   * backend. Covers only `changedServices`, or all local services if this host's subnets or addresses have changed.
   */
  update(
    containersByService: ReadonlyMap<string, readonly LocalServiceContainer[]>,
    changedServices: readonly string[],
  ): void {
    const { featureViews, kernel, own } = this.#base
    if (!featureViews.admittedPorts) return
    const hostFingerprint = [...kernel.subnets, ...own.underlay.nextHops]
      .map(({ text }) => text)
      .join()
    const names =
      hostFingerprint === this.#hostFingerprint
        ? changedServices
        : [...changedServices, ...containersByService.keys()]
    this.#hostFingerprint = hostFingerprint
    let isChanged = false
    for (const name of names) {
      const containers = containersByService.get(name) ?? []
      const calls = (this.#directory.get(name)?.claims ?? []).flatMap(({ address }) =>
        this.#rulesForAddress(address, readyAddresses(containers, address.family)),
      )
      if (isDeepEqual(calls, this.#byService.get(name) ?? [])) continue
      isChanged = true
      if (calls.length > 0) this.#byService.set(name, calls)
      else this.#byService.delete(name)
    }
    if (isChanged) this.all = fastFlatMap(this.#byService.values(), (calls) => calls)
  }

  #rulesForAddress(address: Address, targets: readonly Address[]): LocalLoadBalancingRule[] {
    const { featureViews, kernel, own } = this.#base
    const { admittedPorts } = featureViews
    const isSameFamily = ({ family }: Pick<Address, 'family'>) => family === address.family
    const [server] = targets
    const subnet = kernel.subnets.find(isSameFamily)
    if (!admittedPorts || !server || !subnet) return []
    const node = own.underlay.nextHops.find(isSameFamily)
    const portsOpenToHost = admittedPorts({ server, peer: gatewayOf(subnet), node })
    const calls = targets.flatMap((self): LocalLoadBalancingRule | [] => {
      const except = admittedPorts({ server: self, peer: self })
      return except === 'all' ? [] : { caller: self, address, except, targets: [self] }
    })
    if (portsOpenToHost !== 'all')
      calls.push({ caller: 'host', address, except: portsOpenToHost, targets })
    return calls
  }
}
