/**
 * Finds nftables rules that would slow down traffic unrelated to starling. A rule counts as expensive if it does more
 * than compare header bytes.
 */

import type { NftTableContents } from '../../../src/core/kernel/tables/table.ts'

/**
 * Matches port comparisons that the kernel evaluates inline. `udp dport` is slower, because it first calls a function
 * to check the protocol.
 */
const inlinePortComparison = /^(th [sd]port|@th,\d+,32 & 0x\w+ ==) \d+ /

/**
 * Returns the expensive rules that a packet unrelated to starling would pass through. `nat` chains are ignored, because
 * they see only a connection's first packet.
 */
export const findExpensiveRules = ({ chains }: NftTableContents): string[] =>
  chains
    .filter(({ base }) => base?.startsWith('type filter'))
    .flatMap(({ rules }) => rules.filter((rule) => !inlinePortComparison.test(rule)))
