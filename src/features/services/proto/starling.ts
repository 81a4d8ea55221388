/** Generated from starling.proto by test/api/descriptor.test.ts. */

declare module '../../../wire/proto/starling.ts' {
  interface Calls {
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
  readonly services: readonly ServiceMessage[]
}

export interface ServiceMessage {
  readonly name: string
  readonly addresses: readonly string[]
  readonly containers: readonly ServiceContainerMessage[]
  readonly lan: readonly LanAddressMessage[]
}

export interface ServiceContainerMessage {
  readonly name: string
  readonly addresses: readonly string[]
  readonly node: string
  readonly nodeName: string
  readonly ready: boolean
  readonly reason: string
}

export interface LanAddressMessage {
  readonly address: string
  readonly holders: readonly string[]
}
