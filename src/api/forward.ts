/** Forwards API calls from one agent to another, by sending the gRPC messages over libp2p. */

import grpc, { type ServiceDefinition } from '@grpc/grpc-js'
import type { FailureCode } from '../core/note.ts'
import type { NodeRecord } from '../core/records/record.ts'
import type { Clock } from '../ports/clock.ts'
import { type Flow, type Inspection, protocols } from '../ports/inspection.ts'
import type { Operator } from '../ports/operator.ts'
import type { Remote } from '../ports/remote.ts'
import { reasonOf } from '../ports/thrown.ts'
import type * as api from '../wire/proto/starling.ts'
import { asRefused, Refused } from './answer.ts'
import { type AskLease, explainAddress } from './explain.ts'
import { type AskHost, boundedSteps } from './explain-path.ts'
import { inspectHost } from './inspect.ts'
import { rateLimit } from './lasting.ts'
import { addressOf } from './leases.ts'
import { type FeatureService, methodOf, operatorServiceWith, type Perform } from './service.ts'

// A request is the call's name, a line feed and the message. An answer is `+` and the
// message, or `-` and the failure as JSON: [status, code, text].

const operatorService = operatorServiceWith([])

export const askLeaseBy =
  (remote: Remote): AskLease =>
  async (node, { text: address }) => {
    const call = { service: operatorService, method: 'Explain', request: { address } }
    return (await carry(remote, node, call)) as api.ExplainResponse
  }

export const askHostBy =
  (remote: Remote): AskHost =>
  async (node, { from, to, port }) => {
    const request: api.ExplainPathRequest = {
      from: from.text,
      to: to.text,
      port: port?.number ?? 0,
      protocol: port?.protocol ?? '',
    }
    const call = { service: operatorService, method: 'Inspect', request }
    const { there, back } = (await carry(remote, node, call)) as api.InspectResponse
    return { there: boundedSteps(there), back: boundedSteps(back) }
  }

export async function carry(
  remote: Remote,
  node: NodeRecord,
  { service, method, request }: { service: ServiceDefinition; method: string; request: object },
): Promise<object> {
  const { requestSerialize, responseDeserialize } = methodOf(service, method)
  const bytes = Buffer.concat([Buffer.from(`${method}\n`), requestSerialize(request)])
  const answered = Buffer.from(await callNode(remote, node, bytes))
  const rest = answered.subarray(1)
  if (answered[0] !== success) throw refusedBy(node, rest.toString())
  return responseDeserialize(rest)
}

/** Answers calls from other nodes. A forwarded call is not forwarded again. */
export function answerForwarded(
  remote: Remote,
  services: readonly FeatureService[],
  { operator, inspection, clock }: { operator: Operator; inspection: Inspection; clock: Clock },
): void {
  const turn = rateLimit(inspections, clock)
  const explain = ({ address }: api.ExplainRequest) =>
    explainAddress(operator, addressOf(address), undefined)
  const inspect = async (request: api.ExplainPathRequest) => {
    await turn()
    return inspectHost(operator.view(), inspection, endsOf(request))
  }
  const calls = new Map<string, readonly [ServiceDefinition, Perform]>([
    ...services.flatMap(({ definition, forwarded }) =>
      Object.entries(forwarded).map(([name, perform]) => [name, [definition, perform]] as const),
    ),
    ['Explain', [operatorService, explain]],
    ['Inspect', [operatorService, inspect]],
  ])
  remote.answerCalls(async (request) => {
    try {
      const end = request.indexOf(10)
      const name = Buffer.from(request.subarray(0, end)).toString()
      const [service, perform] = calls.get(name) ?? []
      if (!service || !perform)
        throw new Refused('unsupported', 'this agent does not support that call')
      const { requestDeserialize, responseSerialize } = methodOf(service, name)
      const response = await perform(
        requestDeserialize(Buffer.from(request.subarray(end + 1))) as never,
      )
      return Buffer.concat([Buffer.from([success]), responseSerialize(response)])
    } catch (thrown) {
      const { status, code, message } = asRefused(thrown)
      return Buffer.from(`-${JSON.stringify([status, code, message])}`)
    }
  })
}

/** The rate limit for `Inspect` calls from peers. Each inspection spawns several processes. */
const inspections = { burst: 4, perSecond: 2, waiting: 3 } as const

export function endsOf(request: api.ExplainPathRequest): Flow {
  const from = addressOf(request.from)
  const to = addressOf(request.to)
  const protocol = protocols.find((each) => each === (request.protocol || 'tcp'))
  if (request.port && (!protocol || request.port > 65_535))
    throw new Refused('invalid-port', 'give a port from 1 to 65535, and tcp, udp or sctp')
  if (from.family !== to.family) {
    const message = `${from.text} and ${to.text} are in different address families`
    throw new Refused('invalid-address', message)
  }
  return request.port && protocol
    ? { from, to, port: { protocol, number: request.port } }
    : { from, to }
}

const success = '+'.charCodeAt(0)

async function callNode(
  remote: Remote,
  node: NodeRecord,
  request: Uint8Array,
): Promise<Uint8Array> {
  try {
    return await remote.call(node.origin, node.addresses, request)
  } catch (thrown) {
    const message = `node ${node.name}, whose subnet it is, does not answer: ${node.nat ? 'it is behind NAT, and not connected' : reasonOf(thrown)}`
    throw new Refused('node-unreachable', message)
  }
}

/** Parses the failure that a peer returned, and truncates its strings. Malformed input becomes `node-unreachable`. */
function refusedBy(node: NodeRecord, text: string): Refused {
  try {
    const [status, code, message] = JSON.parse(text) as unknown[]
    const known = typeof status === 'number' && status > 0 && status in grpc.status
    return new Refused(
      String(code).slice(0, 64) as FailureCode,
      String(message).slice(0, 1_024),
      known ? status : grpc.status.UNKNOWN,
    )
  } catch {
    // The peer has an incompatible version or is broken.
    return new Refused('node-unreachable', `node ${node.name} sent an unreadable answer`)
  }
}
