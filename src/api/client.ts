/** A client for the agent's gRPC API on a unix socket. Every failure is an `ApiError`. */

import grpc, { type ServiceError } from '@grpc/grpc-js'
import type { FailureCode } from '../core/vocabulary/note.ts'
import { CodedError } from '../ports/errors.ts'
import { hostRoot } from '../ports/host-path.ts'
import type { EventInfo, RpcMethods, WatchRequest } from '../wire/proto/starling.ts'
import {
  buildOperatorGrpcService,
  errorCodeMetadataKey,
  type FeatureProtoDefinition,
  findGrpcMethodOrThrow,
} from './service.ts'
import { isNoListenerError, tryConnect } from './socket.ts'

export interface ApiClient {
  call<Name extends keyof RpcMethods>(
    name: Name,
    request: RpcMethods[Name][0],
    timeoutMs: number,
  ): Promise<RpcMethods[Name][1]>
  /** Streams the agent's events to `onEvent` until `signal` aborts. Rejects if the agent ends the stream first. */
  watch(
    signal: AbortSignal,
    onStarted: () => void,
    onEvent: (event: EventInfo) => void,
    request?: WatchRequest,
  ): Promise<void>
  close(): void
}

/** A failed API call. The code is `unreachable` if no agent responded. All other codes come from the agent. */
export class ApiError extends CodedError<FailureCode> {
  /** True if no agent is running, so starting an agent would help. */
  readonly isAgentNotRunning: boolean

  constructor(code: FailureCode, message: string, isAgentNotRunning = false) {
    super(code, message)
    this.isAgentNotRunning = isAgentNotRunning
  }
}

/**
 * Connects to the agent's socket. To use a feature's calls and fields, pass its API definition in `protos`. Rejects
 * with an ApiError whose message suggests a fix.
 */
export async function connectApi(
  socket: string,
  protos: readonly FeatureProtoDefinition[] = [],
): Promise<ApiClient> {
  // Try a plain connection first: it fails faster than grpc does, and with a more precise error.
  const error = await tryConnect(socket)
  if (error)
    throw new ApiError('unreachable', describeConnectError(error, socket), isNoListenerError(error))
  const service = buildOperatorGrpcService(protos)
  const client = new grpc.Client(`unix:${socket}`, grpc.credentials.createInsecure(), {
    // Leave ample room for large clusters: a response that lists a thousand nodes takes about 0.5 MB.
    'grpc.max_receive_message_length': 64 * 1_048_576,
  })
  return {
    call: (name, request, timeoutMs) =>
      new Promise((resolve, reject) => {
        const {
          path,
          requestSerialize: write,
          responseDeserialize: read,
        } = findGrpcMethodOrThrow(service, name)
        const deadline = Date.now() + timeoutMs
        client.makeUnaryRequest(path, write, read, request, { deadline }, (error, response) => {
          if (error) reject(toApiError(error, socket))
          else resolve(response)
        })
      }),
    watch: (signal, started, event, request = { last: 0 }) =>
      new Promise((resolve, reject) => {
        const {
          path,
          requestSerialize,
          responseDeserialize: read,
        } = findGrpcMethodOrThrow(service, 'Watch')
        const stream = client.makeServerStreamRequest(path, requestSerialize, read, request)
        signal.addEventListener('abort', () => stream.cancel())
        stream.on('metadata', started)
        stream.on('data', event)
        stream.on('error', (error: ServiceError) =>
          signal.aborted ? resolve() : reject(toApiError(error, socket)),
        )
        stream.on('end', () => {
          if (!signal.aborted) reject(new ApiError('unreachable', 'the agent ended'))
        })
      }),
    close: () => client.close(),
  }
}

/**
 * Connects to the agent, runs `useClient` and disconnects. Returns the result of `useClient`, or the ApiError if the
 * agent refused or could not be reached.
 */
export async function withApiClient<T>(
  socket: string,
  useClient: (agent: ApiClient) => Promise<T>,
  protos: readonly FeatureProtoDefinition[] = [],
): Promise<T | ApiError> {
  try {
    const agent = await connectApi(socket, protos)
    try {
      return await useClient(agent)
    } finally {
      agent.close()
    }
  } catch (thrown) {
    if (thrown instanceof ApiError) return thrown
    throw thrown
  }
}

function describeConnectError(
  { code = '', message }: NodeJS.ErrnoException,
  socket: string,
): string {
  // The container that `starling up` makes starts its agent by itself.
  if (hostRoot !== '' && (code === 'ENOENT' || code === 'ECONNREFUSED'))
    return `no agent listens on ${socket}: see docker logs starling`
  const texts: Readonly<Record<string, string>> = {
    ENOENT: `no agent listens on ${socket}: start one (starling agent), or name its socket (--socket)`,
    ECONNREFUSED: `the agent of ${socket} is gone: start it again (starling agent)`,
    EACCES: `no permission to use ${socket}: run as root, or have root admit your group with starling set socketGroup=GROUP`,
  }
  return texts[code] ?? `cannot connect to ${socket}: ${message}`
}

function toApiError(error: ServiceError, socket: string): ApiError {
  const [code] = error.metadata.get(errorCodeMetadataKey)
  // The cast is unchecked: a newer agent may send codes that this version does not know.
  if (typeof code === 'string') return new ApiError(code as FailureCode, error.details)
  if (error.code === grpc.status.DEADLINE_EXCEEDED) {
    return new ApiError('unreachable', `the agent of ${socket} does not answer: is it stopped?`)
  }
  if (error.code === grpc.status.UNAVAILABLE || error.code === grpc.status.CANCELLED) {
    return new ApiError('unreachable', `the agent of ${socket} ended`, true)
  }
  if (error.code === grpc.status.UNIMPLEMENTED) {
    return new ApiError('unsupported', 'the agent is older than this command: update it')
  }
  return new ApiError('internal', error.details)
}
