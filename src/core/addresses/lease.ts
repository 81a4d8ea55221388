/** Defines leases. A lease grants one IP address to one network interface of a container, called an attachment. */

import type { Address, Family } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import { memoized } from '../step/memoized.ts'
import type { DnsNames } from './dns-names.ts'
import type { Workload } from './workload.ts'

export type LeaseSource = 'cni' | 'docker' | 'grpc' | 'manual'

/** One interface of one container, as its runtime identifies it. */
export interface ContainerAttachment {
  readonly door: LeaseSource
  /** The name of the CNI network or the id of the Docker pool, if there is one. */
  readonly network: string
  readonly id: string
  /** Empty if unknown. */
  readonly ifname: string
}

/**
 * Identifies the network namespace that a container had when it got its lease. Used later to check whether the
 * container is alive.
 */
export interface NamespaceIdentity {
  /**
   * The host's boot id when the lease was granted. If the current boot id differs, the host has rebooted and the
   * container's processes are gone.
   */
  readonly bootId: string
  /** The path of the container's network namespace, as seen from the host. Empty if unknown. */
  readonly path: string
  /** Device and inode of the namespace, such as `4:4026532281`. Empty if unknown. */
  readonly inode: string
}

export interface Lease {
  readonly attachment: ContainerAttachment
  readonly address: Address
  readonly subnet: Prefix
  /**
   * An optional name that makes the address sticky: a later request with the same name gets the same address, if that
   * address is free. Empty if no name was given.
   */
  readonly name: string
  /** When the lease was granted, in ms since 1970. */
  readonly sinceMs: number
  readonly witness: NamespaceIdentity
  /**
   * The directory in which the agent has seen the container's network namespace, such as /run/netns or /proc. Empty if
   * the namespace was never seen. An agent without access to this directory must not conclude that the container is
   * gone.
   */
  readonly seenBy: string
  /** MAC address of the container's interface. Empty if unknown. */
  readonly mac: string
  /** The container's DNS names. */
  readonly naming?: DnsNames | undefined
  /** The container's name, labels and other metadata. Absent until the container runtime has supplied them. */
  readonly workload?: Workload
  /** The bridge port on which the network policy feature found the container. */
  readonly port?: BridgePort
  /** The container that last had this address. Cleared once other hosts have had time to learn that it is gone. */
  readonly former?: PreviousHolderOfAddress | undefined
}

/** The leases of one container, in ascending order of address. */
export type ContainerLeases = readonly [Lease, ...Lease[]]

/**
 * Describes the container that previously held an address. Until other hosts learn that the address was reused, they
 * may treat the new container as the old one.
 */
export interface PreviousHolderOfAddress {
  /** The previous container's identity for network policy. Containers with the same identity get the same access. */
  readonly identity: string
  readonly releasedAtMs: number
}

/** A bridge port, and the MAC address of the container attached to it. */
export interface BridgePort {
  readonly name: string
  readonly mac: string
}

/** The fields that can be added to a lease after it is granted. */
export type LeaseDetails = Pick<Lease, 'naming' | 'workload' | 'port' | 'former'>

export interface LeaseRequest {
  readonly attachment: ContainerAttachment
  readonly name: string
  /** Specific addresses to grant. Either all of them are granted or none. */
  readonly addresses: readonly Address[]
  /**
   * The address families in which to choose an address automatically. Families that occur in `addresses` are skipped.
   * `served` means every family in which this node has a subnet.
   */
  readonly families: readonly Family[] | 'served'
  /** Restricts automatically chosen addresses to this prefix. If undefined, the whole subnet is used. */
  readonly within?: Prefix
  readonly witness: NamespaceIdentity
  readonly mac: string
  readonly naming?: DnsNames | undefined
  readonly workload?: Workload
}

/** An address found in use by a running container. */
export type AddressInUse = Pick<Lease, 'attachment' | 'address' | 'name' | 'witness' | 'mac'>

/** A released address. Its last lease is remembered until the address is granted again. */
export interface ReleasedAddress {
  readonly lease: Lease
  readonly releasedAtMs: number
}

/** A change to the stored state of one address. The latest change wins. */
export type LeaseChange =
  | { readonly type: 'grant'; readonly lease: Lease }
  | { readonly type: 'release'; readonly address: Address; readonly releasedAtMs: number }
  | { readonly type: 'seen'; readonly address: Address; readonly by: string }
  | { readonly type: 'details'; readonly lease: Lease }
  /** Removes everything stored about the address. */
  | { readonly type: 'forget'; readonly address: Address }

/** The leases read from disk at startup. */
export interface StoredLeases {
  readonly leases: readonly Lease[]
  /** Addresses whose leases were released and that are waiting to be reused, oldest first. */
  readonly resting: readonly ReleasedAddress[]
}

export type LeaseRefusalReason =
  /** This node does not yet have a confirmed subnet for a requested IP version. */
  | 'no-subnet'
  | 'exhausted'
  /** Another container interface has the requested address. */
  | 'address-taken'
  /** The requested address is outside this node's subnets. */
  | 'address-outside'
  /** The address is the network, gateway or broadcast address. */
  | 'address-unusable'
  /** The container's interface already has an address, which differs from the one in the request. */
  | 'other-address'
  /** The lease could not be stored, so nothing was granted or released. */
  | 'leases-unwritable'
  /** Writing the lease to disk timed out. Its addresses stay reserved until the write finishes. */
  | 'leases-slow'
  /** The stored leases cannot be read. No address is granted until they are repaired. */
  | 'leases-unreadable'

/**
 * True for a placeholder lease. The agent creates one when it finds an unknown container using an address on the
 * bridge, so that the address is not allocated twice. The placeholder ends when the address is requested explicitly,
 * or stops answering ARP or NDP.
 */
export const isPlaceholderLease = ({
  attachment: { door, id },
}: Pick<Lease, 'attachment'>): boolean => door === 'manual' && id.startsWith(placeholderIdPrefix)

/**
 * Creates a placeholder attachment (the identifier of a container's interface) when only the container's address is
 * known.
 */
export const attachmentForUnknownContainer = ({ text }: Address): ContainerAttachment => ({
  door: 'manual',
  network: '',
  id: `${placeholderIdPrefix}${text}`,
  ifname: '',
})

const placeholderIdPrefix = 'found-'

/** Formats the identifier of a container's interface for display, as in `cni pods/4f2a.../eth0`. */
export const formatAttachment = ({ door, network, id, ifname }: ContainerAttachment): string =>
  `${door} ${[network, id, ifname].filter((part) => part !== '').join('/')}`

export const attachmentKey = ({ door, network, id, ifname }: ContainerAttachment): string =>
  [door, network, id, ifname].join('\0')

/**
 * Returns a key that all leases of one container share. The MAC address is preferred, because a Docker container's
 * IPv4 and IPv6 leases have different ids.
 */
export const containerKey = ({ mac, attachment }: Lease): string => mac || attachmentKey(attachment)

export const containersOldestFirst = memoized(
  (containers: readonly ContainerLeases[]): readonly ContainerLeases[] =>
    containers.toSorted((a, b) => a[0].sinceMs - b[0].sinceMs),
)

export interface ContainerLivenessQuery {
  readonly address: Address
  readonly path: string
  readonly inode: string
}

export interface ContainerLivenessResult {
  readonly address: Address
  /**
   * Whether the container's network namespace still exists.
   * - `alive`: the namespace is at its recorded path.
   * - `elsewhere`: its inode is at another path, but may belong to a new namespace, because the kernel reuses inodes.
   */
  readonly life: 'alive' | 'elsewhere' | 'gone' | 'unknown'
  /**
   * Where the agent looked for the container's network namespace, such as /run/netns or /proc. Empty if it could not
   * look anywhere.
   *
   * A missing container counts as gone only if an earlier check found it in the same place.
   */
  readonly by: string
}
