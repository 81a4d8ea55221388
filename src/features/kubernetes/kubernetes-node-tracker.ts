/** Keeps the list of the cluster's Nodes, with only the facts that the agent needs. */

import type { Node } from 'kubernetes-types/core/v1.d.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import { shortenNodeName } from '../../core/records/node-name.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import type { InventoryHost } from '../../core/vocabulary/event.ts'
import type { KubernetesClient } from './kubernetes-client.ts'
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
  readonly isNetworkMarkedReady: boolean
}

const networkReadyCondition = {
  type: 'NetworkUnavailable',
  status: 'False',
  reason: 'StarlingIsUp',
} as const

export const nodeResourceKind: KubernetesResourceKind<Node, KubernetesNode> = {
  plural: 'Nodes',
  path: '/api/v1/nodes',
  extractFields: extractNodeFields,
}

export class KubernetesNodeTracker {
  readonly #server: KubernetesClient
  readonly #reflector: Reflector<Node, KubernetesNode>
  /**
   * The names of Nodes that disappeared because etcd was restored from a backup. A name is removed when its Node
   * registers again.
   */
  readonly #lostInRestore = new Set<string>()
  /**
   * The resource version that our Node had when we last patched its status. It keeps us from repeating the patch while
   * our cached Node is out of date.
   */
  #patchedVersion: string | undefined

  constructor(
    server: KubernetesClient,
    options: Omit<ReflectorOptions<KubernetesNode>, 'onLostInRestore'>,
  ) {
    this.#server = server
    this.#reflector = new Reflector(server, nodeResourceKind, {
      ...options,
      onLostInRestore: (nodes) => {
        for (const { fullName } of nodes) this.#lostInRestore.add(fullName)
      },
      onChange: () => {
        for (const name of this.#lostInRestore)
          if (this.#reflector.objects.has(name)) this.#lostInRestore.delete(name)
        options.onChange()
      },
    })
  }

  /**
   * The cluster's hosts. Nodes that vanished when etcd was restored from a backup stay on the list. Otherwise the
   * agent would evict them, as it does any host that drops off the list.
   */
  get hosts(): InventoryHost[] {
    const lost = [...this.#lostInRestore].map(
      (name): InventoryHost => ({
        name: shortenNodeName(name),
        addresses: [],
        subnets: [],
        state: 'unready',
      }),
    )
    return [...this.#cachedNodes.map(({ facts }) => facts), ...lost]
  }

  /** Runs one round of list and watch. Returns the delay before the next round in ms. */
  listAndWatch(): Promise<number> {
    return this.#reflector.listAndWatch()
  }

  /**
   * Marks a Node's network as ready (NetworkUnavailable=False) if `isReady` returns true.
   *
   * Our cached Node still looks unready for a while after the patch. To avoid repeating the patch, we patch each
   * resource version only once.
   */
  async markNetworkReady(name: string, isReady: () => boolean): Promise<void> {
    const own = this.#cachedNodes.find(({ facts }) => facts.name === name)
    if (own?.facts.isNetworkMarkedReady) this.#patchedVersion = undefined
    if (
      !own ||
      own.facts.isNetworkMarkedReady ||
      own.version === this.#patchedVersion ||
      !isReady()
    )
      return
    const now = new Date().toISOString()
    const message = 'starling gives Pods addresses and routes'
    const conditions = [
      { ...networkReadyCondition, message, lastHeartbeatTime: now, lastTransitionTime: now },
    ]
    const path = `${nodeResourceKind.path}/${own.facts.fullName}/status`
    await this.#server.patch(path, { status: { conditions } })
    this.#patchedVersion = own.version
  }

  get #cachedNodes(): CachedKubernetesObject<KubernetesNode>[] {
    return [...this.#reflector.objects.values()]
  }
}

function extractNodeFields({ metadata, spec, status }: Node): KubernetesNode {
  const { name: fullName = '' } = metadata ?? {}
  const { addresses = [], conditions = [], capacity } = status ?? {}
  const isReady = conditions.some(({ type, status }) => type === 'Ready' && status === 'True')
  const isNetworkMarkedReady = conditions.some(({ type, status, reason }) =>
    isDeepEqual({ type, status, reason }, networkReadyCondition),
  )
  return {
    name: shortenNodeName(fullName),
    fullName,
    addresses: ['InternalIP', 'ExternalIP']
      .flatMap((wanted) => addresses.filter(({ type }) => type === wanted))
      .flatMap(({ address }) => parseAddress(address)?.text ?? []),
    subnets: (spec?.podCIDRs ?? []).flatMap((text) => parsePrefix(text) ?? []),
    state: !isReady ? 'unready' : isNetworkMarkedReady ? 'serving' : 'ready',
    // Expand the suffix `k`, because Kubernetes writes a capacity of 1000 as `1k`.
    podsMax: Number(capacity?.pods?.replace(/k$/, '000')) || 0,
    isNetworkMarkedReady,
  }
}
