/** Keeps the list of the cluster's Nodes, with only the facts that the agent needs. */

import type { Node, NodeList } from 'kubernetes-types/core/v1.d.ts'
import { nodeNameOf } from '../../core/cluster/node-name.ts'
import { isEqual } from '../../core/equal.ts'
import type { ListedHost } from '../../core/event.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import { type ApiServer, StatusError } from './api-server.ts'

export interface KubernetesNode extends ListedHost {
  readonly fullName: string
  readonly podsMax: number
  /** Its agent has set `networkIsUp`. */
  readonly isMarked: boolean
}

export const networkIsUp = {
  type: 'NetworkUnavailable',
  status: 'False',
  reason: 'StarlingIsUp',
} as const

export class Nodes {
  readonly #server: ApiServer
  #byName = new Map<string, KubernetesNode>()
  /** Where a watch continues. Empty if a new list is needed. */
  #version = ''

  constructor(server: ApiServer) {
    this.#server = server
  }

  get all(): KubernetesNode[] {
    return [...this.#byName.values()]
  }

  named(name: string): KubernetesNode | undefined {
    return this.#byName.get(name)
  }

  /** Reads in pages, because a thousand Nodes take many megabytes. A partial list would look like deletions. */
  async list(): Promise<KubernetesNode[]> {
    const byName = new Map<string, KubernetesNode>()
    let page: NodeList | undefined
    do {
      const next = encodeURIComponent(page?.metadata?.continue ?? '')
      page = await this.#server.get<NodeList>(`nodes?limit=100&continue=${next}`)
      for (const node of page.items.map(factsOf)) byName.set(node.name, node)
    } while (page.metadata?.continue)
    this.#byName = byName
    this.#version = page.metadata?.resourceVersion ?? ''
    return this.all
  }

  /** Runs one watch. Calls `works` once it is open, and `changed` after a new list or a change of the facts. */
  async follow({ changed, works }: Record<'changed' | 'works', () => void>): Promise<void> {
    if (this.#version === '') {
      await this.list()
      changed()
    }
    try {
      const events = await this.#server.watch<Node>('nodes', this.#version)
      works()
      for await (const { type, object } of events) {
        this.#version = object.metadata?.resourceVersion ?? ''
        const node = factsOf(object)
        if (type === 'DELETED') this.#byName.delete(node.name)
        else if (type === 'BOOKMARK' || isEqual(node, this.named(node.name))) continue
        else this.#byName.set(node.name, node)
        changed()
      }
    } catch (thrown) {
      // The watch can continue later, unless the server has forgotten the version (410) or never had it (504).
      const status = thrown instanceof StatusError && thrown.status
      if (status === 410 || status === 504) this.#version = ''
      if (status !== 410) throw thrown
    }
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
    name: nodeNameOf(fullName),
    fullName,
    addresses: ['InternalIP', 'ExternalIP']
      .flatMap((wanted) => addresses.filter(({ type }) => type === wanted))
      .flatMap(({ address }) => parseAddress(address)?.text ?? []),
    subnets: (spec?.podCIDRs ?? []).flatMap((text) => parsePrefix(text) ?? []),
    state: !isReady ? 'unready' : isMarked ? 'serving' : 'ready',
    // Kubernetes writes 1000 as 1k.
    podsMax: Number(capacity?.pods?.replace(/k$/, '000')) || 0,
    isMarked,
  }
}
