/** Decides for runtimes whether this node can serve containers. */

import type { ProblemCode } from '../note.ts'
import type { AgentView } from '../view.ts'

export interface ServiceProblem {
  readonly reason: string
  /** It may end soon. */
  readonly isTemporary: boolean
}

/**
 * Returns why this node cannot serve containers. If STATUS fails, kubelet marks the node as not ready and evicts its
 * pods, and Nomad stops calling DEL. STATUS therefore fails only for lasting problems that affect all containers. A
 * full subnet does not count: ADD reports it.
 */
export function serviceProblem(view: AgentView): ServiceProblem | undefined {
  if (view.phase === 'left') return { reason: 'this node has left the cluster', isTemporary: false }
  if (isBlind(view))
    return { reason: 'the stored leases cannot be read (leases-unreadable)', isTemporary: false }
  if (view.ipam.subnets.length === 0) {
    return {
      reason: 'this node has no confirmed subnet yet',
      isTemporary: view.own.claims.length > 0,
    }
  }
  const code = problem(view, ['leases-unwritable', 'leases-slow', 'bridge-failed'])
  if (code === undefined) return undefined
  return { reason: `containers cannot be attached (${code})`, isTemporary: true }
}

/** True if containers get an address from each pool and can reach others. */
export const servesAll = (view: AgentView): boolean =>
  view.phase === 'in-sync' &&
  serviceProblem(view) === undefined &&
  problem(view, ['forwarding-off']) === undefined &&
  view.own.pools.every(({ prefix }) =>
    view.ipam.subnets.some((subnet) => subnet.prefix.family === prefix.family),
  )

/** True if the stored leases are unreadable, so that an attachment may have unknown ones. */
export const isBlind = (view: AgentView): boolean =>
  problem(view, ['leases-unreadable']) !== undefined

const problem = ({ problems }: AgentView, codes: readonly ProblemCode[]): string | undefined =>
  problems.find(({ code }) => codes.includes(code))?.code
