/** Generated from starling.proto by test/api/descriptor.test.ts. */

/** The unary calls, each with its request and response. Features add theirs. */
export interface RpcMethods extends BuiltInRpcMethods {}

export interface BuiltInRpcMethods {
  readonly Status: [StatusRequest, StatusResponse]
  readonly ClusterHealth: [ClusterHealthRequest, ClusterHealthResponse]
  readonly Claims: [ClaimsRequest, ClaimsResponse]
  readonly Routes: [RoutesRequest, RoutesResponse]
  readonly Peers: [PeersRequest, PeersResponse]
  readonly Announce: [AnnounceRequest, CommandResponse]
  readonly Withdraw: [WithdrawRequest, CommandResponse]
  readonly Leave: [LeaveRequest, CommandResponse]
  readonly Evict: [EvictRequest, CommandResponse]
  readonly InstallCertificate: [InstallCertificateRequest, CommandResponse]
  readonly ReloadKey: [ReloadKeyRequest, CommandResponse]
  readonly Purge: [PurgeRequest, CommandResponse]
  readonly Resync: [ResyncRequest, CommandResponse]
  readonly Leases: [LeasesRequest, LeasesResponse]
  readonly AllocateLease: [AllocateLeaseRequest, LeaseResponse]
  readonly ReleaseLease: [ReleaseLeaseRequest, LeaseResponse]
  readonly AdoptLeases: [AdoptLeasesRequest, LeaseResponse]
  readonly Explain: [ExplainRequest, ExplainResponse]
  readonly ExplainPrefix: [ExplainPrefixRequest, ExplainPrefixResponse]
  readonly ExplainNode: [ExplainNodeRequest, ExplainNodeResponse]
  readonly ExplainPath: [ExplainPathRequest, ExplainPathResponse]
  readonly Inspect: [InspectRequest, InspectResponse]
  readonly Events: [EventsRequest, EventsResponse]
  readonly Settings: [SettingsRequest, SettingsResponse]
}

export interface StatusRequest {
  readonly wait: boolean
  readonly timeoutMs: number
}

export interface StatusResponse {
  readonly name: string
  readonly node: string
  readonly cluster: string
  readonly phase: string
  readonly convergence: ConvergenceInfo
  readonly problems: readonly ProblemInfo[]
  readonly claims: readonly OwnClaimInfo[]
  readonly announced: readonly string[]
  readonly nextHops: readonly string[]
  readonly nodes: number
  readonly peersConnected: number
  readonly routes: RouteCountsInfo
  readonly digest: string
  readonly tombstones: number
  readonly incarnation: number
  readonly software: string
  readonly uptimeMs: number
  readonly subnets: readonly SubnetUseInfo[]
  readonly inabilities: readonly MissingPrivilegeInfo[]
  readonly bridge: string
  readonly uplink: string
  readonly admission: string
  readonly missed: UnresponsiveNodeCounts
  readonly kept: readonly FormerSubnetUsageInfo[]
  readonly differing: readonly PeerWithDifferentDigest[]
  readonly differingPeers: number
  readonly openRoutes: readonly RouteInfo[]
  readonly versions: readonly VersionCountInfo[]
  readonly discovery: DiscoveryInfo | null
  readonly looksForNobody: boolean
  readonly paths: PathCountsInfo
  readonly encryption: EncryptionInfo | null
  readonly natAddress: string
  readonly keyIds: readonly string[]
  readonly staged: readonly string[]
  readonly filteringRules: readonly string[]
  readonly lockedOut: readonly LockedOutNodeInfo[]
  readonly strangers: StrangersInfo | null
}

export interface StrangersInfo {
  readonly allowFrom: readonly string[]
  readonly refused: readonly string[]
  readonly unrouted: readonly string[]
}

export interface LockedOutNodeInfo {
  readonly node: string
  readonly name: string
}

export type ClusterHealthRequest = Readonly<Record<never, never>>

export interface ClusterHealthResponse {
  readonly well: boolean
  readonly hosts: readonly HostHealthInfo[]
  readonly ageMs: number
}

export interface HostHealthInfo {
  readonly name: string
  readonly node: string
  readonly software: string
  readonly state: string
  readonly reason: string
  readonly problems: readonly ProblemInfo[]
  readonly problemCount: number
}

export interface EncryptionInfo {
  readonly mode: string
  readonly publicKey: string
  readonly port: number
  readonly userspace: boolean
  readonly unencrypted: readonly string[]
  readonly relays: readonly string[]
  readonly relayFor: number
}

export interface PathCountsInfo {
  readonly works: number
  readonly silent: number
  readonly untested: number
}

export interface DiscoveryInfo {
  readonly link: string
  readonly heard: number
}

export interface PeerWithDifferentDigest {
  readonly name: string
  readonly node: string
  readonly digest: string
}

export interface VersionCountInfo {
  readonly software: string
  readonly nodes: number
}

export interface UnresponsiveNodeCounts {
  readonly suspect: number
  readonly agentDown: number
  readonly hostDown: number
  readonly displaced: number
}

export interface ConvergenceInfo {
  readonly converged: boolean
  readonly claimed: boolean
  readonly digestsEqual: boolean
  readonly kernelEqual: boolean
  readonly pathsTested: boolean
}

export interface ProblemInfo {
  readonly code: string
  readonly level: string
  readonly message: string
  readonly mend: string
  readonly cause: number
}

export interface OwnClaimInfo {
  readonly prefix: string
  readonly state: string
  readonly gateway: string
  readonly pool: string
}

export interface RouteCountsInfo {
  readonly wanted: number
  readonly installed: number
  readonly missing: number
  readonly alien: number
  readonly notOnLink: number
  readonly refused: number
  readonly failed: number
  readonly leftover: number
  readonly shadowed: number
  readonly dead: number
  readonly wrapped: number
}

export type ClaimsRequest = Readonly<Record<never, never>>

export interface ClaimsResponse {
  readonly claims: readonly ClaimInfo[]
}

export interface ClaimInfo {
  readonly prefix: string
  readonly name: string
  readonly node: string
  readonly own: boolean
  readonly state: string
  readonly standing: string
  readonly fence: number
  readonly used: boolean
  readonly confirmedAt: string
  readonly lostTo: string
  readonly lostBy: string
}

export type RoutesRequest = Readonly<Record<never, never>>

export interface RoutesResponse {
  readonly routes: readonly RouteInfo[]
}

export interface RouteInfo {
  readonly prefix: string
  readonly name: string
  readonly node: string
  readonly kind: string
  readonly state: string
  readonly reason: string
  readonly mend: string
  readonly wanted: RouteTargetInfo | null
  readonly kernel: KernelRouteInfo | null
  readonly wrapped: string
  readonly path: PathInfo | null
}

export interface PathInfo {
  readonly family: number
  readonly kind: string
  readonly endpoint: string
  readonly wrapped: string
  readonly state: string
  readonly untested: string
  readonly mtu: number
  readonly rttUs: number
  readonly answeredAt: string
  readonly relay: string
}

export interface RouteTargetInfo {
  readonly type: string
  readonly nextHop: string
  readonly interface: string
}

export interface KernelRouteInfo {
  readonly target: RouteTargetInfo
  readonly owned: boolean
  readonly metric: number
}

export type PeersRequest = Readonly<Record<never, never>>

export interface PeersResponse {
  readonly peers: readonly PeerInfo[]
}

export interface PeerInfo {
  readonly name: string
  readonly node: string
  readonly self: boolean
  readonly connected: boolean
  readonly address: string
  readonly digest: string
  readonly subnets: readonly string[]
  readonly announced: readonly string[]
  readonly nextHops: readonly string[]
  readonly draining: boolean
  readonly software: string
  readonly liveness: string
  readonly since: string
  readonly missedBy: readonly string[]
  readonly paths: readonly PathInfo[]
  readonly seedAddresses: readonly string[]
}

export interface AnnounceRequest {
  readonly prefix: string
}

export interface WithdrawRequest {
  readonly prefix: string
}

export interface LeaveRequest {
  readonly force: boolean
}

export interface EvictRequest {
  readonly node: string
}

export interface InstallCertificateRequest {
  readonly papers: readonly Uint8Array[]
}

export type ReloadKeyRequest = Readonly<Record<never, never>>

export type PurgeRequest = Readonly<Record<never, never>>

export type ResyncRequest = Readonly<Record<never, never>>

export interface CommandResponse {
  readonly message: string
  readonly unconfirmed: boolean
}

export interface SubnetUseInfo {
  readonly prefix: string
  readonly gateway: string
  readonly size: number
  readonly used: number
  readonly resting: number
  readonly free: number
  readonly withheld: number
}

export interface FormerSubnetUsageInfo {
  readonly prefix: string
  readonly holder: string
  readonly addresses: number
  readonly lost: number
}

export interface LeaseInfo {
  readonly address: string
  readonly subnet: string
  readonly door: string
  readonly network: string
  readonly id: string
  readonly interface: string
  readonly name: string
  readonly since: string
  readonly mac: string
  readonly standing: string
  readonly lostTo: string
  readonly names: readonly string[]
}

export interface MissingPrivilegeInfo {
  readonly code: string
  readonly message: string
  readonly mend: string
}

export type LeasesRequest = Readonly<Record<never, never>>

export interface LeasesResponse {
  readonly subnets: readonly SubnetUseInfo[]
  readonly leases: readonly LeaseInfo[]
}

export interface AllocateLeaseRequest {
  readonly id: string
  readonly name: string
  readonly addresses: readonly string[]
  readonly families: readonly number[]
}

export interface ReleaseLeaseRequest {
  readonly id: string
  readonly address: string
}

export interface AdoptLeasesRequest {
  readonly leases: readonly LeaseInfo[]
}

export interface LeaseResponse {
  readonly message: string
  readonly leases: readonly LeaseInfo[]
}

export interface ExplainRequest {
  readonly address: string
}

export interface ExplainResponse {
  readonly address: string
  readonly claims: readonly ClaimInfo[]
  readonly announcers: readonly AnnouncerInfo[]
  readonly route: RouteInfo | null
  readonly state: string
  readonly lease: LeaseInfo | null
  readonly last: LeaseInfo | null
  readonly released: string
  readonly unanswered: string
  readonly owner: PeerInfo | null
  readonly kernel: RouteLookupInfo | null
  readonly translation: string
}

export interface RouteLookupInfo {
  readonly route: string
  readonly owned: boolean
  readonly down: boolean
  readonly error: string
  readonly nextHop: string
  readonly interface: string
  readonly neighbour: string
}

export interface ExplainPrefixRequest {
  readonly prefix: string
}

export interface ExplainPrefixResponse {
  readonly prefix: string
  readonly claims: readonly ClaimInfo[]
  readonly announcers: readonly AnnouncerInfo[]
  readonly routes: readonly RouteInfo[]
  readonly leftOut: number
  readonly excludedBy: readonly AnnouncerInfo[]
}

export interface ExplainNodeRequest {
  readonly node: string
}

export interface ExplainNodeResponse {
  readonly peer: PeerInfo
  readonly claims: readonly ClaimInfo[]
  readonly routes: readonly RouteInfo[]
  readonly incarnation: number
  readonly started: string
  readonly pools: readonly string[]
  readonly exclusions: readonly string[]
  readonly differences: readonly string[]
}

export interface ExplainPathRequest {
  readonly from: string
  readonly to: string
  readonly port: number
  readonly protocol: string
}

export interface ExplainPathResponse {
  readonly from: string
  readonly to: string
  readonly hops: readonly TraceHopInfo[]
  readonly verdict: string
  readonly message: string
  readonly mend: string
}

export interface TraceHopInfo {
  readonly direction: string
  readonly name: string
  readonly node: string
  readonly unanswered: string
  readonly steps: readonly TraceStepInfo[]
}

export interface TraceStepInfo {
  readonly code: string
  readonly verdict: string
  readonly message: string
  readonly mend: string
}

export interface InspectRequest {
  readonly from: string
  readonly to: string
  readonly port: number
  readonly protocol: string
}

export interface InspectResponse {
  readonly there: readonly TraceStepInfo[]
  readonly back: readonly TraceStepInfo[]
}

export interface AnnouncerInfo {
  readonly prefix: string
  readonly name: string
  readonly node: string
}

export interface WatchRequest {
  readonly last: number
}

export interface EventsRequest {
  readonly last: number
}

export interface EventsResponse {
  readonly events: readonly EventInfo[]
}

export type SettingsRequest = Readonly<Record<never, never>>

export interface SettingsResponse {
  readonly settings: readonly SettingInfo[]
}

export interface SettingInfo {
  readonly key: string
  readonly values: readonly string[]
  readonly from: string
  readonly where: string
}

export interface EventInfo {
  readonly time: string
  readonly code: string
  readonly level: string
  readonly message: string
  readonly mend: string
  readonly fields: string
  readonly dropped: number
}
