/**
 * Leaves out network policies that would make a node's firewall rules too large to install, so that the remaining
 * policies keep working.
 */

import type {
  NetworkPolicy,
  PackedKeyValues,
  PodSelection,
  PolicyRule,
  PortName,
} from './objects.ts'

interface Limit {
  readonly most: number
  readonly of: string
}

/**
 * Limits on the size of one node's network policies. When a limit is reached, nft 1.0.6 takes up to four seconds and
 * 100 MB to load the ruleset. Rules, selectors and named ports count towards one limit, because each may need an
 * nftables set.
 */
export const policyLimits = {
  entries: { most: 50_000, of: 'networks and ports' },
  rules: { most: 5_000, of: 'rules, selectors and named ports' },
  members: { most: 250_000, of: 'selected addresses' },
} as const satisfies Record<string, Limit>

/**
 * Maps each item that a policy needs, such as an address group, to the amount that it counts towards a size limit.
 * Policies that share an item use the same key, so the item is counted only once.
 */
type Needs = ReadonlyMap<string, number>

interface Selecting {
  readonly policy: NetworkPolicy
  /**
   * The distinct mappings from port names to numbers among the local Pods that the policy selects. An ingress rule
   * with a named port is generated once per mapping.
   */
  readonly variants: ReadonlySet<PackedKeyValues>
}

/**
 * Finds the policies that must be left out because the node's rules would get too large. Smaller policies are kept
 * first. Returns a map from each omitted policy's key to the limit that it exceeds.
 *
 * Each Pod selection or named port in a policy needs a set of addresses. `sizeOf` returns that set's key and size.
 */
export function findOversizedPolicies(
  policies: ReadonlyMap<string, Selecting>,
  sizeOf: (meaning: PodSelection | PortName) => readonly [text: string, members: number],
): Map<string, string> {
  const left = new Map<string, string>()
  const keepWithin = (
    { most, of }: Limit,
    needsOf: (selecting: Selecting, key: string) => Needs,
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
      if (total + more > most) left.set(key, `${most} ${of}`)
      else {
        total += more
        for (const text of needs.keys()) counted.add(text)
      }
    }
  }
  const summed =
    (countOf: (rule: PolicyRule, copies: number) => number) =>
    ({ policy, variants }: Selecting, key: string): Needs => {
      const named = new Set(policy.ingress?.filter((rule) => portNamesOf(rule).length > 0))
      return new Map([
        [
          key,
          sum(rulesOf(policy).map((rule) => countOf(rule, named.has(rule) ? variants.size : 1))),
        ],
      ])
    }
  keepWithin(policyLimits.entries, summed(entriesOf))
  keepWithin(
    policyLimits.rules,
    summed((rule, copies) => copies + selectionsOf(rule).length + portNamesOf(rule).length),
  )
  // Limit the number of addresses that the policies select. If an egress rule uses a named port, also count every Pod
  // that defines the name, because each Pod can map it to a different port number.
  keepWithin(policyLimits.members, ({ policy }) => {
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

const selectionsOf = ({ peers }: PolicyRule): PodSelection[] =>
  peers.filter((peer) => peer.kind === 'pods')

const portNamesOf = ({ ports }: PolicyRule): PortName[] =>
  ports === 'all' ? [] : ports.filter((port) => port.kind === 'name')

function entriesOf({ peers, ports }: PolicyRule, copies: number): number {
  const blocks = peers.flatMap((peer) => (peer.kind === 'blocks' ? peer.blocks : []))
  const numbered = ports === 'all' ? [] : ports.filter(({ kind }) => kind === 'range')
  return sum(blocks.map(({ except }) => 1 + except.length)) + copies * numbered.length
}

const sum = (numbers: Iterable<number>): number => [...numbers].reduce((a, b) => a + b, 0)
