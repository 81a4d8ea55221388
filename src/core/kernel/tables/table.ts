/** Declares an nftables table. One resource and one adapter keep all of them. */

import type { Prefix } from '../../ip/prefix.ts'

export interface Table<State = unknown> {
  /** The name of its resource. */
  readonly name: string
  /** Follows `starling` in its name in the kernel. */
  readonly suffix: string
  /** The fact `part` of the firewall's codes. */
  readonly part: string
  /** The family of its `frames`, if its contents have them. */
  readonly frames?: 'bridge' | 'arp'
  /** It needs the packets between the bridge's ports to pass the firewall. */
  readonly filtersBridge?: true
  /** Packets are lost until a change is written, so the adapter is ready for the next one. */
  readonly isUrgent?: true
  contents(state: State): TableContents
}

export interface TableContents extends TableObjects {
  /** Matches nft's listing of the rule without which the table is useless. */
  readonly marker: RegExp
  /** The bridge that the rules name. */
  readonly bridge?: string
  /** The table of the same name in the family `bridge` or `arp`. Both change in one transaction. */
  readonly frames?: TableObjects
}

export interface TableObjects {
  readonly sets: readonly {
    readonly name: string
    /** Such as `type ipv4_addr`. A map's type and elements have the form `key : value`. */
    readonly type: string
    readonly elements: readonly string[]
  }[]
  readonly chains: readonly TableChain[]
  /**
   * More objects, of which only new ones are compared with the kernel's. A part may add elements to the sets above, and
   * have sets and chains of its own. No two parts have the same element, set or chain.
   */
  readonly parts?: readonly TableObjects[]
}

export interface TableChain {
  readonly name: string
  /** Type, hook and priority of a base chain. A chain keeps them for as long as it exists. */
  readonly base?: string
  readonly rules: readonly string[]
}

export const families = [4, 6] as const
export const ip = { 4: 'ip', 6: 'ip6' } as const

/** Neither nft nor iptables can express every interface name that the kernel allows. */
export const isNameable = (link: string): boolean => /^[A-Za-z0-9_.@-]*$/.test(link)

/** Returns two sets for each list: `sources4` and `sources6`, for example. */
export const prefixSets = (
  lists: Readonly<Record<string, readonly Prefix[]>>,
): TableContents['sets'] =>
  families.flatMap((v) =>
    Object.entries(lists).map(([name, prefixes]) => ({
      name: `${name}${v}`,
      type: `type ipv${v}_addr; flags interval`,
      elements: prefixes.filter(({ family }) => family === v).map(({ text }) => text),
    })),
  )
