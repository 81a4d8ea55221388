/** Determines whether this node is ready for new containers. The answer is reported to container runtimes. */

import type { ProblemCode } from '../vocabulary/note.ts'
import type { AgentView } from '../vocabulary/view.ts'

export interface NodeReadinessProblem {
  readonly reason: string
  /** True if the problem may resolve itself soon. */
  readonly isTemporary: boolean
}

/**
 * Returns why this node cannot serve containers, or undefined if it can.
 *
 * Only problems that affect all containers count, because a failed CNI STATUS is drastic: Kubernetes eventually evicts
 * the node's Pods, and Nomad stops calling DEL. A full subnet does not count, and makes only ADD fail.
 */
export function findReadinessProblem(view: AgentView): NodeReadinessProblem | undefined {
  if (view.phase === 'left') return { reason: 'this node has left the cluster', isTemporary: false }
  if (areLeasesUnreadable(view))
    return { reason: 'the stored leases cannot be read (leases-unreadable)', isTemporary: false }
  if (view.ipam.subnets.length === 0) {
    return {
      reason: 'this node has no confirmed subnet yet',
      isTemporary: view.own.claims.length > 0,
    }
  }
  const code = findProblemCode(view, ['leases-unwritable', 'leases-slow', 'bridge-failed'])
  if (code === undefined) return undefined
  return { reason: `containers cannot be attached (${code})`, isTemporary: true }
}

/** True if new containers get an address from every address pool and can reach other containers. */
export const isFullyReady = (view: AgentView): boolean =>
  view.phase === 'in-sync' &&
  findReadinessProblem(view) === undefined &&
  findProblemCode(view, ['forwarding-off']) === undefined &&
  view.own.pools.every(({ prefix }) =>
    view.ipam.subnets.some((subnet) => subnet.prefix.family === prefix.family),
  )

/** True if the stored leases are unreadable, so a container may have leases that the agent does not know about. */
export const areLeasesUnreadable = (view: AgentView): boolean =>
  findProblemCode(view, ['leases-unreadable']) !== undefined

const findProblemCode = (
  { problems }: AgentView,
  codes: readonly ProblemCode[],
): string | undefined => problems.find(({ code }) => codes.includes(code))?.code
