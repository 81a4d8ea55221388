/**
 * Derives each node's liveness from the failure reports that other nodes publish about it.
 *
 * One report normally makes a node suspect, and two mark it as failed. The kind of failure (such as host down or agent
 * down) is a majority vote among the reporters that can dial the node.
 *
 * A report is ignored if the reporter is itself reported down, or if the reporter or the reported node has since
 * raised its incarnation.
 *
 * Nodes with the same records reach the same result, except that an isolated node trusts its own reports.
 */

import type { NatSites } from '../records/nat-sites.ts'
import type { FailureReport, NodeFailureState, NodeId } from '../records/record.ts'

/** `suspect` means that the node is reported as down, but the evidence is not sufficient yet. */
export type Liveness = 'alive' | 'suspect' | NodeFailureState

/** True if the node's host is down or was replaced, so that its prefixes are unreachable. */
export const isHostGone = (liveness: Liveness): boolean =>
  liveness === 'host-down' || liveness === 'displaced'

/** True if the node's agent does not respond, whether or not its host does. */
export const isAgentOrHostDown = (liveness: Liveness): boolean =>
  isHostGone(liveness) || liveness === 'agent-down'

export interface FailureReportWithAuthor {
  readonly author: NodeId
  readonly observed: FailureReport
}

/**
 * How many failure reports are needed to consider a node down. One is not enough, because the reporter may itself be
 * cut off.
 */
const quorum = 2

export type NatReachability = Pick<NatSites, 'canDial' | 'isBehindNat' | 'publicNodeCount'>

export class FailureReportStore {
  readonly #sites: NatReachability
  readonly #incarnationOf: (node: NodeId) => number | undefined
  readonly #reportsBySubject = new Map<NodeId, Map<NodeId, FailureReport>>()
  readonly #reportsByAuthor = new Map<NodeId, readonly FailureReport[]>()

  constructor(incarnationOf: (node: NodeId) => number | undefined, sites: NatReachability) {
    this.#sites = sites
    this.#incarnationOf = incarnationOf
  }

  /**
   * Replaces the failure reports of `author`. Call it whenever the author's entry changes. Returns the nodes whose
   * liveness may have changed. This includes indirect effects: once a node is reported as down, its own reports about
   * other nodes stop counting.
   */
  update(author: NodeId, after: readonly FailureReport[]): Set<NodeId> {
    const touched = new Set([author])
    for (const { node } of this.#reportsByAuthor.get(author) ?? []) {
      touched.add(node)
      const reports = this.#reportsBySubject.get(node)
      reports?.delete(author)
      if (reports?.size === 0) this.#reportsBySubject.delete(node)
    }
    for (const observed of after) {
      touched.add(observed.node)
      const reports = this.#reportsBySubject.get(observed.node) ?? new Map<NodeId, FailureReport>()
      this.#reportsBySubject.set(observed.node, reports.set(author, observed))
    }
    if (after.length > 0) this.#reportsByAuthor.set(author, after)
    else this.#reportsByAuthor.delete(author)
    for (const node of [...touched]) {
      for (const { node: subject } of this.#reportsByAuthor.get(node) ?? []) touched.add(subject)
    }
    return touched
  }

  /** The nodes that some node has reported as down. */
  get reportedNodes(): NodeId[] {
    return [...this.#reportsBySubject.keys()]
  }

  /**
   * Returns the failure reports about the node's current incarnation. Older reports are ignored, because a node
   * refutes them by raising its incarnation number.
   */
  reportsAbout(node: NodeId): FailureReportWithAuthor[] {
    const incarnation = this.#incarnationOf(node)
    const reports: FailureReportWithAuthor[] = []
    for (const [author, observed] of this.#reportsBySubject.get(node) ?? []) {
      // Ignore a report that a host is down if the reporter could not dial it anyway, for example because of NAT.
      const isFounded = observed.state === 'agent-down' || this.#sites.canDial(node, author)
      if (observed.incarnation === incarnation && isFounded) reports.push({ author, observed })
    }
    return reports
  }

  /**
   * Returns the failure reports about `node` that count as votes. Two kinds of report are ignored:
   * - Reports whose author is itself reported as down. In a partition, each side reports the other.
   * - Reports from an earlier incarnation of the author, which may have been cut off from the cluster.
   */
  reportsThatCount(node: NodeId): FailureReportWithAuthor[] {
    return this.reportsAbout(node).filter(
      ({ author, observed }) =>
        observed.observer === this.#incarnationOf(author) && !this.#isReportedDown(author),
    )
  }

  /**
   * Returns the liveness of `node`. A caller with no connections passes its own node id as `isolatedSelf`, which makes
   * its own failure report count without a quorum.
   */
  livenessOf(node: NodeId, isolatedSelf?: NodeId): Liveness {
    const own =
      isolatedSelf && this.reportsAbout(node).find(({ author }) => author === isolatedSelf)
    if (own) return own.observed.state
    const votes = this.reportsThatCount(node)
    if (votes.length === 0) return 'alive'
    if (!this.#hasQuorum(node, votes)) return 'suspect'
    // Decide whether the whole host is down, or only its agent. Count only reports from nodes that can dial the host,
    // because other nodes cannot tell the difference.
    const dials = votes.filter(({ author }) => this.#sites.canDial(node, author))
    const share = (...states: readonly NodeFailureState[]) =>
      dials.filter(({ observed }) => states.includes(observed.state)).length /
      Math.max(1, dials.length)
    if (share('displaced') > 0.5) return 'displaced'
    return share('displaced', 'host-down') > 0.5 ? 'host-down' : 'agent-down'
  }

  #isReportedDown(node: NodeId): boolean {
    return this.#hasQuorum(node, this.reportsAbout(node))
  }

  /**
   * True if there are enough reports to consider the node down. One report is enough if the node is behind NAT and the
   * reporter is the cluster's only public node, since no second reporter may exist.
   */
  #hasQuorum(node: NodeId, reports: readonly FailureReportWithAuthor[]): boolean {
    const sites = this.#sites
    if (reports.length >= quorum) return true
    return (
      sites.publicNodeCount === 1 &&
      reports.some(({ author }) => !sites.isBehindNat(author) && !sites.canDial(node, author))
    )
  }
}
