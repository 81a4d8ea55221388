/** Shows network policy in the API. */

import type { FeatureApi } from '../../api/feature.ts'
import { CallRefusedError } from '../../api/grpc-handlers.ts'
import { readProto } from '../../api/read-proto.ts'
import files from './proto/files.json' with { type: 'json' }
import type { ContainerPolicyInfo, ContainerSearchResult } from './proto/starling.ts'

export const protoDefinition = {
  descriptor: readProto(new URL('./proto/starling.proto', import.meta.url)),
  files,
}

declare module '../../ports/offers.ts' {
  interface ApisOfferedByFeatures {
    policy?: ContainerPolicyLookup
  }
}

export interface ContainerPolicyLookup {
  /** Returns the policy of each container on this host. Never rejects. */
  containers(): Promise<readonly ContainerPolicyInfo[]>
  /** Returns the cluster's containers that match a name given by the user. */
  find(name: string): readonly ContainerSearchResult[]
}

export const rpcHandlers: Required<FeatureApi>['rpcHandlers'] = ({ offers }) => ({
  Policy: async () => {
    if (offers.policy) return { containers: await offers.policy.containers() }
    throw new CallRefusedError(
      'isolation-off',
      'this agent isolates nothing: see docs/guides/policy.md',
    )
  },
  FindContainers: async ({ name }) => ({ found: offers.policy?.find(name) ?? [] }),
})

export const buildStatusFields: FeatureApi['buildStatusFields'] = ({ isolate = '', policy }) => ({
  isolate: policy?.source.isolatesProjects ? 'projects' : isolate,
})
