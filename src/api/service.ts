/** Builds gRPC service definitions from protobufjs descriptors. */

import type { Server } from 'node:net'
import type { ServerCredentials, ServiceDefinition } from '@grpc/grpc-js'
import protobuf from 'protobufjs/light.js'
import { invariant } from '../core/step/invariant.ts'
import { readProto } from './read-proto.ts'

const baseApiDescriptor = readProto(new URL('../wire/proto/starling.proto', import.meta.url))

/** A gRPC service that a feature serves in addition to the Operator service. All its calls are unary. */
export interface FeatureGrpcService {
  readonly name: string
  readonly definition: ServiceDefinition
  /** The service's .proto file and its imports. */
  readonly files: readonly ProtoFile[]
  readonly calls: Readonly<Record<string, UnaryHandler>>
  /** The calls that other agents may forward to this agent. */
  readonly forwardableCalls: Readonly<Record<string, UnaryHandler>>
  /**
   * If set, the service is also served on TCP, with the credentials and listen function that this returns. May throw a
   * SocketError.
   */
  readonly createTcpListener?: (() => GrpcTcpListener) | undefined
}

/** Handles a unary call. Rejects with a `CallRefusedError` on failure. */
export type UnaryHandler = (request: never) => Promise<object>

export interface GrpcTcpListener {
  readonly credentials: ServerCredentials
  listen(listener: Server): Promise<void>
}

/** A compiled .proto file, for reflection. Entries with the same name are merged into one file. */
export interface ProtoFile {
  readonly name: string
  readonly package: string
  readonly imports: readonly string[]
  /** A FileDescriptorProto in base64. */
  readonly bytes: string
}

/** The protobuf definitions that one feature adds to the agent's gRPC API (starling.proto). */
export interface FeatureProtoDefinition {
  /** The feature's protobuf definitions, as a protobufjs JSON descriptor. */
  readonly descriptor: object
  readonly files: readonly ProtoFile[]
}

/**
 * Builds a service definition from a protobufjs JSON descriptor. `name` is the fully qualified service name, and
 * `servedAs` is the name used in request paths.
 */
export function buildGrpcServiceDefinition(
  descriptor: unknown,
  name: string,
  servedAs = name,
): ServiceDefinition {
  let messages: protobuf.Namespace | undefined
  const lazyMessageType = (typeName: string): (() => protobuf.Type) => {
    let found: protobuf.Type | undefined
    // Look up the protobuf message type lazily, because most gRPC services are never called.
    return () => {
      messages ??= protobuf.Root.fromJSON(descriptor as protobuf.INamespace).lookupService(name)
        .parent as protobuf.Namespace
      found ??= messages.lookupType(typeName)
      return found
    }
  }
  return Object.fromEntries(
    Object.entries(methodsOf(descriptor, name)).map(([methodName, method]) => {
      const request = lazyMessageType(method.requestType)
      const response = lazyMessageType(method.responseType)
      const definition = {
        path: `/${servedAs}/${methodName}`,
        requestStream: method.requestStream === true,
        responseStream: method.responseStream === true,
        requestSerialize: createMessageEncoder(request),
        requestDeserialize: createMessageDecoder(request),
        responseSerialize: createMessageEncoder(response),
        responseDeserialize: createMessageDecoder(response),
      }
      return [methodName, definition]
    }),
  )
}

export function findGrpcMethodOrThrow(
  service: ServiceDefinition,
  name: string,
): ServiceDefinition[string] {
  const method = service[name]
  invariant(method !== undefined, 'a call is one of its service')
  return method
}

function methodsOf(descriptor: unknown, name: string): Record<string, protobuf.IMethod> {
  const within = (space: protobuf.AnyNestedObject | undefined, part: string) =>
    (space as protobuf.INamespace | undefined)?.nested?.[part]
  const service = name.split('.').reduce(within, descriptor as protobuf.INamespace)
  invariant(service !== undefined && 'methods' in service, `${name} is a service that is described`)
  return service.methods
}

const createMessageEncoder =
  (type: () => protobuf.Type) =>
  (value: object): Buffer =>
    Buffer.from(type().encode(type().fromObject(value)).finish())

/** Creates a decoder for a message type. Missing fields get their default values. */
const createMessageDecoder =
  (type: () => protobuf.Type) =>
  (bytes: Uint8Array): object =>
    type().toObject(type().decode(bytes), { defaults: true, longs: Number, oneofs: true })

/** The metadata key that carries a failure's stable code. The error message is in the status details. */
export const errorCodeMetadataKey = 'starling-code'

export const grpcServiceNames = {
  operator: 'starling.v1.Operator',
  health: 'grpc.health.v1.Health',
  reflection: 'grpc.reflection.v1.ServerReflection',
  reflectionAlpha: 'grpc.reflection.v1alpha.ServerReflection',
} as const

export const buildOperatorGrpcService = (
  featureProtos: readonly FeatureProtoDefinition[],
): ServiceDefinition =>
  buildGrpcServiceDefinition(mergeProtoDescriptors(featureProtos), grpcServiceNames.operator)

export const mergeProtoDescriptors = (featureProtos: readonly FeatureProtoDefinition[]): unknown =>
  featureProtos.map((part) => part.descriptor).reduce<unknown>(deepMerge, baseApiDescriptor)

function deepMerge(base: unknown, added: unknown): unknown {
  if (typeof base !== 'object' || !base) return added
  const entries = Object.entries(added as object).map(([key, value]) => [
    key,
    deepMerge(Reflect.get(base, key), value),
  ])
  return { ...base, ...Object.fromEntries(entries) }
}
