/** Generated from starling.proto by test/api/descriptor.test.ts. */

declare module '../../../wire/proto/starling.ts' {
  interface Calls {
    readonly Policy: [PolicyRequest, PolicyResponse]
    readonly FindContainers: [FindContainersRequest, FindContainersResponse]
  }
  interface StatusResponse {
    readonly isolate?: string
  }
}

export type PolicyRequest = Readonly<Record<never, never>>

export interface PolicyResponse {
  readonly containers: readonly ContainerPolicyMessage[]
}

export interface ContainerPolicyMessage {
  readonly name: string
  readonly addresses: readonly string[]
  readonly port: string
  readonly ingress: DirectionPolicyMessage
  readonly egress: DirectionPolicyMessage
}

export interface DirectionPolicyMessage {
  readonly isolated: boolean
  readonly reason: string
  readonly allowed: readonly PermissionMessage[]
  readonly droppedPackets: number
}

export interface PermissionMessage {
  readonly peers: string
  readonly ports: string
  readonly by: string
}

export interface FindContainersRequest {
  readonly name: string
}

export interface FindContainersResponse {
  readonly found: readonly FoundContainersMessage[]
}

export interface FoundContainersMessage {
  readonly name: string
  readonly addresses: readonly string[]
}
