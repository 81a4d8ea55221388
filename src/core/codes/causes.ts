/** Finds problems that are only consequences of another problem, so that the operator can fix the root cause. */

import type { NodeId } from '../records/record.ts'
import type { Problem, ProblemCode } from '../vocabulary/note.ts'

/**
 * Rules that say which problem (`cause`) causes which other problems (`consequences`). If `mustShare` is set, both
 * problems must concern the same node. The broadest causes come first.
 */
export const causalLinksBetweenProblems: readonly {
  readonly cause: ProblemCode
  readonly consequences: readonly ProblemCode[]
  readonly mustShare?: 'node'
}[] = [
  {
    cause: 'uplink-missing',
    consequences: [
      'route-dead',
      'route-off-link',
      'path-silent',
      'encrypted-path-silent',
      'seed-unreachable',
      'seed-unresolvable',
      'node-down',
      'cut-off',
      'reclaim-held',
    ],
  },
  { cause: 'cut-off', consequences: ['node-down'] },
  { cause: 'kernel-unreadable', consequences: ['route-failed', 'bridge-failed', 'forwarding-off'] },
  { cause: 'not-admitted-self', consequences: ['not-admitted', 'join-held'] },
  { cause: 'certificate-expires', consequences: ['not-admitted'] },
  { cause: 'store-unwritable', consequences: ['leases-unwritable'] },
  { cause: 'leases-slow', consequences: ['leases-unwritable', 'store-unwritable'] },
  {
    cause: 'outgoing-closed',
    consequences: [
      'cut-off',
      'seed-unreachable',
      'probes-blocked',
      'route-off-link',
      'path-silent',
      'encrypted-path-silent',
    ],
  },
  {
    cause: 'node-down',
    consequences: [
      'seed-unreachable',
      'route-off-link',
      'path-silent',
      'encrypted-path-silent',
      'relay-missing',
    ],
    mustShare: 'node',
  },
  {
    cause: 'port-closed',
    consequences: ['route-off-link', 'path-silent', 'encrypted-path-silent'],
  },
  { cause: 'encryption-failed', consequences: ['encrypted-path-silent'] },
  { cause: 'clock-unset', consequences: ['clock-skew'], mustShare: 'node' },
  { cause: 'pool-mismatch', consequences: ['route-refused', 'path-silent'], mustShare: 'node' },
  { cause: 'handshake-failed', consequences: ['join-held'] },
  { cause: 'seed-unreachable', consequences: ['joined-alone', 'join-held'] },
  { cause: 'seed-unresolvable', consequences: ['joined-alone'] },
]

export function findProblemCauses(
  problems: readonly Problem[],
  addressesOf: (node: NodeId) => readonly string[],
): (number | undefined)[] {
  const byCode = Map.groupBy(problems.keys(), (at) => problems[at]?.code)
  return problems.map((problem) => {
    for (const { cause, consequences, mustShare } of causalLinksBetweenProblems) {
      if (!consequences.includes(problem.code)) continue
      const index = byCode.get(cause)?.find((at) => {
        const other = problems[at]
        return other && (mustShare === undefined || concernSameNode(other, problem, addressesOf))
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
function concernSameNode(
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
