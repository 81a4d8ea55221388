/** A lease: one address granted to one attachment of a container. */

import type { Address, Family } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import { memoized } from '../step/memoized.ts'
import type { Naming } from './naming.ts'
import type { Workload } from './workload.ts'

export type Grantor = 'cni' | 'docker' | 'grpc' | 'manual'

/** One interface of one container, as its runtime identifies it. */
export interface Attachment {
  readonly door: Grantor
  /** The name of the CNI network or the id of the Docker pool, if there is one. */
  readonly network: string
  readonly id: string
  /** Empty if unknown. */
  readonly ifname: string
}

/** Shows whether the container is alive: its network namespace when the address was granted. */
export interface Witness {
  /** The boot of the host. No container process survives a reboot. */
  readonly bootId: string
  /** Path of the namespace in the host's mount namespace. Empty if unknown. */
  readonly path: string
  /** Device and inode of the namespace, such as `4:4026532281`. Empty if unknown. */
  readonly inode: string
}

export interface Lease {
  readonly attachment: Attachment
  readonly address: Address
  readonly subnet: Prefix
  /** The next request with this name gets the same address if it is free. May be empty. */
  readonly name: string
  /** Wall clock in ms. */
  readonly sinceMs: number
  readonly witness: Witness
  /** The view of the host in which the container was seen alive. Empty if it has not been seen. */
  readonly seenBy: string
  /** Hardware address of the container's interface. Empty if unknown. */
  readonly mac: string
  /** Its names in DNS. */
  readonly naming?: Naming | undefined
  /** Absent until the runtime has described the container. */
  readonly workload?: Workload
  /** Where network policy has found the container. */
  readonly port?: BridgePort
  /** Set until network policy finds that other hosts know of its release. */
  readonly former?: FormerHolder | undefined
}

/** The leases of one container, in ascending order. */
export type ContainerLeases = readonly [Lease, ...Lease[]]

/** An earlier holder of an address, for which other hosts may still take the present one. */
export interface FormerHolder {
  /** Equal for containers that other hosts admit alike. */
  readonly identity: string
  readonly releasedAtMs: number
}

/** A port of the bridge, and the hardware address of the container behind it. */
export interface BridgePort {
  readonly name: string
  readonly mac: string
}

/** The facts that a lease may get after its grant. */
export type LeaseDetails = Pick<Lease, 'naming' | 'workload' | 'port' | 'former'>

export interface LeaseRequest {
  readonly attachment: Attachment
  readonly name: string
  /** Exactly these addresses in their families. All are granted or none. */
  readonly addresses: readonly Address[]
  /**
   * One address of each of these families, unless `addresses` has one. `served`: every family in which this node has a
   * subnet.
   */
  readonly families: readonly Family[] | 'served'
  /** Other addresses must be inside this prefix. Undefined for anywhere in the subnet. */
  readonly within?: Prefix
  readonly witness: Witness
  readonly mac: string
  readonly naming?: Naming | undefined
  readonly workload?: Workload
}

/** An address that a running container was found to have. */
export type HeldAddress = Pick<Lease, 'attachment' | 'address' | 'name' | 'witness' | 'mac'>

/** A released address. Its last lease is remembered until it is granted again. */
export interface RestingAddress {
  readonly lease: Lease
  readonly releasedAtMs: number
}

/** A stored change of one address. The newest one counts. */
export type LeaseChange =
  | { readonly type: 'grant'; readonly lease: Lease }
  | { readonly type: 'release'; readonly address: Address; readonly releasedAtMs: number }
  | { readonly type: 'seen'; readonly address: Address; readonly by: string }
  | { readonly type: 'details'; readonly lease: Lease }
  /** Removes everything stored about the address. */
  | { readonly type: 'forget'; readonly address: Address }

/** The leases read at the start. */
export interface StoredLeases {
  readonly leases: readonly Lease[]
  /** The address that was released first comes first. */
  readonly resting: readonly RestingAddress[]
}

export type LeaseRefusal =
  /** This node has no confirmed subnet of a requested family yet. */
  | 'no-subnet'
  | 'exhausted'
  /** Another attachment has the requested address. */
  | 'address-taken'
  /** The address is in no subnet of this node. */
  | 'address-outside'
  /** It is the network, gateway or broadcast address. */
  | 'address-unusable'
  /** The attachment has another address than the one to release. */
  | 'other-address'
  /** The lease could not be stored, so nothing was granted or released. */
  | 'leases-unwritable'
  /** The disk has not answered in time. The addresses stay reserved until it does. */
  | 'leases-slow'
  /** The stored leases cannot be read. None is granted before that is repaired. */
  | 'leases-unreadable'

/**
 * True for an address that was found on the bridge without a lease. The first request for it gets it. Otherwise the
 * lease ends when nobody answers any more.
 */
export const isFound = ({ attachment: { door, id } }: Pick<Lease, 'attachment'>): boolean =>
  door === 'manual' && id.startsWith(foundPrefix)

/** Returns an attachment for a container of which only the address is known. */
export const foundAt = ({ text }: Address): Attachment => ({
  door: 'manual',
  network: '',
  id: `${foundPrefix}${text}`,
  ifname: '',
})

const foundPrefix = 'found-'

/** Returns a readable form: `cni pods/4f2a.../eth0`. */
export const attachmentText = ({ door, network, id, ifname }: Attachment): string =>
  `${door} ${[network, id, ifname].filter((part) => part !== '').join('/')}`

export const attachmentKey = ({ door, network, id, ifname }: Attachment): string =>
  [door, network, id, ifname].join('\0')

/** Equal for the leases of one container. Docker asks for each family separately. */
export const containerKey = ({ mac, attachment }: Lease): string => mac || attachmentKey(attachment)

export const oldestFirst = memoized(
  (containers: readonly ContainerLeases[]): readonly ContainerLeases[] =>
    containers.toSorted((a, b) => a[0].sinceMs - b[0].sinceMs),
)

export interface ContainerQuestion {
  readonly address: Address
  readonly path: string
  readonly inode: string
}

export interface ContainerAnswer {
  readonly address: Address
  /**
   * `alive`: the namespace is at its path. `elsewhere`: a namespace with the same number exists at another path. It may
   * be a new one, since the kernel reuses numbers.
   */
  readonly life: 'alive' | 'elsewhere' | 'gone' | 'unknown'
  /**
   * Identifies the view of the host that gave the answer. It stays the same as long as the same things are visible. A
   * container counts as gone only in a view in which it was seen alive before. Empty if nothing is visible.
   */
  readonly by: string
}
