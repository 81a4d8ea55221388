/** The chains of the forward table that pass its verdicts on to starling's rules in other programs' chains. */

import type { NftTableChain, NftTableContents } from './table.ts'

/**
 * The values of a mark's highest byte. A packet with the `early` mark is accepted ahead of the operator's rules. One
 * with the `late` mark only gets past a blanket refusal to route.
 */
export const forwardMarks = {
  mask: 0xff00_0000,
  packet: { early: 0x5300_0000, late: 0x5200_0000 },
  connection: { early: 0x8300_0000, late: 0x8200_0000 },
} as const

export type ForwardMark = 'early' | 'late'
export type MarkCarrier = 'packet' | 'connection'

/** The table marks packets after iptables' table `mangle`, whose rules often overwrite the whole mark. */
export const markingPriority = -140

export const formatMark = (value: number): string => `0x${value.toString(16).padStart(8, '0')}`

const nftMarkKeys = { packet: 'meta mark', connection: 'ct mark' } as const

export const nftMatchForMark = (mark: ForwardMark, carrier: MarkCarrier = 'packet'): string =>
  `${nftMarkKeys[carrier]} & ${formatMark(forwardMarks.mask)} == ${formatMark(forwardMarks[carrier][mark])}`

/** `marking` has a chain for each mark. One of `bases` leads to the chain `judge`, which goes to those. */
type MarkChains = Record<'marking' | 'bases', NftTableChain[]>

const marks = ['early', 'late'] as const
const forwardBase = `type filter hook forward priority ${markingPriority}`

/** A chain with this base has dropped its packets before the forward table marks their connections. */
export const beforeMarking = `type filter hook forward priority ${markingPriority - 1}`

const connectionMark = (mark: ForwardMark, digest: number): string =>
  formatMark(forwardMarks.connection[mark] + (digest & ~forwardMarks.mask))

const acceptMarked = (digest: number): string[] =>
  marks.map((mark) => `ct mark ${connectionMark(mark, digest)} accept`)

/** Returns the forward table with marks that also say which write of another table has let the connection through. */
export function markingInEpoch(forward: NftTableContents, epoch: number): NftTableContents {
  if (forward.digest === undefined) return forward
  const renewed = Object.values(connectionMarkChains(forward.digest ^ epoch)).flat()
  const chains = forward.chains.map((old) => renewed.find(({ name }) => name === old.name) ?? old)
  return { ...forward, chains }
}

export const skippingMarkedConnections = (
  table: NftTableContents,
  digest: number,
): NftTableContents => ({
  ...table,
  chains: table.chains.map((chain) =>
    chain.base === beforeMarking
      ? { ...chain, rules: [...acceptMarked(digest), ...chain.rules] }
      : chain,
  ),
})

/**
 * The lower bytes of a connection's mark are a digest of the sets and rules by which it was judged. So any change of
 * those outdates all marks in the same transaction, and each connection's next packet is judged again.
 */
export function connectionMarkChains(digest: number): MarkChains {
  const ours = marks.map((mark) => nftMatchForMark(mark, 'connection'))
  return {
    marking: marks.map((name) => ({
      name,
      rules: [
        ...['ct mark 0', ...ours].map(
          (match) =>
            `ct state new,established ${match} ct mark set ${connectionMark(name, digest)} accept`,
        ),
        // The packet has no connection of its own, or another program has marked that.
        `${ruleToMarkPacket(name)} accept`,
      ],
    })),
    bases: [
      {
        name: 'forward',
        base: forwardBase,
        rules: [
          ...acceptMarked(digest),
          'jump judge',
          ...ours.map((match) => `${match} ct mark set 0`),
        ],
      },
    ],
  }
}

/** A packet keeps its mark only within the forward hook, because routing and NAT rules often compare the whole mark. */
export function packetMarkChains(used: readonly ForwardMark[]): MarkChains {
  const unmark = {
    name: 'unmark',
    base: 'type filter hook forward priority 2147483646',
    rules: used.map(
      (mark) =>
        `${nftMatchForMark(mark)} meta mark set meta mark & ${formatMark(~forwardMarks.mask)} accept`,
    ),
  }
  return {
    marking: marks.map((name) => ({
      name,
      rules: used.includes(name) ? [...rulesToClearConnectionMark, ruleToMarkPacket(name)] : [],
    })),
    bases: [
      { name: 'forward', base: forwardBase, rules: ['goto judge'] },
      ...(used.length > 0 ? [unmark] : []),
    ],
  }
}

/** Matches both marks of connections, which differ in one bit. */
const hasConnectionMark = (carrier: MarkCarrier): string =>
  `${nftMarkKeys[carrier]} & 0xfe000000 == ${formatMark(forwardMarks.connection.late)}`

/** A connection may still have our mark, which a program like wg-quick copies to each of its packets. */
const rulesToClearConnectionMark = [
  `${hasConnectionMark('connection')} ${hasConnectionMark('packet')} meta mark set 0`,
  `${hasConnectionMark('connection')} ct mark set 0`,
]

const ruleToMarkPacket = (mark: ForwardMark): string =>
  `meta mark & ${formatMark(forwardMarks.mask)} == 0 meta mark set meta mark | ${formatMark(forwardMarks.packet[mark])}`
