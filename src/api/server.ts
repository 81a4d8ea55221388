/** Runs the agent's gRPC server on a unix socket. A service that a feature adds may also listen on TCP. */

import { createServer, type Server } from 'node:net'
import grpc from '@grpc/grpc-js'
import type { ClosableListener } from '../ports/listener.ts'
import baseFiles from '../wire/proto/files.json' with { type: 'json' }
import { serveForwardedCalls } from './forward.ts'
import { toGrpcHandlers } from './grpc-handlers.ts'
import { type HandlerDeps, operatorServiceHandlers } from './handlers.ts'
import { healthHandlers } from './health.ts'
import { LongRunningCallRegistry } from './long-running-call-registry.ts'
import { readProto } from './read-proto.ts'
import { reflectionHandlers } from './reflection.ts'
import {
  buildGrpcServiceDefinition,
  buildOperatorGrpcService,
  type FeatureGrpcService,
  grpcServiceNames,
  type ProtoFile,
} from './service.ts'
import {
  closeGraceMs,
  listenOnSocket,
  resolveGroupId,
  setSocketGroup,
  withGracefulClose,
} from './socket.ts'

const reflectionDescriptor = readProto(new URL('../wire/proto/reflection.proto', import.meta.url))

const healthDescriptor = readProto(new URL('../wire/proto/health.proto', import.meta.url))

export interface ApiOptions extends HandlerDeps {
  readonly socket: string
  /** The group that may use the socket. Undefined for the agent's own group. */
  readonly socketGroup?: string | undefined
  /** The group that may use a separate, read-only socket. If undefined, that socket is not created. */
  readonly readOnlySocketGroup?: string | undefined
  readonly services?: readonly FeatureGrpcService[]
}

type ServiceRegistration = readonly [
  name: string,
  service: grpc.ServiceDefinition,
  handlers: grpc.UntypedServiceImplementation,
]

/**
 * Starts the API server. Rejects with a SocketError, whose code is `already-running` if another agent is listening on
 * the socket.
 */
export async function serveApi(options: ApiOptions): Promise<ClosableListener> {
  const { peerRpc, clock, socket, services = [] } = options
  serveForwardedCalls(peerRpc, services, options)
  const longRunningCalls = new LongRunningCallRegistry()
  // The read-only socket gets its own limit on long-running calls, so that its clients cannot use up the main socket's
  // limit.
  const readOnlyLongRunningCalls = new LongRunningCallRegistry()
  const protos = options.features.map(({ protoDefinition }) => protoDefinition)
  const operatorRegistration = (
    calls: LongRunningCallRegistry,
    access: 'all' | 'read-only',
  ): ServiceRegistration => [
    grpcServiceNames.operator,
    buildOperatorGrpcService(protos),
    operatorServiceHandlers(options, calls, access),
  ]
  const files = [
    ...baseFiles,

    ...[...protos, ...services].flatMap(({ files }) => files),
  ]
  const group = resolveGroupId(options.socketGroup, '--socket-group')
  const readGroup = resolveGroupId(options.readOnlySocketGroup, '--socket-read-group')
  const listeners: ClosableListener[] = []
  const createListener = (
    registrations: readonly ServiceRegistration[],
    calls: LongRunningCallRegistry,
    credentials?: grpc.ServerCredentials,
  ): Server => {
    let started: { server: grpc.Server; injector: grpc.ConnectionInjector } | undefined
    // Load gRPC on the first connection, so that it does not delay the routes.
    const start = () => {
      const server = createGrpcServer(registrations, files, calls)
      const security = credentials ?? grpc.ServerCredentials.createInsecure()
      return { server, injector: server.createConnectionInjector(security) }
    }
    // Use our own listener: grpc would create the socket with the wrong file mode and no connection limit.
    const listening = createServer((connection) => {
      started ??= start()
      started.injector.injectConnection(connection)
    })
    listening.maxConnections = maxConnectionsPerListener
    const { close } = withGracefulClose(listening, clock)
    listeners.push({
      close() {
        started?.injector.drain(closeGraceMs)
        return close().then(() => started?.server.forceShutdown())
      },
    })
    return listening
  }
  try {
    await listenOnSocket(
      createListener(
        [operatorRegistration(longRunningCalls, 'all'), ...services.map(toServiceRegistration)],
        longRunningCalls,
      ),
      socket,
    )
    if (group !== undefined) setSocketGroup(socket, group)
    if (readGroup !== undefined) {
      const readOnlyListener = createListener(
        [operatorRegistration(readOnlyLongRunningCalls, 'read-only')],
        readOnlyLongRunningCalls,
      )
      await listenOnSocket(readOnlyListener, readOnlySocketPath(socket))
      setSocketGroup(readOnlySocketPath(socket), readGroup)
    }
    for (const service of services) {
      const tcp = service.createTcpListener?.()
      await tcp?.listen(
        createListener([toServiceRegistration(service)], longRunningCalls, tcp.credentials),
      )
    }
  } catch (thrown) {
    await Promise.all(listeners.map((listener) => listener.close()))
    throw thrown
  }
  return {
    close: async () => {
      longRunningCalls.abortAll()
      readOnlyLongRunningCalls.abortAll()
      await Promise.all(listeners.map((listener) => listener.close()))
    },
  }
}

export const readOnlySocketPath = (socket: string): string =>
  socket.replace(/(\.sock)?$/, '-read.sock')

/** Creates a gRPC server with the given services, plus health and reflection. */
function createGrpcServer(
  registrations: readonly ServiceRegistration[],
  files: readonly ProtoFile[],
  longRunningCalls: LongRunningCallRegistry,
): grpc.Server {
  const {
    health: healthName,
    reflection: reflectionName,
    reflectionAlpha: alphaReflectionName,
  } = grpcServiceNames
  const names = [
    ...registrations.map(([name]) => name),
    healthName,
    reflectionName,
    alphaReflectionName,
  ]
  const reflecting = reflectionHandlers(names, files, longRunningCalls)
  const standard: readonly ServiceRegistration[] = [
    [
      healthName,
      buildGrpcServiceDefinition(healthDescriptor, healthName),
      healthHandlers(names, longRunningCalls),
    ],
    [reflectionName, buildGrpcServiceDefinition(reflectionDescriptor, reflectionName), reflecting],
    // Also serve reflection under its older v1alpha name, the only one that the clients Evans, grpcui and Postman
    // support.
    [
      alphaReflectionName,
      buildGrpcServiceDefinition(reflectionDescriptor, reflectionName, alphaReflectionName),
      reflecting,
    ],
  ]
  const server = new grpc.Server({
    'grpc.max_receive_message_length': 65_536,
    // Channelz is not served, so do not collect its statistics.
    'grpc.enable_channelz': 0,
  })
  for (const [, definition, handlers] of [...registrations, ...standard]) {
    server.addService(definition, handlers)
  }
  return server
}

const toServiceRegistration = ({
  name,
  definition,
  calls,
}: FeatureGrpcService): ServiceRegistration => [name, definition, toGrpcHandlers(calls)]

/** The limit on simultaneous connections per listener. Node.js closes any further ones. */
const maxConnectionsPerListener = 256
