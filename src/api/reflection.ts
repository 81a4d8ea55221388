/** gRPC's reflection service, which describes the API to tools without its .proto files. */

import grpc, { type ServerDuplexStream, type UntypedServiceImplementation } from '@grpc/grpc-js'
import files from '../wire/proto/files.json' with { type: 'json' }
import type { LastingCalls } from './lasting.ts'

interface Request {
  readonly host: string
  readonly messageRequest?: string
  readonly fileByFilename?: string
  readonly fileContainingSymbol?: string
}

type Call = ServerDuplexStream<Request, object>

const packages: readonly (readonly [string, keyof typeof files])[] = [
  ['starling.v1', 'starling.proto'],
  ['stellar.services.network.v1', 'network.proto'],
  ['grpc.health.v1', 'health.proto'],
  ['grpc.reflection.v1', 'reflection.proto'],
  ['grpc.reflection.v1alpha', 'reflection_v1alpha.proto'],
  ['google.protobuf', 'google/protobuf/empty.proto'],
]

export function reflectionHandlers(
  services: readonly string[],
  lasting: LastingCalls,
): UntypedServiceImplementation {
  return {
    ServerReflectionInfo: lasting.stream((call: Call, controller) => {
      call.on('data', (request: Request) => call.write(answerTo(request, services)))
      call.on('end', () => controller.abort())
    }),
  }
}

function answerTo(request: Request, services: readonly string[]): object {
  const envelope = { validHost: request.host, originalRequest: request }
  switch (request.messageRequest) {
    case 'listServices': {
      const service = services.map((name) => ({ name }))
      return { ...envelope, listServicesResponse: { service } }
    }
    case 'fileByFilename':
      return { ...envelope, ...fileAnswer(request.fileByFilename ?? '') }
    case 'fileContainingSymbol': {
      const symbol = request.fileContainingSymbol ?? ''
      const [, file = ''] = packages.find(([name]) => symbol.startsWith(`${name}.`)) ?? []
      return { ...envelope, ...fileAnswer(file) }
    }
    default:
      return { ...envelope, ...failure(grpc.status.NOT_FOUND, 'there are no extensions') }
  }
}

/** Includes imported files, so that a tool does not have to ask again. */
function fileAnswer(name: string): object {
  const bytes = new Map(Object.entries(files))
  const wanted = name === 'network.proto' ? [name, 'google/protobuf/empty.proto'] : [name]
  const found = wanted.flatMap((each) => bytes.get(each) ?? [])
  if (found.length === 0)
    return failure(grpc.status.NOT_FOUND, 'no .proto file of this server defines it')
  const fileDescriptorProto = found.map((text) => Buffer.from(text, 'base64'))
  return { fileDescriptorResponse: { fileDescriptorProto } }
}

const failure = (errorCode: grpc.status, errorMessage: string): object => ({
  errorResponse: { errorCode, errorMessage },
})
