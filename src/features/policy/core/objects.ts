/** The facts of Kubernetes' objects that network policy needs, and their selectors. */

import type { Peer, PortRange, Protocol } from './isolation.ts'

/** Labels or ports as `\nKEY=VALUE\nKEY=VALUE\n`. Maps for 100,000 Pods would take ten times the memory. */
export type Pairs = string

/** The replicas of a workload share this object. */
export interface Profile {
  readonly namespace: string
  readonly labels: Pairs
  /** Each as `NAME/PROTOCOL=NUMBER`. */
  readonly ports: Pairs
}

export interface Pod {
  readonly profile: Profile
  /** Separated by commas. Empty until kubelet has reported them. */
  readonly addresses: string
  readonly createdSeconds: number
  /** The name of its node. Empty until it has one. */
  readonly node: string
  /** Only for the Pods of this node. */
  readonly uid?: string
}

/** All requirements must hold. */
export type Selector = readonly Requirement[]

export interface Requirement {
  readonly key: string
  readonly operator: string
  readonly values: readonly string[]
}

export interface NetworkPolicy {
  readonly pods: Selector
  /** Undefined if the policy does not cover the direction. */
  readonly ingress: readonly PolicyRule[] | undefined
  readonly egress: readonly PolicyRule[] | undefined
}

export interface PolicyRule {
  readonly peers: readonly (Selection | Extract<Peer, { kind: 'anyone' | 'blocks' }>)[]
  readonly ports: readonly (PortRange | PortName)[] | 'all'
}

export interface Selection {
  readonly kind: 'pods'
  /** One namespace, or a selector. */
  readonly namespaces: string | Selector
  readonly pods: Selector
}

export interface PortName {
  readonly kind: 'name'
  readonly protocol: Protocol
  readonly name: string
}

export const pairsOf = (entries: readonly (readonly [string, unknown])[]): Pairs =>
  ['', ...entries.map((entry) => entry.join('=')).sort(), ''].join('\n')

/** Several containers of a Pod may give their ports the same name. */
export function valuesIn(pairs: Pairs, key: string): string[] {
  const start = `\n${key}=`
  const values: string[] = []
  for (let at = pairs.indexOf(start); at >= 0; at = pairs.indexOf(start, at + 1))
    values.push(pairs.slice(at + start.length, pairs.indexOf('\n', at + 1)))
  return values
}

/** An operator that a later Kubernetes adds matches nothing. */
export const matches = (selector: Selector, labels: Pairs): boolean =>
  selector.every(({ key, operator, values }) => {
    const [value] = valuesIn(labels, key)
    const isListed = value !== undefined && values.includes(value)
    if (operator === 'In' || operator === 'NotIn') return isListed === (operator === 'In')
    return operator === (value === undefined ? 'DoesNotExist' : 'Exists')
  })

/** Different selections have different texts. */
export function selectionText({ namespaces, pods }: Selection): string {
  const place =
    typeof namespaces === 'string'
      ? namespaces
      : namespaces.length === 0
        ? 'all namespaces'
        : `namespaces with ${selectorText(namespaces)}`
  return `Pods${pods.length === 0 ? '' : ` with ${selectorText(pods)}`} in ${place}`
}

/** In the notation of kubectl. */
const selectorText = (selector: Selector): string =>
  selector
    .map(({ key, operator, values }) => {
      if (operator === 'Exists') return key
      if (operator === 'DoesNotExist') return `!${key}`
      if (operator === 'In' && values.length === 1) return `${key}=${values[0]}`
      return `${key} ${operator.toLowerCase()} (${values.join()})`
    })
    .join()
