/** Generated from starling.proto by test/api/descriptor.test.ts. */

declare module '../../../wire/proto/starling.ts' {
  interface StatusResponse {
    readonly fastPath?: FastPathInfo | null
  }
}

export interface FastPathInfo {
  readonly connections: number
  readonly obstacle: string
  readonly uncounted: boolean
}
