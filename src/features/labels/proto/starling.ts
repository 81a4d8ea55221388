/** Generated from starling.proto by test/api/descriptor.test.ts. */

declare module '../../../wire/proto/starling.ts' {
  interface StatusResponse {
    readonly sharedLabels?: SharedLabelsInfo | null
  }
}

export interface SharedLabelsInfo {
  readonly prefixes: readonly string[]
  readonly containers: number
  readonly complete: boolean
  readonly nodesNotSharing: readonly string[]
}
