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
  readonly existingNetworks: readonly string[]
  readonly allServices: boolean
}

export interface ComposeProjectResponse {
  readonly placements: readonly PlacementInfo[]
  readonly internalNetworks: readonly string[]
  readonly unprotected: string
  readonly complete: boolean
  readonly directory: string
  readonly foreignNames: readonly string[]
  readonly unfinished: readonly string[]
  readonly formerMacs: readonly FormerMacInfo[]
  readonly labelReadersElsewhere: readonly string[]
  readonly sharedPrefixes: readonly string[]
  readonly files: readonly PublishedFileInfo[]
  readonly knownServices: readonly string[]
  readonly pools: readonly string[]
  readonly network: LastNetworkInfo | null
  readonly nodes: readonly string[]
}

export interface LastNetworkInfo {
  readonly name: string
  readonly mtu: number
}

export interface PublishedFileInfo {
  readonly node: string
  readonly digest: string
  readonly services: readonly string[]
}

export interface FormerMacInfo {
  readonly service: string
  readonly number: string
  readonly mac: string
}

export interface PlacementInfo {
  readonly service: string
  readonly nodeName: string
  readonly own: boolean
  readonly state: string
  readonly node: string
  readonly hasData: boolean
  readonly agentDown: boolean
  readonly rank: number
  readonly isJoint: boolean
}

export interface AssignComposeRequest {
  readonly project: string
  readonly add: readonly string[]
  readonly remove: readonly string[]
  readonly file: ComposeFileInfo | null
  readonly mounts: readonly MountedFileInfo[]
  readonly containers: readonly DeclaredContainerInfo[]
  readonly reservation: ReservationInfo | null
  readonly sweep: boolean
  readonly standings: readonly StandingInfo[]
  readonly drain: DrainInfo | null
}

export interface DrainInfo {
  readonly containers: readonly string[]
  readonly durationMs: number
}

export interface StandingInfo {
  readonly service: string
  readonly rank: number
  readonly isJoint: boolean
}

export interface ReservationInfo {
  readonly id: string
  readonly services: readonly string[]
  readonly tentative: boolean
}

export interface DeclaredContainerInfo {
  readonly id: string
  readonly name: string
  readonly service: string
  readonly mac: string
  readonly oneOff: boolean
  readonly labels: readonly string[]
  readonly keep: boolean
}

export interface ComposeFileInfo {
  readonly members: readonly string[]
  readonly needsIsolation: boolean
  readonly services: readonly FileServiceInfo[]
  readonly internalNetworks: readonly string[]
  readonly networks: readonly string[]
  readonly wanted: readonly string[]
  readonly digest: string
  readonly aliases: readonly string[]
}

export interface FileServiceInfo {
  readonly name: string
  readonly networks: string
  readonly hasData: boolean
  readonly isGlobal: boolean
}

export interface MountedFileInfo {
  readonly service: string
  readonly kind: string
  readonly text: string
  readonly keep: boolean
}

export type AssignComposeResponse = Readonly<Record<never, never>>
