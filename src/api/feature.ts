/** The hooks through which a feature adds calls and status fields to the agent's gRPC API. */

import type { AgentView } from '../core/vocabulary/view.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { ApisOfferedByFeatures } from '../ports/offers.ts'
import type { RpcMethods, StatusResponse } from '../wire/proto/starling.ts'
import type { CallHandlers } from './grpc-handlers.ts'
import type { FeatureProtoDefinition } from './service.ts'

export interface FeatureApi {
  /** The feature's part of starling.proto: its calls, messages and status fields. */
  readonly protoDefinition: FeatureProtoDefinition
  rpcHandlers?(agent: {
    readonly agentControl: AgentControl
    readonly offers: ApisOfferedByFeatures
  }): Partial<CallHandlers<RpcMethods>>
  /** The calls that change state. The read-only socket refuses them. */
  readonly mutatingCalls?: readonly (keyof RpcMethods)[]
  buildStatusFields(
    view: AgentView,
    offers: ApisOfferedByFeatures,
  ): Partial<StatusResponse> | Promise<Partial<StatusResponse>>
}
