/** Leaves out the policies that would make a node's rules too large to write, so that all others still work. */

import type { NetworkPolicy, PolicyRule, PortName, Selection } from './objects.ts'

/**
 * With nft 1.0.6, each of these takes at most a few seconds and 200 MB. `entries` are networks and numbered ports. `rules`
 * include selectors and named ports, since each may need a set. `members` are the addresses in those sets.
 */
export const policyLimits = { entries: 50_000, rules: 5_000, members: 250_000 } as const

/** The elements that a policy needs. Several policies may need those with the same key, which then count once. */
type Needs = ReadonlyMap<string, number>

/**
 * Expects the policies that select a Pod of this node, by key. The largest give way. `sizeOf` returns the text and the size
 * of a group.
 */
export function oversized(
  policies: ReadonlyMap<string, NetworkPolicy>,
  sizeOf: (meaning: Selection | PortName) => readonly [text: string, members: number],
): Set<string> {
  const left = new Set<string>()
  const keepWithin = (
    limit: number,
    needsOf: (policy: NetworkPolicy, key: string) => Needs,
  ): void => {
    const sized = [...policies]
      .filter(([key]) => !left.has(key))
      .map(([key, policy]) => ({ key, needs: needsOf(policy, key) }))
      .map((each) => ({ ...each, size: sum(each.needs.values()) }))
      .sort((a, b) => a.size - b.size || (a.key < b.key ? -1 : 1))
    const counted = new Set<string>()
    let total = 0
    for (const { key, needs } of sized) {
      const more = sum([...needs].map(([text, size]) => (counted.has(text) ? 0 : size)))
      if (total + more > limit) left.add(key)
      else {
        total += more
        for (const text of needs.keys()) counted.add(text)
      }
    }
  }
  keepWithin(
    policyLimits.entries,
    (policy, key) => new Map([[key, sum(rulesOf(policy).map(entriesOf))]]),
  )
  keepWithin(policyLimits.rules, (policy, key) => {
    const rules = rulesOf(policy)
    return new Map([
      [key, rules.length + rules.flatMap(selectionsOf).length + rules.flatMap(portNamesOf).length],
    ])
  })
  // Only for egress does a named port need the Pods that have it.
  keepWithin(policyLimits.members, (policy) => {
    const meanings = [
      ...rulesOf(policy).flatMap(selectionsOf),
      ...(policy.egress ?? []).flatMap(portNamesOf),
    ]
    return new Map(meanings.map(sizeOf))
  })
  return left
}

const rulesOf = ({ ingress = [], egress = [] }: NetworkPolicy): PolicyRule[] => [
  ...ingress,
  ...egress,
]

const selectionsOf = ({ peers }: PolicyRule): Selection[] =>
  peers.filter((peer) => peer.kind === 'pods')

const portNamesOf = ({ ports }: PolicyRule): PortName[] =>
  ports === 'all' ? [] : ports.filter((port) => port.kind === 'name')

function entriesOf({ peers, ports }: PolicyRule): number {
  const blocks = peers.flatMap((peer) => (peer.kind === 'blocks' ? peer.blocks : []))
  const numbered = ports === 'all' ? [] : ports.filter(({ kind }) => kind === 'range')
  return sum(blocks.map(({ except }) => 1 + except.length)) + numbered.length
}

const sum = (numbers: Iterable<number>): number => [...numbers].reduce((a, b) => a + b, 0)
