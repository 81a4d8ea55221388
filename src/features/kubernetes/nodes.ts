/** Keeps the list of the cluster's Nodes, with only the facts that the agent needs. */

import type { Node } from 'kubernetes-types/core/v1.d.ts'
import type { InventoryHost } from '../../core/event.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import { shortenNodeName } from '../../core/records/node-name.ts'
import { isEqual } from '../../core/step/equal.ts'
import type { KubernetesClient } from './api-server.ts'
import {
  type CachedKubernetesObject,
  type KubernetesResourceKind,
  Reflector,
  type ReflectorOptions,
} from './reflector.ts'

export interface KubernetesNode extends InventoryHost {
  readonly fullName: string
  readonly podsMax: number
  /**
   * True if the agent on this Node has marked its network as ready, by setting the NetworkUnavailable condition to
   * False.
   */
  readonly isMarked: boolean
}

const networkIsUp = {
  type: 'NetworkUnavailable',
  status: 'False',
  reason: 'StarlingIsUp',
} as const

export const nodeResourceKind: KubernetesResourceKind<Node, KubernetesNode> = {
  plural: 'Nodes',
  path: '/api/v1/nodes',
  factsOf,
}

export class KubernetesNodes {
  readonly #server: KubernetesClient
  readonly #reflector: Reflector<Node, KubernetesNode>
  /**
   * The names of Nodes that disappeared because etcd was restored from a backup. A name is removed when its Node
   * registers again.
   */
  readonly #lost = new Set<string>()
  /**
   * The resource version that our Node had when we last patched its status. It keeps us from repeating the patch while
   * our cached Node is out of date.
   */
  #patched: string | undefined

  constructor(server: KubernetesClient, options: Omit<ReflectorOptions<KubernetesNode>, 'lost'>) {
    this.#server = server
    this.#reflector = new Reflector(server, nodeResourceKind, {
      ...options,
      lost: (nodes) => {
        for (const { fullName } of nodes) this.#lost.add(fullName)
      },
      changed: () => {
        for (const name of this.#lost)
          if (this.#reflector.objects.has(name)) this.#lost.delete(name)
        options.changed()
      },
    })
  }

  /**
   * The cluster's hosts. Nodes that vanished when etcd was restored from a backup stay on the list. Otherwise the
   * agent would evict them, as it does any host that drops off the list.
   */
  get hosts(): InventoryHost[] {
    const lost = [...this.#lost].map(
      (name): InventoryHost => ({
        name: shortenNodeName(name),
        addresses: [],
        subnets: [],
        state: 'unready',
      }),
    )
    return [...this.#present.map(({ facts }) => facts), ...lost]
  }

  /** Runs one round of list and watch. Returns the delay before the next round in ms. */
  follow(): Promise<number> {
    return this.#reflector.round()
  }

  /**
   * Marks a Node's network as ready (NetworkUnavailable=False) if `serves` returns true. Patches each resource version
   * only once. Our cached Node lags behind the API server, so we would otherwise send the same patch repeatedly.
   */
  async mark(name: string, serves: () => boolean): Promise<void> {
    const own = this.#present.find(({ facts }) => facts.name === name)
    if (own?.facts.isMarked) this.#patched = undefined
    if (!own || own.facts.isMarked || own.version === this.#patched || !serves()) return
    const now = new Date().toISOString()
    const message = 'starling gives Pods addresses and routes'
    const conditions = [
      { ...networkIsUp, message, lastHeartbeatTime: now, lastTransitionTime: now },
    ]
    const path = `${nodeResourceKind.path}/${own.facts.fullName}/status`
    await this.#server.patch(path, { status: { conditions } })
    this.#patched = own.version
  }

  get #present(): CachedKubernetesObject<KubernetesNode>[] {
    return [...this.#reflector.objects.values()]
  }
}

function factsOf({ metadata, spec, status }: Node): KubernetesNode {
  const { name: fullName = '' } = metadata ?? {}
  const { addresses = [], conditions = [], capacity } = status ?? {}
  const isReady = conditions.some(({ type, status }) => type === 'Ready' && status === 'True')
  const isMarked = conditions.some(({ type, status, reason }) =>
    isEqual({ type, status, reason }, networkIsUp),
  )
  return {
    name: shortenNodeName(fullName),
    fullName,
    addresses: ['InternalIP', 'ExternalIP']
      .flatMap((wanted) => addresses.filter(({ type }) => type === wanted))
      .flatMap(({ address }) => parseAddress(address)?.text ?? []),
    subnets: (spec?.podCIDRs ?? []).flatMap((text) => parsePrefix(text) ?? []),
    state: !isReady ? 'unready' : isMarked ? 'serving' : 'ready',
    // Expand the suffix `k`, because Kubernetes writes a capacity of 1000 as `1k`.
    podsMax: Number(capacity?.pods?.replace(/k$/, '000')) || 0,
    isMarked,
  }
}
