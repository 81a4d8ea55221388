/**
 * Collects nodes' reports about the nodes that they watch, and derives which nodes are alive. Depends only on the
 * records.
 */

import type { Failing, NodeId, Observed } from '../records/record.ts'
import type { Sites } from '../records/sites.ts'

/** `suspect`: only one node has reported it, which is not enough. */
export type Liveness = 'alive' | 'suspect' | Failing

/** Nothing answers there, so its prefixes are not routed. */
export const isGone = (liveness: Liveness): boolean =>
  liveness === 'host-down' || liveness === 'displaced'

/** No agent answers. */
export const isDown = (liveness: Liveness): boolean => isGone(liveness) || liveness === 'agent-down'

export interface LivenessReport {
  readonly author: NodeId
  readonly observed: Observed
}

/** How many reports count as proof. A single reporter may itself be cut off. */
const quorum = 2

export type SiteFacts = Pick<Sites, 'canDial' | 'isHidden' | 'openCount'>

export class Observations {
  readonly #sites: SiteFacts
  readonly #incarnationOf: (node: NodeId) => number | undefined
  readonly #about = new Map<NodeId, Map<NodeId, Observed>>()
  readonly #by = new Map<NodeId, readonly Observed[]>()

  constructor(incarnationOf: (node: NodeId) => number | undefined, sites: SiteFacts) {
    this.#sites = sites
    this.#incarnationOf = incarnationOf
  }

  /**
   * Replaces the reports of `author`; must be called whenever its entry changed. Returns all nodes whose state may
   * change: the author, the nodes in its reports, and the nodes in theirs.
   */
  update(author: NodeId, after: readonly Observed[]): Set<NodeId> {
    const touched = new Set([author])
    for (const { node } of this.#by.get(author) ?? []) {
      touched.add(node)
      const words = this.#about.get(node)
      words?.delete(author)
      if (words?.size === 0) this.#about.delete(node)
    }
    for (const observed of after) {
      touched.add(observed.node)
      const words = this.#about.get(observed.node) ?? new Map<NodeId, Observed>()
      this.#about.set(observed.node, words.set(author, observed))
    }
    if (after.length > 0) this.#by.set(author, after)
    else this.#by.delete(author)
    for (const node of [...touched]) {
      for (const { node: subject } of this.#by.get(node) ?? []) touched.add(subject)
    }
    return touched
  }

  /** The nodes about which there are reports. */
  get subjects(): NodeId[] {
    return [...this.#about.keys()]
  }

  /** Returns the reports about the node's present incarnation. A higher incarnation refutes earlier reports. */
  about(node: NodeId): LivenessReport[] {
    const incarnation = this.#incarnationOf(node)
    const words: LivenessReport[] = []
    for (const [author, observed] of this.#about.get(node) ?? []) {
      // A dial to another site's private address proves nothing.
      const isFounded = observed.state === 'agent-down' || this.#sites.canDial(node, author)
      if (observed.incarnation === incarnation && isFounded) words.push({ author, observed })
    }
    return words
  }

  /**
   * Returns the reports that count. A node that is itself missed has no vote: after a network split each side misses
   * the other, and neither is right once they are connected again. A node that has refuted this must check again before
   * it votes. Until the other side has refuted too, its earlier reports still cancel the other side's votes.
   */
  votes(node: NodeId): LivenessReport[] {
    return this.about(node).filter(
      ({ author, observed }) =>
        observed.observer === this.#incarnationOf(author) && !this.#isMissed(author),
    )
  }

  /** `loner`: a node without connections, which trusts its own findings. */
  state(node: NodeId, loner?: NodeId): Liveness {
    const own = loner && this.about(node).find(({ author }) => author === loner)
    if (own) return own.observed.state
    const votes = this.votes(node)
    if (votes.length === 0) return 'alive'
    if (!this.#isQuorum(node, votes)) return 'suspect'
    // Only a node that can dial the host knows more than that its agent is away.
    const dials = votes.filter(({ author }) => this.#sites.canDial(node, author))
    const share = (...states: readonly Failing[]) =>
      dials.filter(({ observed }) => states.includes(observed.state)).length /
      Math.max(1, dials.length)
    if (share('displaced') > 0.5) return 'displaced'
    return share('displaced', 'host-down') > 0.5 ? 'host-down' : 'agent-down'
  }

  #isMissed(node: NodeId): boolean {
    return this.#isQuorum(node, this.about(node))
  }

  /** The only open node may be the only one that a hidden node can connect to. */
  #isQuorum(node: NodeId, reports: readonly LivenessReport[]): boolean {
    const sites = this.#sites
    if (reports.length >= quorum) return true
    return (
      sites.openCount === 1 &&
      reports.some(({ author }) => !sites.isHidden(author) && !sites.canDial(node, author))
    )
  }
}
