/** Generated from starling.proto by test/api/descriptor.test.ts. */

/** The unary calls, each with its request and response. Features add theirs. */
export interface Calls extends BaseCalls {}

export interface BaseCalls {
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
  readonly convergence: ConvergenceMessage
  readonly problems: readonly ProblemMessage[]
  readonly claims: readonly OwnClaimMessage[]
  readonly announced: readonly string[]
  readonly nextHops: readonly string[]
  readonly nodes: number
  readonly peersConnected: number
  readonly routes: RouteCountsMessage
  readonly digest: string
  readonly tombstones: number
  readonly incarnation: number
  readonly software: string
  readonly uptimeMs: number
  readonly subnets: readonly SubnetUseMessage[]
  readonly inabilities: readonly InabilityMessage[]
  readonly bridge: string
  readonly uplink: string
  readonly admission: string
  readonly missed: MissedMessage
  readonly kept: readonly KeptUseMessage[]
  readonly differing: readonly DifferingMessage[]
  readonly differingPeers: number
  readonly openRoutes: readonly RouteMessage[]
  readonly versions: readonly VersionCountMessage[]
  readonly discovery: DiscoveryMessage | null
  readonly looksForNobody: boolean
  readonly paths: PathCountsMessage
  readonly encryption: EncryptionMessage | null
  readonly natAddress: string
  readonly keyIds: readonly string[]
  readonly staged: readonly string[]
}

export type ClusterHealthRequest = Readonly<Record<never, never>>

export interface ClusterHealthResponse {
  readonly well: boolean
  readonly hosts: readonly HostHealthMessage[]
}

export interface HostHealthMessage {
  readonly name: string
  readonly node: string
  readonly software: string
  readonly state: string
  readonly reason: string
  readonly problems: readonly ProblemMessage[]
  readonly problemCount: number
}

export interface EncryptionMessage {
  readonly mode: string
  readonly publicKey: string
  readonly port: number
  readonly userspace: boolean
  readonly unencrypted: readonly string[]
  readonly relays: readonly string[]
  readonly relayFor: number
}

export interface PathCountsMessage {
  readonly works: number
  readonly silent: number
  readonly untested: number
}

export interface DiscoveryMessage {
  readonly link: string
  readonly heard: number
}

export interface DifferingMessage {
  readonly name: string
  readonly node: string
  readonly digest: string
}

export interface VersionCountMessage {
  readonly software: string
  readonly nodes: number
}

export interface MissedMessage {
  readonly suspect: number
  readonly agentDown: number
  readonly hostDown: number
  readonly displaced: number
}

export interface ConvergenceMessage {
  readonly converged: boolean
  readonly claimed: boolean
  readonly digestsEqual: boolean
  readonly kernelEqual: boolean
  readonly pathsTested: boolean
}

export interface ProblemMessage {
  readonly code: string
  readonly level: string
  readonly message: string
  readonly mend: string
  readonly cause: number
}

export interface OwnClaimMessage {
  readonly prefix: string
  readonly state: string
  readonly gateway: string
  readonly pool: string
}

export interface RouteCountsMessage {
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
  readonly claims: readonly ClaimMessage[]
}

export interface ClaimMessage {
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
  readonly routes: readonly RouteMessage[]
}

export interface RouteMessage {
  readonly prefix: string
  readonly name: string
  readonly node: string
  readonly kind: string
  readonly state: string
  readonly reason: string
  readonly mend: string
  readonly wanted: TargetMessage | null
  readonly kernel: KernelRouteMessage | null
  readonly wrapped: string
  readonly path: PathMessage | null
}

export interface PathMessage {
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

export interface TargetMessage {
  readonly type: string
  readonly nextHop: string
  readonly interface: string
}

export interface KernelRouteMessage {
  readonly target: TargetMessage
  readonly owned: boolean
  readonly metric: number
}

export type PeersRequest = Readonly<Record<never, never>>

export interface PeersResponse {
  readonly peers: readonly PeerMessage[]
}

export interface PeerMessage {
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
  readonly paths: readonly PathMessage[]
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

export interface SubnetUseMessage {
  readonly prefix: string
  readonly gateway: string
  readonly size: number
  readonly used: number
  readonly resting: number
  readonly free: number
  readonly withheld: number
}

export interface KeptUseMessage {
  readonly prefix: string
  readonly holder: string
  readonly addresses: number
  readonly lost: number
}

export interface LeaseMessage {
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

export interface InabilityMessage {
  readonly code: string
  readonly message: string
  readonly mend: string
}

export type LeasesRequest = Readonly<Record<never, never>>

export interface LeasesResponse {
  readonly subnets: readonly SubnetUseMessage[]
  readonly leases: readonly LeaseMessage[]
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
  readonly leases: readonly LeaseMessage[]
}

export interface LeaseResponse {
  readonly message: string
  readonly leases: readonly LeaseMessage[]
}

export interface ExplainRequest {
  readonly address: string
}

export interface ExplainResponse {
  readonly address: string
  readonly claims: readonly ClaimMessage[]
  readonly announcers: readonly AnnouncerMessage[]
  readonly route: RouteMessage | null
  readonly state: string
  readonly lease: LeaseMessage | null
  readonly last: LeaseMessage | null
  readonly released: string
  readonly unanswered: string
  readonly owner: PeerMessage | null
  readonly kernel: LookupMessage | null
  readonly translation: string
}

export interface LookupMessage {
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
  readonly claims: readonly ClaimMessage[]
  readonly announcers: readonly AnnouncerMessage[]
  readonly routes: readonly RouteMessage[]
  readonly leftOut: number
  readonly excludedBy: readonly AnnouncerMessage[]
}

export interface ExplainNodeRequest {
  readonly node: string
}

export interface ExplainNodeResponse {
  readonly peer: PeerMessage
  readonly claims: readonly ClaimMessage[]
  readonly routes: readonly RouteMessage[]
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
  readonly hops: readonly HopMessage[]
  readonly verdict: string
  readonly message: string
  readonly mend: string
}

export interface HopMessage {
  readonly direction: string
  readonly name: string
  readonly node: string
  readonly unanswered: string
  readonly steps: readonly StepMessage[]
}

export interface StepMessage {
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
  readonly there: readonly StepMessage[]
  readonly back: readonly StepMessage[]
}

export interface AnnouncerMessage {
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
  readonly events: readonly EventMessage[]
}

export type SettingsRequest = Readonly<Record<never, never>>

export interface SettingsResponse {
  readonly settings: readonly SettingMessage[]
}

export interface SettingMessage {
  readonly key: string
  readonly values: readonly string[]
  readonly from: string
  readonly where: string
}

export interface EventMessage {
  readonly time: string
  readonly code: string
  readonly level: string
  readonly message: string
  readonly mend: string
  readonly fields: string
  readonly dropped: number
}
