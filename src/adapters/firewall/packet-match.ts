/** Describes packets once, and writes that description as rules of iptables or nftables. */

import type { Family } from '../../core/ip/address.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import {
  type ForwardMark,
  formatMark,
  forwardMarks,
  type MarkCarrier,
  nftMatchForMark,
} from '../../core/kernel/tables/forward-marks.ts'
import { nftKeywordByFamily } from '../../core/kernel/tables/table.ts'

/** A field that is absent matches all packets. An empty `from` or `to` matches none. */
export interface PacketMatch {
  readonly from?: readonly Prefix[]
  readonly to?: readonly Prefix[]
  readonly iif?: string | undefined
  readonly oif?: string | undefined
  readonly port?: Readonly<Record<'protocol' | 'number', string>>
  readonly mark?: readonly [ForwardMark, MarkCarrier]
  readonly state?: 'RELATED' | 'ESTABLISHED' | 'DNAT'
  readonly isReply?: true
  /** The destinations that the connection must not have had before DNAT. */
  readonly notOriginallyTo?: readonly Prefix[]
}

/** Writes a rule for each match. `target` is a verdict in any case, or a chain. */
export type Formatter = (matches: readonly PacketMatch[], target?: string) => string[]

/** Writes rules exactly as `iptables-save` prints them, so that the two can be compared. */
export const iptablesFormatter =
  (family: Family): Formatter =>
  (matches, target = 'ACCEPT') =>
    matches.flatMap((match) => formatIptablesRules(match, family, target.toUpperCase()))

export const nftFormatter =
  (families: readonly Family[]): Formatter =>
  (matches, target = 'accept') =>
    matches.flatMap((match) =>
      formatNftRules(match, families, target.replace(/^(?=starling)/, 'jump ')),
    )

function formatIptablesRules(match: PacketMatch, family: Family, target: string): string[] {
  const { from, to, iif, oif, port, mark, state, isReply, notOriginallyTo = [] } = match
  const options = (name: string, prefixes: readonly Prefix[] | undefined) =>
    prefixes
      ? prefixesForIptables(prefixes, family).map(({ length, text }) =>
          length ? `${name} ${text}` : '',
        )
      : ['']
  const rest = [
    iif && `-i ${iif}`,
    oif && `-o ${oif}`,
    port && `-p ${port.protocol} -m ${port.protocol} --dport ${port.number}`,
    mark && iptablesMatchForMark(...mark),
    state && `-m conntrack --ctstate ${state}`,
    isReply && '-m conntrack --ctdir REPLY',
    ...prefixesForIptables(notOriginallyTo, family).map(
      ({ first, last, text }) =>
        `-m conntrack ! --ctorigdst ${first === last ? text.split('/')[0] : text}`,
    ),
    `-j ${target}`,
  ]
  return options('-s', from).flatMap((source) =>
    options('-d', to).map((destination) =>
      [source, destination, ...rest].filter(Boolean).join(' '),
    ),
  )
}

export const iptablesMatchForMark = (mark: ForwardMark, carrier: MarkCarrier): string =>
  `-m ${carrier === 'packet' ? 'mark' : 'connmark'} --mark ${formatMark(forwardMarks[carrier][mark])}/${formatMark(forwardMarks.mask)}`

function formatNftRules(
  match: PacketMatch,
  families: readonly Family[],
  verdict: string,
): string[] {
  const { from, to, iif, oif, port, mark, state, isReply, notOriginallyTo } = match
  const rules = families.flatMap((v) => {
    const ip = nftKeywordByFamily[v]
    const [sources, destinations, originals] = [from, to, notOriginallyTo].map((prefixes) =>
      prefixes?.flatMap(({ family, text }) => (family === v ? text : [])).join(', '),
    )
    if (sources === '' || destinations === '') return []
    const parts = [
      iif && `iifname "${iif}"`,
      oif && `oifname "${oif}"`,
      sources && `${ip} saddr { ${sources} }`,
      destinations && `${ip} daddr { ${destinations} }`,
      port && `${port.protocol} dport ${port.number}`,
      mark && nftMatchForMark(...mark),
      state && `ct ${state === 'DNAT' ? 'status' : 'state'} ${state.toLowerCase()}`,
      isReply && 'ct direction reply',
      originals && `ct original ${ip} daddr != { ${originals} }`,
      verdict,
    ]
    return parts.filter(Boolean).join(' ')
  })
  return [...new Set(rules)]
}

/**
 * Returns the prefixes of one family, without IPv4-mapped and IPv4-compatible ones. No real packet has such an address,
 * and iptables prints it in a different notation, which would look like a changed rule.
 */
const prefixesForIptables = (prefixes: readonly Prefix[], wanted: Family): Prefix[] =>
  prefixes.filter(
    ({ family, first }) => family === wanted && !(family === 6 && first > 0n && first < 1n << 48n),
  )
