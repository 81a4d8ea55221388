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
  readonly ingress: DirectionPolicyInfo
  readonly egress: DirectionPolicyInfo
}

export interface DirectionPolicyInfo {
  readonly isolated: boolean
  readonly reason: string
  readonly allowed: readonly PermissionInfo[]
  readonly droppedPackets: number
}

export interface PermissionInfo {
  readonly peers: string
  readonly ports: string
  readonly by: string
}

export interface FindContainersRequest {
  readonly name: string
}

export interface FindContainersResponse {
  readonly found: readonly FoundContainersInfo[]
}

export interface FoundContainersInfo {
  readonly name: string
  readonly addresses: readonly string[]
}
