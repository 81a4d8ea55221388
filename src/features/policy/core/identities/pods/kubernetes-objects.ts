/** The fields of Kubernetes objects that network policy needs, and label selector matching. */

import type { PolicyPeer, PortRange, Protocol } from '../../allowed/network-policy.ts'

/**
 * Labels or ports, packed into one string of `KEY=VALUE` pairs. Each pair is surrounded by newlines. A string is used
 * because a `Map` for each of 100,000 Pods would take ten times the memory.
 */
export type SerializedKeyValuePairs = string

/** The attributes of a Pod that policies match on. All replicas of a workload share one object. */
export interface SharedPodAttributes {
  readonly namespace: string
  readonly labels: SerializedKeyValuePairs
  /** The named ports, each as `NAME/PROTOCOL=NUMBER`. */
  readonly ports: SerializedKeyValuePairs
}

export interface Pod {
  readonly profile: SharedPodAttributes
  /** The Pod's addresses, comma-separated. Empty until kubelet has reported them. */
  readonly addresses: string
  readonly createdSeconds: number
  /** The name of the Pod's node. Empty until the Pod is scheduled. */
  readonly node: string
  /** Set only for Pods on this node. */
  readonly uid?: string
}

/** A Kubernetes label selector. It matches if all its requirements hold. */
export type Selector = readonly LabelSelectorRequirement[]

export interface LabelSelectorRequirement {
  readonly key: string
  readonly operator: string
  readonly values: readonly string[]
}

export interface NetworkPolicy {
  readonly pods: Selector
  /** The policy's ingress rules. This field and `egress` are undefined if the policy does not cover that direction. */
  readonly ingress: readonly PolicyRule[] | undefined
  readonly egress: readonly PolicyRule[] | undefined
}

export interface PolicyRule {
  readonly peers: readonly (PodSelection | Extract<PolicyPeer, { kind: 'anyone' | 'blocks' }>)[]
  readonly ports: readonly (PortRange | PortName)[] | 'all'
}

export interface PodSelection {
  readonly kind: 'pods'
  /** The name of a single namespace, or a label selector for namespaces. */
  readonly namespaces: string | Selector
  readonly pods: Selector
}

export interface PortName {
  readonly kind: 'name'
  readonly protocol: Protocol
  readonly name: string
}

export const serializeKeyValuePairs = (
  entries: readonly (readonly [string, unknown])[],
): SerializedKeyValuePairs => ['', ...entries.map((entry) => entry.join('=')).sort(), ''].join('\n')

/** Returns all values of a key. There may be several, because a Pod's containers can use the same port name. */
export function valuesForKey(pairs: SerializedKeyValuePairs, key: string): string[] {
  const start = `\n${key}=`
  const values: string[] = []
  for (let at = pairs.indexOf(start); at >= 0; at = pairs.indexOf(start, at + 1))
    values.push(pairs.slice(at + start.length, pairs.indexOf('\n', at + 1)))
  return values
}

/** Whether labels satisfy a selector. An unknown operator matches nothing. */
export const matchesLabelSelector = (
  selector: Selector,
  labels: SerializedKeyValuePairs,
): boolean =>
  selector.every(({ key, operator, values }) => {
    const [value] = valuesForKey(labels, key)
    const isListed = value !== undefined && values.includes(value)
    if (operator === 'In' || operator === 'NotIn') return isListed === (operator === 'In')
    return operator === (value === undefined ? 'DoesNotExist' : 'Exists')
  })

/** Describes a Pod selection in words. Different selections get different texts, so the text also serves as a key. */
export function describePodSelection({ namespaces, pods }: PodSelection): string {
  const place =
    typeof namespaces === 'string'
      ? namespaces
      : namespaces.length === 0
        ? 'all namespaces'
        : `namespaces with ${selectorText(namespaces)}`
  return `Pods${pods.length === 0 ? '' : ` with ${selectorText(pods)}`} in ${place}`
}

/** Formats a selector in kubectl's notation. */
const selectorText = (selector: Selector): string =>
  selector
    .map(({ key, operator, values }) => {
      if (operator === 'Exists') return key
      if (operator === 'DoesNotExist') return `!${key}`
      if (operator === 'In' && values.length === 1) return `${key}=${values[0]}`
      return `${key} ${operator.toLowerCase()} (${values.join()})`
    })
    .join()
