/**
 * Types for declaring an nftables table. A table only declares its contents: shared code writes every table to the
 * kernel.
 */

import type { Prefix } from '../../ip/prefix.ts'

export interface NftTableDefinition<State = unknown> {
  /** The table's identifier inside the agent. Its name in the kernel comes from `suffix`. */
  readonly name: string
  /** Appended to `starling` to form the table's name in the kernel. */
  readonly suffix: string
  /** The table's name in log events about the firewall. */
  readonly part: string
  /** Set if we also need a second nftables table, for layer 2 frames. The value is that table's family. */
  readonly frames?: 'bridge' | 'arp'
  /**
   * Set if the table must see bridged traffic. Packets between the bridge's ports are then passed through the
   * firewall.
   */
  readonly filtersBridge?: true
  /**
   * Set if a slow update of this table causes packet loss. The adapter then starts an nft process in advance, so that
   * the next update does not wait for it to start.
   */
  readonly isUrgent?: true
  /**
   * The stageable setting that this table enforces. Unless the setting is off, the agent reads the table
   * at its start, because the kernel can be more recent than the state directory.
   */
  readonly enforces?: string
  /**
   * Set if the feature writes the table itself, with the flag `owner`. No other program can change such a table, and
   * it does not outlive the agent.
   */
  readonly hasOwner?: true
  /** The table that runs this table's shared chains while both exist. */
  readonly carrier?: NftTableDefinition
  /** Set for the one table whose chains at `beforeMarking` need not see a connection again once it has its mark. */
  readonly judgesConnections?: true
  contents(state: State): NftTableContents
}

/** The elements of each set of a table, by the set's name. */
export type NftSetElements = ReadonlyMap<string, ReadonlySet<string>>

export interface NftTableContents extends NftTableObjects {
  /**
   * A pattern for one essential rule in the output of `nft list`. After a failed write, we look for this rule to tell
   * whether the table is still in place.
   */
  readonly marker: RegExp
  /** The name of the bridge that the rules refer to. */
  readonly bridge?: string
  /**
   * The contents of a second nftables table, in the `bridge` or `arp` family, which handles layer 2 frames. It is
   * updated in the same transaction as the main table.
   */
  readonly frames?: NftTableObjects
  /** Set if the table marks connections: a digest of the sets and rules that judge them. */
  readonly digest?: number
}

export interface NftTableObjects {
  readonly sets: readonly {
    readonly name: string
    /**
     * The set's nftables type declaration, such as `type ipv4_addr`. A map's type and elements have the form `key :
     * value`.
     */
    readonly type: string
    readonly elements: readonly string[]
  }[]
  readonly chains: readonly NftTableChain[]
  /**
   * Splits a large table into independent parts, so that an update can skip the unchanged ones. Each part has its own
   * sets and chains, and may add elements to the table's shared `sets`. Parts must not overlap.
   */
  readonly parts?: readonly NftTableObjects[]
}

export interface NftTableChain {
  readonly name: string
  /** The type, hook and priority of a base chain. They cannot change while the chain exists. */
  readonly base?: string
  /** Set for the chains of `hostChains`, which a table hands to its carrier. */
  readonly isShared?: true
  readonly rules: readonly string[]
}

/** The base chains that tables share. Every packet of the host passes them, so each rule starts with a cheap test. */
export const hostChains = {
  prerouting: {
    name: 'prerouting',
    base: 'type filter hook prerouting priority -300',
    isShared: true,
  },
  /** After the operator's rules. */
  input: { name: 'local-in', base: 'type filter hook input priority 300', isShared: true },
  /** Before the operator's rules in the table `raw`. */
  output: { name: 'local-out', base: 'type filter hook output priority -302', isShared: true },
} as const

export const families = [4, 6] as const
export const nftKeywordByFamily = { 4: 'ip', 6: 'ip6' } as const

/**
 * True if the interface name can be used in a rule. Neither nft nor iptables can express every name that the kernel
 * allows.
 */
export const isInterfaceNameUsableInRules = (link: string): boolean =>
  /^[A-Za-z0-9_.@-]*$/.test(link)

/**
 * Builds an IPv4 and an IPv6 nftables set from each named list of prefixes. For example, `sources` gives `sources4` and
 * `sources6`.
 */
export const buildNftPrefixSets = (
  lists: Readonly<Record<string, readonly Prefix[]>>,
): NftTableContents['sets'] =>
  families.flatMap((v) =>
    Object.entries(lists).map(([name, prefixes]) => ({
      name: `${name}${v}`,
      type: `type ipv${v}_addr; flags interval`,
      elements: prefixes.filter(({ family }) => family === v).map(({ text }) => text),
    })),
  )
