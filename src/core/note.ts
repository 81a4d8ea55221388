/** The facts that an agent reports to its operator, each with a code. */

import type { Attachment } from './addresses/lease.ts'
import type { TrustFault } from './cluster/paper.ts'
import type { Failing, NodeId } from './cluster/record.ts'
import type { UplinkLack } from './event.ts'
import type { Blockage } from './host/resources.ts'
import type { WrapReason } from './host/route.ts'
import type { EncryptionNote, Nat, OffLink, PathSubject, TunnelLack } from './paths/findings.ts'
import type { Silence } from './paths/probe.ts'

/** `nobody-heard`: no other node was discovered on the LAN. */
export type InSyncBy = 'peer' | 'no-seeds' | 'seeds-are-self' | 'nobody-heard' | 'timeout'

/** `tunnel`: the guard of the tunnel. */
export type FirewallPart = 'masquerade' | 'opening' | 'tunnel' | 'kill-switch' | 'dns'

export type Note =
  | { readonly code: 'in-sync'; readonly by: InSyncBy }
  | { readonly code: 'joined-alone'; readonly waitedMs: number }
  /** A seed answers, but not as an agent of this cluster. Its nodes may hold the subnets that this one would claim. */
  | { readonly code: 'join-held'; readonly seeds: readonly string[] }
  | { readonly code: 'claim-tentative'; readonly prefix: string; readonly fence: number }
  | { readonly code: 'claim-confirmed'; readonly prefix: string; readonly afterMs: number }
  | {
      readonly code: 'claim-lost'
      readonly prefix: string
      readonly winner: NodeId
      readonly name: string
    }
  /** `via`: the connection that brought the rival's record. Empty if this node had none. */
  | {
      readonly code: 'claim-contested'
      readonly prefix: string
      readonly holder: NodeId
      readonly name: string
      readonly rival: NodeId
      readonly rivalName: string
      readonly via: string
    }
  | { readonly code: 'claim-given-up'; readonly prefix: string }
  | { readonly code: 'pool-full'; readonly pool: string }
  | { readonly code: 'routes-written'; readonly added: number; readonly removed: number }
  /** `more`: how many other routes changed at the same moment. */
  | {
      readonly code: 'route-drifted'
      readonly prefix: string
      readonly by: 'removed' | 'changed'
      readonly more: number
    }
  | { readonly code: 'route-alien'; readonly prefix: string; readonly origin: NodeId }
  | ({
      readonly code: 'route-off-link'
      readonly prefix: string
      readonly origin: NodeId
    } & OffLink)
  | {
      readonly code: 'route-refused'
      readonly prefix: string
      readonly origin: NodeId
      readonly kind: 'claim' | 'extra' | 'kept'
      readonly why: Refusal
      readonly name?: string
      /** What the route would conflict with. */
      readonly by?: string
      readonly via?: string
    }
  /** No other node accepts this extra prefix of this node. */
  | {
      readonly code: 'announcement-refused'
      readonly prefix: string
      readonly why: 'inside-subnet' | 'inside-pool' | 'inside-extra'
      readonly by: string
    }
  /**
   * `by`: the other route as `ip route` prints it. `part`: whether it takes all addresses. `isInPool`: it leads only to
   * addresses of a pool.
   */
  | {
      readonly code: 'route-shadowed'
      readonly name?: string
      readonly prefix: string
      readonly by: string
      readonly part: 'all' | 'some'
      readonly isInPool: boolean
      /** The pool that holds the prefix, if any. */
      readonly pool?: string
      /** The table with the right route, unless it is main. */
      readonly table?: number
    }
  /** `node`: the first node whose prefix exceeded the limit. */
  | {
      readonly code: 'routes-full'
      readonly most: number
      readonly leftOut: number
      readonly node: NodeId
      readonly name: string
    }
  | ({
      readonly code: 'path-changed'
      readonly endpoint: string
      readonly mtu: number
      readonly wrapped?: WrapReason
      readonly relay?: string
    } & PathSubject)
  /** `port`: that of the tunnel that was tried too, or 0. */
  | ({
      readonly code: 'path-silent'
      readonly silence: Silence
      readonly port: number
      /** Why no tunnel was tried. */
      readonly lack?: TunnelLack
      /** The MTU of the underlay, if that is too small for one. */
      readonly mtu?: number
    } & PathSubject &
      Partial<Nat>)
  /** The route's `mtu` is too high. It comes from the setting, or is the least that the address family allows. */
  | ({
      readonly code: 'path-mtu'
      readonly measured: number
      readonly mtu: number
      readonly isSetting: boolean
    } & PathSubject)
  | EncryptionNote
  /** `outside` is empty if other sites can dial this host. */
  | { readonly code: 'nat-changed'; readonly outside: string }
  | ({ readonly code: 'probes-blocked'; readonly error: string } & PathSubject)
  | { readonly code: 'probes-overrun'; readonly port: number }
  | { readonly code: 'route-dead'; readonly prefix: string }
  | { readonly code: 'route-failed'; readonly prefix: string; readonly error: string }
  | { readonly code: 'pruned'; readonly routes: number }
  | { readonly code: 'purged'; readonly routes: number }
  | { readonly code: 'kernel-resync'; readonly reason: string }
  | { readonly code: 'kernel-unreadable'; readonly reason: string }
  | { readonly code: 'kernel-forbidden' }
  | { readonly code: 'node-joined'; readonly node: NodeId; readonly name: string }
  /** `node`: the first node beyond the limit. */
  | {
      readonly code: 'nodes-full'
      readonly most: number
      readonly node: NodeId
      readonly from: NodeId
      readonly via: string
    }
  /** `at`: the known addresses of both hosts. */
  | {
      readonly code: 'node-twice'
      readonly node: NodeId
      readonly name: string
      readonly at: string
    }
  | { readonly code: 'node-left'; readonly node: NodeId; readonly name: string }
  | {
      readonly code: 'node-evicted'
      readonly node: NodeId
      readonly name: string
      readonly author: NodeId
    }
  | {
      readonly code: 'node-claimed'
      readonly node: NodeId
      readonly name: string
      readonly prefix: string
    }
  | { readonly code: 'peer-connected'; readonly peer: NodeId; readonly address: string }
  | { readonly code: 'peer-disconnected'; readonly peer: NodeId }
  | {
      readonly code: 'refuted'
      readonly incarnation: number
      readonly what: 'eviction' | 'older-self' | 'twin'
    }
  /** `by`: names of the nodes that missed this one. */
  | {
      readonly code: 'missed-by-others'
      readonly incarnation: number
      readonly by: readonly string[]
    }
  /** `by`: names of the nodes that reported it. `successor`: the node that now answers at its address `at`, if known. */
  | {
      readonly code: 'node-down'
      readonly node: NodeId
      readonly name: string
      readonly state: Failing
      readonly by: readonly string[]
      readonly isHidden?: true
      readonly successor?: NodeId
      readonly successorName?: string
      readonly at?: string
    }
  /** `names`, and `nodes` in the same order: those that are due for eviction. `living` of the `known` nodes answer. */
  | {
      readonly code: 'reclaim-held'
      readonly names: readonly string[]
      readonly nodes: readonly NodeId[]
      readonly living: number
      readonly known: number
    }
  | { readonly code: 'node-back'; readonly node: NodeId; readonly name: string }
  | {
      readonly code: 'duplicate-identity'
      readonly name: string
      /** The addresses of the other host and of this one. */
      readonly at: string
      readonly here: string
      readonly yielding: boolean
    }
  | {
      readonly code: 'eviction-pending'
      readonly node: NodeId
      readonly name: string
      readonly author: NodeId
      readonly inMs: number
      /** The connection that brought the eviction. Empty if an operator of this node requested it. */
      readonly via: string
    }
  | {
      readonly code: 'eviction-refused'
      readonly node: NodeId
      readonly author: NodeId
      readonly via: string
    }
  | {
      readonly code: 'pool-mismatch'
      readonly node: NodeId
      readonly name: string
      readonly theirs: string
      readonly ours: string
    }
  | {
      readonly code: 'clock-skew'
      /** Undefined for this node's own clock, compared with those of most peers. */
      readonly node: NodeId | undefined
      readonly name: string
      /** Negative if the clock is behind. */
      readonly aheadMs: number
    }
  /** `node` is undefined for this node's own clock. */
  | { readonly code: 'clock-unset'; readonly node: NodeId | undefined; readonly name: string }
  | { readonly code: 'excluded'; readonly prefixes: readonly string[] }
  | { readonly code: 'exclusions-too-broad'; readonly pool: string }
  /** Another node's exclusions. */
  | {
      readonly code: 'exclusions-ignored'
      readonly node: NodeId
      readonly name: string
      readonly pool: string
      readonly via: string
    }
  /** These nodes exclude this node's subnet. */
  | { readonly code: 'exclusions-overridden'; readonly prefix: string; readonly names: string }
  | { readonly code: 'entry-rejected'; readonly from: NodeId; readonly why: string }
  | {
      readonly code: 'bridge-configured'
      readonly name: string
      readonly addresses: readonly string[]
    }
  /** Ports of the bridge `name`. */
  | { readonly code: 'ports-restored'; readonly name: string; readonly ports: readonly string[] }
  | { readonly code: 'bridge-failed'; readonly name: string; readonly error: string }
  | { readonly code: 'tunnel-failed'; readonly error: string }
  | { readonly code: 'forwarding-off'; readonly error: string }
  | {
      readonly code: 'firewall-failed'
      readonly part: FirewallPart
      readonly error: string
      readonly isProgramMissing?: true
    }
  | ({ readonly code: 'forward-dropped'; readonly bridge: string } & Blockage)
  | ({ readonly code: 'dns-dropped'; readonly bridge: string } & Pick<Blockage, 'family' | 'rule'>)
  | { readonly code: 'names-left-out'; readonly containers: number }
  | { readonly code: 'sweep-failed'; readonly resource: string; readonly error: string }
  | { readonly code: 'firewall-restored'; readonly part: FirewallPart }
  /** `again`: another program had switched it off. */
  | {
      readonly code: 'forwarding-restored'
      readonly settings: readonly string[]
      readonly how: 'first' | 'again'
    }
  | { readonly code: 'uplink-located'; readonly name: string; readonly nextHops: readonly string[] }
  | { readonly code: 'uplink-missing'; readonly lack: UplinkLack }
  | { readonly code: 'seed-unresolvable'; readonly subject: string; readonly reason: string }
  | { readonly code: 'seed-unreachable'; readonly subject: string; readonly reason: string }
  /** `heard`: the peer was discovered on the LAN, not configured. */
  | {
      readonly code: 'handshake-failed'
      readonly subject: string
      readonly reason: string
      readonly heard?: true
      readonly keysDiffer?: true
    }
  /** `subject`: the interface used for discovery. */
  | { readonly code: 'discovery-failed'; readonly subject: string; readonly reason: string }
  | { readonly code: 'dial-forbidden'; readonly subject: string; readonly reason: string }
  /** `reason`: what the peer sent too much of. */
  | { readonly code: 'peer-flooding'; readonly subject: string; readonly reason: string }
  | { readonly code: 'monitor-died'; readonly subject: string; readonly reason: string }
  | { readonly code: 'store-unwritable'; readonly subject: string; readonly reason: string }
  | ({ readonly code: 'lease-granted' | 'lease-released'; readonly address: string } & Attachment)
  /** The container ended without releasing its address. */
  | ({ readonly code: 'lease-leaked'; readonly address: string } & Attachment)
  /** A container of this node and one of `node` have the address. The other one keeps it. */
  | ({
      readonly code: 'address-lost'
      readonly address: string
      readonly node: NodeId
      readonly name: string
    } & Attachment)
  | { readonly code: 'addresses-lost'; readonly addresses: number }
  /** The subnet now belongs to `name`. Empty if it belongs to nobody. There may be more such subnets. */
  | {
      readonly code: 'addresses-kept'
      readonly addresses: number
      readonly prefix: string
      readonly name: string
    }
  /** In this node's subnet. `node`: the first node whose containers have them. */
  | {
      readonly code: 'addresses-left'
      readonly addresses: number
      readonly node: NodeId
      readonly name: string
    }
  | { readonly code: 'leaks-held-back'; readonly leases: number }
  /** Leases of containers that ended when the host rebooted. */
  | { readonly code: 'leases-void'; readonly leases: number }
  /** The search for containers without a lease covers these subnets. */
  | { readonly code: 'leases-sought'; readonly prefixes: readonly string[] }
  | { readonly code: 'leases-found'; readonly addresses: number }
  | { readonly code: 'subnet-exhausted'; readonly prefix: string }
  | { readonly code: 'leases-unreadable'; readonly reason: string }
  | { readonly code: 'leases-unwritable'; readonly reason: string }
  | { readonly code: 'leases-slow' }
  /** `subject`: the runtime whose containers get no addresses. */
  | { readonly code: 'door-shut'; readonly subject: string; readonly reason: string }
  /** `subject`: the directory in which CNI runtimes look for networks. */
  | { readonly code: 'network-unwritten'; readonly subject: string; readonly reason: string }
  /** `reason`: the files that runtimes prefer. */
  | { readonly code: 'kubernetes-failed'; readonly subject: string; readonly reason: string }
  | { readonly code: 'bridge-netfilter-off'; readonly subject: string; readonly reason: string }
  | { readonly code: 'network-preceded'; readonly subject: string; readonly reason: string }
  | { readonly code: 'dns-failed'; readonly subject: string; readonly reason: string }
  /** `subject`: where the resolvers are listed. */
  | { readonly code: 'dns-no-resolver'; readonly subject: string; readonly reason: string }
  /** `subject`: Docker's settings file. `reason`: the agent's addresses in it. */
  | { readonly code: 'docker-dns-global'; readonly subject: string; readonly reason: string }
  | { readonly code: 'docker-names-missing'; readonly subject: string; readonly reason: string }
  /** `subject`: the network's name. `reason`: `removed`, or the subnets that it has in place of the host's. */
  | { readonly code: 'docker-network-missing'; readonly subject: string; readonly reason: string }
  /** `reason`: the names of the containers, separated by spaces. */
  | { readonly code: 'docker-containers-down'; readonly subject: string; readonly reason: string }
  | TrustNote
  | { readonly code: 'trouble-over'; readonly was: string; readonly subject: string }

/** Why this host does not install a route that another node announces. */
export type Refusal =
  /** It is outside the accept list, or too broad. */
  | 'accept-list'
  /** The claim is outside this node's pools, or has another prefix length. */
  | 'other-pool'
  /** It would take over this host's own addresses or next hops. */
  | 'own-address'
  /** It overlaps a local network inside the pool. */
  | 'local-network'
  /** Its node has no next hop of this family. */
  | 'no-next-hop'
  /** It would take over part of another node's subnet. */
  | 'inside-subnet'
  /** It is inside a pool, but not in its announcer's own subnet. */
  | 'inside-pool'
  | 'inside-extra'
  /** It would take over part of a network of this host's interfaces. */
  | 'inside-network'
  /** The limit on routes to announced prefixes is reached. */
  | 'no-room'

export type TrustNote =
  | { readonly code: 'open-admission'; readonly addresses: readonly string[] }
  /** This node is not admitted. `certified`: the name in its certificate. */
  | {
      readonly code: 'not-admitted-self'
      readonly node: NodeId
      readonly name: string
      readonly why: TrustFault
      readonly certified: string
    }
  | {
      readonly code: 'certificate-expires'
      readonly node: NodeId
      readonly name: string
      readonly inMs: number
    }
  | { readonly code: 'announce-not-allowed'; readonly prefixes: readonly string[] }
  /** A connection was refused. `name`: the name in the peer's certificate, if any. */
  | {
      readonly code: 'peer-refused'
      readonly node: NodeId
      readonly name: string
      readonly address: string
      readonly why: TrustFault
    }
  /** A record or tombstone was refused. `via`: the address of the connection that brought it. */
  | {
      readonly code: 'record-refused'
      readonly node: NodeId
      readonly name: string
      readonly why: TrustFault
      readonly from: NodeId
      readonly via: string
    }
  | {
      readonly code: 'node-expelled'
      readonly node: NodeId
      readonly name: string
      readonly why: TrustFault
    }
  | {
      readonly code: 'token-used-twice'
      readonly token: NodeId
      readonly admitted: NodeId
      readonly admittedName: string
      readonly refused: NodeId
      readonly refusedName: string
    }
  | {
      readonly code: 'not-admitted'
      readonly subject: string
      readonly reason: string
      readonly heard?: true
    }
