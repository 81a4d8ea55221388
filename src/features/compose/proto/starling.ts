/** Generated from starling.proto by test/api/descriptor.test.ts. */

declare module '../../../wire/proto/starling.ts' {
  interface RpcMethods {
    readonly ComposeProject: [ComposeProjectRequest, ComposeProjectResponse]
    readonly AssignCompose: [AssignComposeRequest, AssignComposeResponse]
  }
  interface StatusResponse {
  }
}

export interface ComposeProjectRequest {
  readonly project: string
  readonly services: readonly string[]
  readonly networks: readonly string[]
}

export interface ComposeProjectResponse {
  readonly placements: readonly PlacementInfo[]
  readonly internalNetworks: readonly string[]
  readonly unprotected: string
  readonly complete: boolean
  readonly directory: string
}

export interface PlacementInfo {
  readonly service: string
  readonly nodeName: string
  readonly own: boolean
  readonly state: string
}

export interface AssignComposeRequest {
  readonly project: string
  readonly add: readonly string[]
  readonly remove: readonly string[]
  readonly file: ComposeFileInfo | null
  readonly mounts: readonly MountedFileInfo[]
}

export interface ComposeFileInfo {
  readonly members: readonly string[]
  readonly needsIsolation: boolean
}

export interface MountedFileInfo {
  readonly service: string
  readonly kind: string
  readonly text: string
  readonly keep: boolean
}

export type AssignComposeResponse = Readonly<Record<never, never>>
