/** gRPC's reflection service, which lets clients discover the API without having its .proto files. */

import grpc, { type ServerDuplexStream, type UntypedServiceImplementation } from '@grpc/grpc-js'
import protobuf from 'protobufjs/light.js'
import type { LongRunningCallRegistry } from './long-running-call-registry.ts'
import type { ProtoFile } from './service.ts'

interface ReflectionRequest {
  readonly host: string
  readonly messageRequest?: string
  readonly fileByFilename?: string
  readonly fileContainingSymbol?: string
}

type ReflectionCall = ServerDuplexStream<ReflectionRequest, object>

export function reflectionHandlers(
  services: readonly string[],
  files: readonly ProtoFile[],
  longRunningCalls: LongRunningCallRegistry,
): UntypedServiceImplementation {
  return {
    ServerReflectionInfo: longRunningCalls.createStreamHandler(
      (call: ReflectionCall, controller) => {
        call.on('data', (request: ReflectionRequest) =>
          call.write(buildReflectionResponse(request, services, files)),
        )
        call.on('end', () => controller.abort())
      },
    ),
  }
}

function buildReflectionResponse(
  request: ReflectionRequest,
  services: readonly string[],
  files: readonly ProtoFile[],
): object {
  const envelope = { validHost: request.host, originalRequest: request }
  switch (request.messageRequest) {
    case 'listServices': {
      const service = services.map((name) => ({ name }))
      return { ...envelope, listServicesResponse: { service } }
    }
    case 'fileByFilename':
      return { ...envelope, ...buildFileResponse(files, request.fileByFilename) }
    case 'fileContainingSymbol': {
      const symbol = request.fileContainingSymbol ?? ''
      const file = files.find((each) => symbol.startsWith(`${each.package}.`))
      return { ...envelope, ...buildFileResponse(files, file?.name) }
    }
    default:
      return {
        ...envelope,
        ...buildErrorResponse(grpc.status.NOT_FOUND, 'there are no extensions'),
      }
  }
}

/** Responds with a file's descriptor and the descriptors of its imports, which saves the client further requests. */
function buildFileResponse(files: readonly ProtoFile[], name: string | undefined): object {
  const file = files.find((each) => each.name === name)
  if (!file)
    return buildErrorResponse(grpc.status.NOT_FOUND, 'no .proto file of this server defines it')
  const fileDescriptorProto = [file.name, ...file.imports].map((wanted) =>
    mergeProtoFiles(files.filter((each) => each.name === wanted)),
  )
  return { fileDescriptorResponse: { fileDescriptorProto } }
}

/** The field numbers of `message_type` and `service` in a FileDescriptorProto. */
const messageAndServiceFields = [4, 6]

/**
 * Merges the parts of a .proto file, such as the base API and the features' additions, into one FileDescriptorProto. If
 * several parts define the same message or service, their encoded bytes are simply concatenated, which protobuf
 * decoders treat as a merge.
 */
export function mergeProtoFiles(parts: readonly ProtoFile[]): Buffer {
  if (parts.length === 1) return Buffer.from(parts[0]?.bytes ?? '', 'base64')
  const fields = new Map<string, { tag: number; bytes: Uint8Array }>()
  for (const part of parts) {
    const reader = protobuf.Reader.create(Buffer.from(part.bytes, 'base64'))
    while (reader.pos < reader.len) {
      const tag = reader.uint32()
      const bytes = reader.bytes()
      const isNamed = messageAndServiceFields.includes(tag >>> 3)
      // Key each message or service descriptor by its name. The name is the descriptor's first field, so it follows a
      // one-byte tag.
      const key = `${tag} ${isNamed ? protobuf.Reader.create(bytes).skip(1).string() : bytes}`
      const before = isNamed ? fields.get(key)?.bytes : undefined
      fields.set(key, { tag, bytes: before ? Buffer.concat([before, bytes]) : bytes })
    }
  }
  const writer = protobuf.Writer.create()
  for (const { tag, bytes } of fields.values()) writer.uint32(tag).bytes(bytes)
  return Buffer.from(writer.finish())
}

const buildErrorResponse = (errorCode: grpc.status, errorMessage: string): object => ({
  errorResponse: { errorCode, errorMessage },
})
