/** Generated from starling.proto by test/api/descriptor.test.ts. */

declare module '../../../wire/proto/starling.ts' {
  interface RpcMethods {
    readonly Services: [ServicesRequest, ServicesResponse]
    readonly ForgetService: [ServicesRequest, ServicesResponse]
  }
  interface StatusResponse {
    readonly services?: number
  }
}

export interface ServicesRequest {
  readonly name: string
}

export interface ServicesResponse {
  readonly services: readonly ServiceInfo[]
}

export interface ServiceInfo {
  readonly name: string
  readonly addresses: readonly string[]
  readonly containers: readonly ServiceContainerInfo[]
  readonly lan: readonly LanAddressInfo[]
}

export interface ServiceContainerInfo {
  readonly name: string
  readonly addresses: readonly string[]
  readonly node: string
  readonly nodeName: string
  readonly ready: boolean
  readonly reason: string
}

export interface LanAddressInfo {
  readonly address: string
  readonly holders: readonly string[]
}
