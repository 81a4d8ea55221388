/**
 * Serves the gRPC network API of the Stellar container system. Calls come from Stellar's clients, either directly or
 * forwarded by another agent.
 */

import { forwardCallToPeer } from '../../api/forward.ts'
import { CallRefusedError } from '../../api/grpc-handlers.ts'
import { readProto } from '../../api/read-proto.ts'
import {
  buildGrpcServiceDefinition,
  type FeatureGrpcService,
  type UnaryHandler,
} from '../../api/service.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { StellarNetworkService } from './network-service.ts'
import files from './proto/files.json' with { type: 'json' }
import { createGrpcTcpListener, type GrpcOverTcpSettings } from './tcp.ts'

const descriptor = readProto(new URL('./proto/network.proto', import.meta.url))

const serviceName = 'stellar.services.network.v1.Network'
const forwardedMethods = [
  'AllocateIP',
  'GetIP',
  'ReleaseIP',
  'AddRoute',
  'DeleteRoute',
  'DeallocateSubnet',
]

export function createGrpcService({
  config,
  agentControl,
  peerRpc,
}: Pick<DaemonContext, 'agentControl' | 'peerRpc'> & {
  readonly config: GrpcOverTcpSettings
}): FeatureGrpcService {
  const { grpcListen } = config
  const definition = buildGrpcServiceDefinition(descriptor, serviceName)
  const forClients = new StellarNetworkService(agentControl, (node, method, request) =>
    forwardCallToPeer(peerRpc, node, { service: definition, method, request }),
  )
  const forAgents = new StellarNetworkService(agentControl, async (node) => {
    const message = `the two nodes do not agree yet about ${node.name}: try again`
    throw new CallRefusedError('moved', message)
  })
  return {
    name: serviceName,
    definition,
    files,
    calls: bindHandlers(forClients, Object.keys(definition)),
    forwardableCalls: bindHandlers(forAgents, forwardedMethods),
    createTcpListener: grpcListen && (() => createGrpcTcpListener(grpcListen, config)),
  }
}

const bindHandlers = (
  network: StellarNetworkService,
  methods: readonly string[],
): Record<string, UnaryHandler> =>
  Object.fromEntries(
    methods.map((method) => [method, network[method as keyof StellarNetworkService].bind(network)]),
  )
