/** Generated from starling.proto by test/api/descriptor.test.ts. */

declare module '../../../wire/proto/starling.ts' {
  interface RpcMethods {
    readonly Names: [NamesRequest, NamesResponse]
  }
  interface StatusResponse {
    readonly dns?: DnsInfo | null
  }
}

export interface DnsInfo {
  readonly addresses: readonly string[]
  readonly domain: string
  readonly nameservers: readonly string[]
}

export interface NamesRequest {
  readonly name: string
}

export interface NamesResponse {
  readonly names: readonly NameInfo[]
}

export interface NameInfo {
  readonly name: string
  readonly addresses: readonly string[]
  readonly node: string
  readonly nodeName: string
}
