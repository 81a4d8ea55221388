/** Adapts async handlers to gRPC. A failed call gets a gRPC status, a stable error code and a message. */

import grpc, {
  type ServerUnaryCall,
  type sendUnaryData,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js'
import type { CommandResult } from '../core/vocabulary/effect.ts'
import type { FailureCode } from '../core/vocabulary/note.ts'
import { CodedError } from '../ports/errors.ts'
import type { BuiltInRpcMethods } from '../wire/proto/starling.ts'
import { errorCodeMetadataKey } from './service.ts'

export class CallRefusedError extends CodedError<FailureCode> {
  readonly status: grpc.status

  constructor(
    code: FailureCode,
    message: string,
    status = grpcStatusByFailureCode.get(code) ?? grpc.status.FAILED_PRECONDITION,
  ) {
    super(code, message)
    this.status = status
  }
}

export type CallHandlers<Of extends Record<keyof Of, [unknown, unknown]> = BuiltInRpcMethods> = {
  readonly [Name in keyof Of]: (
    request: Of[Name][0],
    call: ServerUnaryCall<Of[Name][0], Of[Name][1]>,
  ) => Promise<Of[Name][1]>
}

export const toGrpcHandlers = (
  handlers: Readonly<Record<string, (request: never, call: never) => Promise<object>>>,
): UntypedServiceImplementation =>
  Object.fromEntries(
    Object.entries(handlers).map(([name, handle]) => [
      name,
      (call: ServerUnaryCall<unknown, object>, reply: sendUnaryData<object>): void => {
        // The casts are needed because `Object.entries` loses the link between each call and its request type.
        handle(call.request as never, call as never).then(
          (response) => reply(null, response),
          (thrown: unknown) => reply(toGrpcError(thrown)),
        )
      },
    ]),
  )

export function unwrapCommandResult(result: CommandResult): Extract<CommandResult, { ok: true }> {
  if (result.ok) return result
  throw new CallRefusedError(result.code, result.message)
}

export function toCallRefusedError(thrown: unknown): CallRefusedError {
  if (thrown instanceof CallRefusedError) return thrown
  return new CallRefusedError('internal', `internal error: ${String(thrown)}`)
}

export function toGrpcError(thrown: unknown): Partial<grpc.ServiceError> & Error {
  const refused = toCallRefusedError(thrown)
  const metadata = new grpc.Metadata()
  metadata.set(errorCodeMetadataKey, refused.code)
  return Object.assign(new Error(refused.message), {
    code: refused.status,
    details: refused.message,
    metadata,
  })
}

/** The gRPC status for each failure code. Codes that are not listed map to FAILED_PRECONDITION. */
const grpcStatusByFailureCode: ReadonlyMap<FailureCode, grpc.status> = new Map<
  FailureCode,
  grpc.status
>([
  ['address-outside', grpc.status.INVALID_ARGUMENT],
  ['address-unusable', grpc.status.INVALID_ARGUMENT],
  ['ambiguous-node', grpc.status.INVALID_ARGUMENT],
  ['invalid-address', grpc.status.INVALID_ARGUMENT],
  ['invalid-door', grpc.status.INVALID_ARGUMENT],
  ['invalid-family', grpc.status.INVALID_ARGUMENT],
  ['invalid-id', grpc.status.INVALID_ARGUMENT],
  ['invalid-port', grpc.status.INVALID_ARGUMENT],
  ['invalid-prefix', grpc.status.INVALID_ARGUMENT],
  ['unknown-address', grpc.status.INVALID_ARGUMENT],
  ['unknown-target', grpc.status.INVALID_ARGUMENT],
  ['not-announced', grpc.status.NOT_FOUND],
  ['unknown-node', grpc.status.NOT_FOUND],
  ['unknown-service', grpc.status.NOT_FOUND],
  ['exhausted', grpc.status.RESOURCE_EXHAUSTED],
  ['too-many-callers', grpc.status.RESOURCE_EXHAUSTED],
  ['too-many-subnets', grpc.status.OUT_OF_RANGE],
  ['route-exists', grpc.status.ALREADY_EXISTS],
  ['read-only', grpc.status.PERMISSION_DENIED],
  ['unsupported', grpc.status.UNIMPLEMENTED],
  ['leases-slow', grpc.status.UNAVAILABLE],
  ['leases-unwritable', grpc.status.UNAVAILABLE],
  ['moved', grpc.status.UNAVAILABLE],
  ['node-unreachable', grpc.status.UNAVAILABLE],
  ['stopping', grpc.status.UNAVAILABLE],
  ['internal', grpc.status.INTERNAL],
])
