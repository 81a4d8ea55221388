/** Follows a packet from one address to another and back, with the help of the agents on its path. */

import type { Address } from '../core/ip/address.ts'
import { findAddressOwner } from '../core/paths/explain/address-owner.ts'
import { concludeTrace, makeTraceStep } from '../core/paths/explain/trace-step.ts'
import type { NodeRecord } from '../core/records/record.ts'
import type { AgentView } from '../core/vocabulary/view.ts'
import type { InspectedFlow } from '../ports/host-inspector.ts'
import type { ExplainPathResponse, InspectResponse, TraceStepInfo } from '../wire/proto/starling.ts'
import { CallRefusedError, toCallRefusedError } from './grpc-handlers.ts'

/**
 * Asks a node's agent, possibly the local one, how its host would handle a flow's packets and their replies. Rejects
 * with a `CallRefusedError` on failure.
 */
export type FlowInspector = (node: NodeRecord, flow: InspectedFlow) => Promise<InspectResponse>

/**
 * How many backends are traced when the destination is a service address. Each backend costs a rate-limited query to
 * its host.
 */
const maxTracedBackends = 4

/**
 * Traces a flow in both directions. For a service address with several backends, returns the first faulty path to a
 * backend. If no path is faulty, returns the path to the first backend.
 */
export async function explainPath(
  view: AgentView,
  flow: InspectedFlow,
  inspectFlow: FlowInspector,
): Promise<ExplainPathResponse> {
  const translation = view.translationOf?.(flow.to)
  if (!translation) return traceBothDirections(view, flow, inspectFlow)
  const { text, targets, fix } = translation
  const followed = targets.slice(0, maxTracedBackends)
  const paths = await Promise.all(
    followed.map((to) => traceBothDirections(view, { ...flow, to }, inspectFlow)),
  )
  const path = paths.find(({ verdict }) => verdict !== 'ok') ?? paths[0]
  const message = `${flow.to.text} is ${text}`
  const first = path
    ? makeTraceStep('nat', 'ok', `${message}; checked ${paths.length}, and shown is ${path.to}`)
    : makeTraceStep('nat', 'wrong', message, fix)
  const here = { name: view.name, node: view.self, unanswered: '', steps: [first] }
  const hop = { direction: 'there', ...here } as const
  const addresses = { from: flow.from.text, to: flow.to.text }
  return { ...(path ?? concludeTrace([hop])), ...addresses, hops: [hop, ...(path?.hops ?? [])] }
}

async function traceBothDirections(
  view: AgentView,
  flow: InspectedFlow,
  ask: FlowInspector,
): Promise<ExplainPathResponse> {
  const { from, to } = flow
  const sourceNode = findAddressOwner(view, from)
  const destinationNode = findAddressOwner(view, to)
  if (!sourceNode && !destinationNode) {
    const message = `neither ${from.text} nor ${to.text} belongs to a node of this cluster: give the address of a container or host (starling claims)`
    throw new CallRefusedError('unknown-address', message)
  }
  const isSameNode = sourceNode !== undefined && sourceNode.origin === destinationNode?.origin
  const answers = await Promise.all([
    fetchHostTrace(sourceNode, from, (node) => ask(node, flow)),
    ...(isSameNode ? [] : [fetchHostTrace(destinationNode, to, (node) => ask(node, flow))]),
  ])
  const hops = [...collectHops(answers, 'there'), ...collectHops(answers.toReversed(), 'back')]
  return { from: from.text, to: to.text, hops, ...concludeTrace(hops) }
}

interface HostTrace extends InspectResponse {
  readonly name: string
  readonly node: string
  readonly unanswered: string
}

async function fetchHostTrace(
  node: NodeRecord | undefined,
  address: Address,
  ask: (node: NodeRecord) => Promise<InspectResponse>,
): Promise<HostTrace> {
  const nothing = { there: [], back: [] }
  if (!node) {
    const unanswered = `no node of the cluster has ${address.text}: starling cannot check its network`
    return { name: address.text, node: '', unanswered, ...nothing }
  }
  const host = { name: node.name, node: node.origin }
  try {
    return { ...host, unanswered: '', ...(await ask(node)) }
  } catch (thrown) {
    return { ...host, unanswered: toCallRefusedError(thrown).message, ...nothing }
  }
}

/**
 * Collects each host's trace steps for one direction.
 *
 * The steps may include two probes of the destination container, one from each host. If one succeeded, the failed
 * probe is omitted: the container is evidently alive.
 */
function collectHops(hosts: readonly HostTrace[], direction: 'there' | 'back') {
  const all = hosts.flatMap((host) => host[direction])
  const answered = all.find(({ code, verdict }) => code === 'reply' && verdict === 'ok')
  const shouldReport = (step: TraceStepInfo) =>
    step.code !== 'reply' || !answered || step === answered
  return hosts.map(({ name, node, unanswered, [direction]: steps }) => ({
    direction,
    name,
    node,
    unanswered,
    steps: steps.filter(shouldReport).map(normalizeVerdict),
  }))
}

/**
 * Sanitizes the packet trace that a peer sent: limits the number of steps and the length of their strings, and maps
 * unrecognized verdicts to `unknown`.
 */
export function sanitizeTraceSteps(steps: readonly TraceStepInfo[]): TraceStepInfo[] {
  return steps.slice(0, maxTraceSteps).map((step) => ({
    code: step.code.slice(0, maxStepCodeLength),
    verdict: normalizeVerdict(step).verdict,
    message: step.message.slice(0, maxStepTextLength),
    mend: step.mend.slice(0, maxStepTextLength),
  }))
}

const maxTraceSteps = 16
const maxStepCodeLength = 32
const maxStepTextLength = 512

function normalizeVerdict<S extends TraceStepInfo>(step: S) {
  const { verdict } = step
  const known = verdict === 'ok' || verdict === 'wrong' ? verdict : 'unknown'
  return { ...step, verdict: known } as const
}
