/** Forwards API calls from one agent to another, by sending the gRPC messages over libp2p. */

import grpc, { type ServiceDefinition } from '@grpc/grpc-js'
import type { NodeRecord } from '../core/records/record.ts'
import type { FailureCode } from '../core/vocabulary/note.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { Clock } from '../ports/clock.ts'
import { errorMessageOf } from '../ports/errors.ts'
import {
  type HostInspector,
  type InspectedFlow,
  transportProtocols,
} from '../ports/host-inspector.ts'
import type { PeerRpc } from '../ports/peer-rpc.ts'
import type * as api from '../wire/proto/starling.ts'
import { explainAddress, type RemoteLeaseLookup } from './explain.ts'
import { type FlowInspector, sanitizeTraceSteps } from './explain-path.ts'
import { CallRefusedError, toCallRefusedError } from './grpc-handlers.ts'
import { parseAddressFromRequest } from './leases.ts'
import { createRateLimiter } from './rate-limiter.ts'
import {
  buildOperatorGrpcService,
  type FeatureGrpcService,
  findGrpcMethodOrThrow,
  type UnaryHandler,
} from './service.ts'
import { traceFlowOnThisHost } from './trace-flow.ts'

// A request consists of the call's name, a line feed and the gRPC message. A successful response is `+` followed by the
// gRPC message. A failure is `-` followed by the JSON array [status, code, text].

const operatorService = buildOperatorGrpcService([])

export const createRemoteLeaseLookup =
  (peerRpc: PeerRpc): RemoteLeaseLookup =>
  async (node, { text: address }) => {
    const call = { service: operatorService, method: 'Explain', request: { address } }
    return (await forwardCallToPeer(peerRpc, node, call)) as api.ExplainResponse
  }

export const createRemoteFlowInspector =
  (peerRpc: PeerRpc): FlowInspector =>
  async (node, { from, to, port }) => {
    const request: api.ExplainPathRequest = {
      from: from.text,
      to: to.text,
      port: port?.number ?? 0,
      protocol: port?.protocol ?? '',
    }
    const call = { service: operatorService, method: 'Inspect', request }
    const { there, back } = (await forwardCallToPeer(peerRpc, node, call)) as api.InspectResponse
    return { there: sanitizeTraceSteps(there), back: sanitizeTraceSteps(back) }
  }

export async function forwardCallToPeer(
  peerRpc: PeerRpc,
  node: NodeRecord,
  { service, method, request }: { service: ServiceDefinition; method: string; request: object },
): Promise<object> {
  const { requestSerialize, responseDeserialize } = findGrpcMethodOrThrow(service, method)
  const bytes = Buffer.concat([Buffer.from(`${method}\n`), requestSerialize(request)])
  const responseBytes = Buffer.from(await callNode(peerRpc, node, bytes))
  const rest = responseBytes.subarray(1)
  if (responseBytes[0] !== successMarker) throw parsePeerFailure(node, rest.toString())
  return responseDeserialize(rest)
}

/** Answers calls from other nodes. A forwarded call is not forwarded again. */
export function serveForwardedCalls(
  peerRpc: PeerRpc,
  services: readonly FeatureGrpcService[],
  {
    agentControl,
    inspector,
    clock,
  }: { agentControl: AgentControl; inspector: HostInspector; clock: Clock },
): void {
  const waitForRateLimit = createRateLimiter(inspectRateLimit, clock)
  const explain = ({ address }: api.ExplainRequest) =>
    explainAddress(agentControl, parseAddressFromRequest(address), undefined)
  const inspect = async (request: api.ExplainPathRequest) => {
    await waitForRateLimit()
    return traceFlowOnThisHost(agentControl.view(), inspector, parseFlow(request))
  }
  const calls = new Map<string, readonly [ServiceDefinition, UnaryHandler]>([
    ...services.flatMap(({ definition, forwardableCalls }) =>
      Object.entries(forwardableCalls).map(
        ([name, perform]) => [name, [definition, perform]] as const,
      ),
    ),
    ['Explain', [operatorService, explain]],
    ['Inspect', [operatorService, inspect]],
  ])
  peerRpc.setCallHandler(async (request) => {
    try {
      const end = request.indexOf(10)
      const name = Buffer.from(request.subarray(0, end)).toString()
      const [service, perform] = calls.get(name) ?? []
      if (!service || !perform)
        throw new CallRefusedError('unsupported', 'this agent does not support that call')
      const { requestDeserialize, responseSerialize } = findGrpcMethodOrThrow(service, name)
      const response = await perform(
        requestDeserialize(Buffer.from(request.subarray(end + 1))) as never,
      )
      return Buffer.concat([Buffer.from([successMarker]), responseSerialize(response)])
    } catch (thrown) {
      const { status, code, message } = toCallRefusedError(thrown)
      return Buffer.from(`-${JSON.stringify([status, code, message])}`)
    }
  })
}

/** The rate limit for `Inspect` calls from peers. Each inspection spawns several processes. */
const inspectRateLimit = { burst: 4, perSecond: 2, waiting: 3 } as const

export function parseFlow(request: api.ExplainPathRequest): InspectedFlow {
  const from = parseAddressFromRequest(request.from)
  const to = parseAddressFromRequest(request.to)
  const protocol = transportProtocols.find((each) => each === (request.protocol || 'tcp'))
  if (request.port && (!protocol || request.port > 65_535))
    throw new CallRefusedError('invalid-port', 'give a port from 1 to 65535, and tcp, udp or sctp')
  if (from.family !== to.family) {
    const message = `${from.text} and ${to.text} are in different address families`
    throw new CallRefusedError('invalid-address', message)
  }
  return request.port && protocol
    ? { from, to, port: { protocol, number: request.port } }
    : { from, to }
}

const successMarker = '+'.charCodeAt(0)

async function callNode(
  peerRpc: PeerRpc,
  node: NodeRecord,
  request: Uint8Array,
): Promise<Uint8Array> {
  try {
    return await peerRpc.call(node.origin, node.addresses, request)
  } catch (thrown) {
    const message = `node ${node.name}, whose subnet it is, does not answer: ${node.nat ? 'it is behind NAT, and not connected' : errorMessageOf(thrown)}`
    throw new CallRefusedError('node-unreachable', message)
  }
}

/** Parses the failure that a peer returned, and truncates its strings. Malformed input becomes `node-unreachable`. */
function parsePeerFailure(node: NodeRecord, text: string): CallRefusedError {
  try {
    const [status, code, message] = JSON.parse(text) as unknown[]
    const known = typeof status === 'number' && status > 0 && status in grpc.status
    return new CallRefusedError(
      String(code).slice(0, 64) as FailureCode,
      String(message).slice(0, 1_024),
      known ? status : grpc.status.UNKNOWN,
    )
  } catch {
    // The answer could not be decoded, so the peer either runs an incompatible version or is broken.
    return new CallRefusedError('node-unreachable', `node ${node.name} sent an unreadable answer`)
  }
}
