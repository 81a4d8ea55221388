/** Explains whether one of this host's containers lets a connection pass, and what decides that. */

import { type Address, includesAddress } from '../../../core/ip/address.ts'
import { makeTraceStep, type TraceStep } from '../../../core/paths/explain/trace-step.ts'
import { formatShortList } from '../../../core/text/format-list.ts'
import {
  type ConnectionToEvaluate,
  formatPorts,
  rulesThatAllowConnection,
} from './allowed/network-policy.ts'
import type { PolicyView } from './policy-view.ts'
import type { PolicyDirection } from './rules/connection-rules.ts'

interface PolicyQuery extends ConnectionToEvaluate {
  readonly direction: PolicyDirection
  readonly own: Address
  /** True if the other end of the connection (`peer`) is this host itself. */
  readonly isPeerThisHost: boolean
}

/**
 * Explains the policy verdict for the local container at the address `question.own`. Returns undefined if there is no
 * such container.
 */
export function explainPolicy(view: PolicyView, question: PolicyQuery): TraceStep | undefined {
  const { direction, own, peer, port, isPeerThisHost } = question
  const container = (view.isIdle ? [] : view.containers).find(({ addresses }) =>
    includesAddress(addresses, own),
  )
  if (!container) return undefined
  const { name, addresses } = container
  const { rules, reason } = container[direction]
  const passes = (why: string) => makeTraceStep('policy', 'ok', why)
  if (!view.containersInKernel)
    return makeTraceStep(
      'policy',
      'unknown',
      `the rules for ${name} are not written`,
      'starling status says why',
    )
  if (!container.port) {
    const message = `${name} is cut off, because the agent knows no port of the bridge for it`
    return makeTraceStep(
      'policy',
      'wrong',
      message,
      'check that the container runs, and has its leased address',
    )
  }
  if (container.isBlockedAfterReuse)
    return makeTraceStep(
      'policy',
      'unknown',
      `${name} has a reused address, and waits until other hosts know that`,
      'try again in a few seconds',
    )
  if (!rules) return passes(`${name} is open for ${direction}: ${reason}`)
  if (isPeerThisHost || includesAddress(addresses, peer))
    return passes(`${name} never shuts out itself or its own host`)
  const verb = direction === 'ingress' ? 'admit' : 'call'
  const target = port ? `${peer.text} on port ${port.number}/${port.protocol}` : peer.text
  const gateways = direction === 'ingress' ? view.gateways : []
  const node = gateways.find(({ gateway }) => gateway.text === peer.text)?.node
  const allowing = rulesThatAllowConnection(rules, { ...question, node })
  if (allowing.length === 0) {
    const message = `nothing lets ${name} ${verb} ${target}; it is isolated because ${reason}`
    return makeTraceStep(
      'policy',
      'wrong',
      message,
      'starling policy on that host lists what passes',
    )
  }
  const isLimited = !port && allowing.every(({ ports }) => ports !== 'all')
  const ports = isLimited
    ? ` on ${formatShortList(allowing.map((rule) => formatPorts(rule.ports)))} only`
    : ''
  const by = formatShortList([...new Set(allowing.map((rule) => rule.by))])
  return passes(`${by} lets ${name} ${verb} ${target}${ports}`)
}
