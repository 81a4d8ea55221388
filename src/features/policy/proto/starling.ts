/** Generated from starling.proto by test/api/descriptor.test.ts. */

declare module '../../../wire/proto/starling.ts' {
  interface RpcMethods {
    readonly Policy: [PolicyRequest, PolicyResponse]
    readonly FindContainers: [FindContainersRequest, FindContainersResponse]
  }
  interface StatusResponse {
    readonly isolate?: string
  }
}

export type PolicyRequest = Readonly<Record<never, never>>

export interface PolicyResponse {
  readonly containers: readonly ContainerPolicyInfo[]
}

export interface ContainerPolicyInfo {
  readonly name: string
  readonly addresses: readonly string[]
  readonly port: string
  readonly ingress: IngressOrEgressInfo
  readonly egress: IngressOrEgressInfo
}

export interface IngressOrEgressInfo {
  readonly isolated: boolean
  readonly reason: string
  readonly allowed: readonly AllowRuleInfo[]
  readonly droppedPackets: number
}

export interface AllowRuleInfo {
  readonly peers: string
  readonly ports: string
  readonly by: string
}

export interface FindContainersRequest {
  readonly name: string
}

export interface FindContainersResponse {
  readonly found: readonly ContainerSearchResult[]
}

export interface ContainerSearchResult {
  readonly name: string
  readonly addresses: readonly string[]
}
