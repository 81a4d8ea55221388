/**
 * The standard gRPC health service. It reports SERVING whenever the agent responds. For the health of the cluster, see
 * `starling status`.
 */

import type { ServerWritableStream, UntypedServiceImplementation } from '@grpc/grpc-js'
import { CallRefusedError, toGrpcHandlers } from './grpc-handlers.ts'
import type { LongRunningCallRegistry } from './long-running-call-registry.ts'

interface HealthCheckRequest {
  readonly service: string
}

interface HealthCheckResponse {
  readonly status: 'SERVING' | 'SERVICE_UNKNOWN'
}

/** Creates the handlers. `services` lists the names that can be queried. The empty name means the whole server. */
export function healthHandlers(
  services: readonly string[],
  longRunningCalls: LongRunningCallRegistry,
): UntypedServiceImplementation {
  const isServed = (service: string) => service === '' || services.includes(service)
  const check = async ({ service }: HealthCheckRequest): Promise<HealthCheckResponse> => {
    if (isServed(service)) return { status: 'SERVING' }
    throw new CallRefusedError(
      'unknown-service',
      `no service ${service.slice(0, 128)} is served here`,
    )
  }
  return {
    ...toGrpcHandlers({ Check: check }),
    // Sends the health status once. It never changes, so the stream then stays open and silent until the agent stops.
    Watch: longRunningCalls.createStreamHandler(
      (call: ServerWritableStream<HealthCheckRequest, HealthCheckResponse>) =>
        call.write({ status: isServed(call.request.service) ? 'SERVING' : 'SERVICE_UNKNOWN' }),
    ),
  }
}
