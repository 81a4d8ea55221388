/** Remembers the latest nodes that were locked out, to list them and to refuse a key that would bring them back. */

import type { OwnStateStore } from '../records/own-state-store.ts'
import type { LockedOutNode } from './keyring.ts'

const nodesMax = 64

export class LockedOutList {
  /** Oldest first. */
  nodes: readonly LockedOutNode[]
  readonly #store: OwnStateStore

  constructor(store: OwnStateStore) {
    this.#store = store
    this.nodes = store.stored.rotation?.lockedOut ?? []
  }

  add({ node, name }: LockedOutNode): void {
    const listed = this.nodes.find((each) => each.node === node)
    if (listed && (listed.name !== '' || name === '')) return
    this.nodes = [...this.nodes.filter((each) => each !== listed), { node, name }].slice(-nodesMax)
    this.#store.markChanged()
  }

  remove(node: string): void {
    if (!this.nodes.some((each) => each.node === node)) return
    this.nodes = this.nodes.filter((each) => each.node !== node)
    this.#store.markChanged()
  }
}
