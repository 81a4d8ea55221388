/**
 * Leaves out network policies that would make a node's firewall rules too large to install, so that the remaining
 * policies keep working.
 */

import type {
  NetworkPolicy,
  PodSelection,
  PolicyRule,
  PortName,
  SerializedKeyValuePairs,
} from './kubernetes-objects.ts'

interface Limit {
  readonly max: number
  readonly unit: string
}

/**
 * Limits on the size of one node's network policies. When a limit is reached, nft 1.0.6 takes up to four seconds and
 * 100 MB to load the ruleset. Rules, selectors and named ports count towards one limit, because each may need an
 * nftables set.
 */
export const policyLimits = {
  entries: { max: 50_000, unit: 'networks and ports' },
  rules: { max: 5_000, unit: 'rules, selectors and named ports' },
  members: { max: 250_000, unit: 'selected addresses' },
} as const satisfies Record<string, Limit>

/**
 * The cost of each item that a policy needs, such as an address group. An item that several policies share has one
 * key, so it is counted once.
 */
type CostByItem = ReadonlyMap<string, number>

interface PolicyInUse {
  readonly policy: NetworkPolicy
  /**
   * Each distinct way in which the policy's local Pods map port names to numbers. An ingress rule with a named port
   * must be generated once for each.
   */
  readonly portMappings: ReadonlySet<SerializedKeyValuePairs>
}

/**
 * Finds the policies that must be left out because the node's rules would get too large. Smaller policies have
 * priority. Returns a map from each omitted policy's key to the limit that it exceeds.
 *
 * `sizeOf` returns a unique key and the number of addresses for a Pod selector or a named port.
 */
export function findOversizedPolicies(
  policies: ReadonlyMap<string, PolicyInUse>,
  sizeOf: (definition: PodSelection | PortName) => readonly [text: string, members: number],
): Map<string, string> {
  const omitted = new Map<string, string>()
  const enforceLimit = (
    { max, unit }: Limit,
    costsOf: (selecting: PolicyInUse, key: string) => CostByItem,
  ): void => {
    const sized = [...policies]
      .filter(([key]) => !omitted.has(key))
      .map(([key, policy]) => ({ key, needs: costsOf(policy, key) }))
      .map((each) => ({ ...each, size: sum(each.needs.values()) }))
      .sort((a, b) => a.size - b.size || (a.key < b.key ? -1 : 1))
    const counted = new Set<string>()
    let total = 0
    for (const { key, needs } of sized) {
      const more = sum([...needs].map(([text, size]) => (counted.has(text) ? 0 : size)))
      if (total + more > max) omitted.set(key, `${max} ${unit}`)
      else {
        total += more
        for (const text of needs.keys()) counted.add(text)
      }
    }
  }
  const sumOverRules =
    (countOf: (rule: PolicyRule, copies: number) => number) =>
    ({ policy, portMappings }: PolicyInUse, key: string): CostByItem => {
      const named = new Set(policy.ingress?.filter((rule) => portNamesOf(rule).length > 0))
      return new Map([
        [
          key,
          sum(
            rulesOf(policy).map((rule) => countOf(rule, named.has(rule) ? portMappings.size : 1)),
          ),
        ],
      ])
    }
  enforceLimit(policyLimits.entries, sumOverRules(countNetworksAndPorts))
  enforceLimit(
    policyLimits.rules,
    sumOverRules((rule, copies) => copies + selectionsOf(rule).length + portNamesOf(rule).length),
  )
  // Limit the number of addresses that the policies select. If an egress rule uses a named port, also count every Pod
  // that defines the name, because each Pod can map it to a different port number.
  enforceLimit(policyLimits.members, ({ policy }) => {
    const definitions = [
      ...rulesOf(policy).flatMap(selectionsOf),
      ...(policy.egress ?? []).flatMap(portNamesOf),
    ]
    return new Map(definitions.map(sizeOf))
  })
  return omitted
}

const rulesOf = ({ ingress = [], egress = [] }: NetworkPolicy): PolicyRule[] => [
  ...ingress,
  ...egress,
]

const selectionsOf = ({ peers }: PolicyRule): PodSelection[] =>
  peers.filter((peer) => peer.kind === 'pods')

const portNamesOf = ({ ports }: PolicyRule): PortName[] =>
  ports === 'all' ? [] : ports.filter((port) => port.kind === 'name')

function countNetworksAndPorts({ peers, ports }: PolicyRule, copies: number): number {
  const blocks = peers.flatMap((peer) => (peer.kind === 'blocks' ? peer.blocks : []))
  const numbered = ports === 'all' ? [] : ports.filter(({ kind }) => kind === 'range')
  return sum(blocks.map(({ except }) => 1 + except.length)) + copies * numbered.length
}

const sum = (numbers: Iterable<number>): number => [...numbers].reduce((a, b) => a + b, 0)
