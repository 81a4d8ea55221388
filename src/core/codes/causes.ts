/** Finds problems that are only consequences of another problem, so that the operator can fix the root cause. */

import type { Problem, ProblemCode } from '../note.ts'
import type { NodeId } from '../records/record.ts'

/**
 * Rules that say which problem (`from`) causes which other problems (`to`). If `same` is set, both problems must
 * concern the same node. The broadest causes come first.
 */
export const causalLinksBetweenProblems: readonly {
  readonly from: ProblemCode
  readonly to: readonly ProblemCode[]
  readonly same?: 'node'
}[] = [
  {
    from: 'uplink-missing',
    to: [
      'route-dead',
      'route-off-link',
      'path-silent',
      'encrypted-path-silent',
      'seed-unreachable',
      'seed-unresolvable',
      'node-down',
    ],
  },
  { from: 'kernel-unreadable', to: ['route-failed', 'bridge-failed', 'forwarding-off'] },
  { from: 'not-admitted-self', to: ['not-admitted', 'join-held'] },
  { from: 'certificate-expires', to: ['not-admitted'] },
  { from: 'store-unwritable', to: ['leases-unwritable'] },
  { from: 'leases-slow', to: ['leases-unwritable', 'store-unwritable'] },
  {
    from: 'node-down',
    to: [
      'seed-unreachable',
      'route-off-link',
      'path-silent',
      'encrypted-path-silent',
      'relay-missing',
    ],
    same: 'node',
  },
  { from: 'encryption-failed', to: ['encrypted-path-silent'] },
  { from: 'clock-unset', to: ['clock-skew'], same: 'node' },
  { from: 'pool-mismatch', to: ['route-refused', 'path-silent'], same: 'node' },
  { from: 'handshake-failed', to: ['join-held'] },
  { from: 'seed-unreachable', to: ['joined-alone', 'join-held'] },
  { from: 'seed-unresolvable', to: ['joined-alone'] },
]

export function findProblemCauses(
  problems: readonly Problem[],
  addressesOf: (node: NodeId) => readonly string[],
): (number | undefined)[] {
  const byCode = Map.groupBy(problems.keys(), (at) => problems[at]?.code)
  return problems.map((problem) => {
    for (const { from, to, same } of causalLinksBetweenProblems) {
      if (!to.includes(problem.code)) continue
      const index = byCode.get(from)?.find((at) => {
        const other = problems[at]
        return other && (same === undefined || areOfOneNode(other, problem, addressesOf))
      })
      if (index !== undefined) return index
    }
    return undefined
  })
}

/**
 * True if both problems concern the same node. A problem about a seed (a configured address to join through) has no
 * node id, so it is matched by address.
 */
function areOfOneNode(
  cause: Problem,
  problem: Problem,
  addressesOf: (node: NodeId) => readonly string[],
): boolean {
  if (!('node' in cause)) return false
  const { node } = cause
  if (problem.code === 'seed-unreachable') {
    const { subject } = problem
    return (
      node !== undefined && addressesOf(node).some((text) => seedMatchesMultiaddr(subject, text))
    )
  }
  if (problem.code === 'route-refused')
    return problem.origin === node && problem.why === 'other-pool'
  return ('node' in problem ? problem.node : 'origin' in problem ? problem.origin : null) === node
}

/** Compares `10.0.1.71`, `10.0.1.71:7871` or `[fd00::1]:7871` with a multiaddr such as `/ip4/10.0.1.71/tcp/7871`. */
export function seedMatchesMultiaddr(seed: string, multiaddr: string): boolean {
  const [, , host = '', , port = ''] = multiaddr.split('/')
  return [host, `${host}:${port}`, `[${host}]:${port}`].includes(seed)
}
