/** Recognizes other programs' rules that need the marks which starling's forward table uses. */

import { forwardMarks } from '../../core/kernel/tables/forward-marks.ts'

/**
 * - `sets-byte`: the rule gives that byte a value, so we could not mark the packet.
 * - `whole-mark`: the rule compares, saves or overwrites the byte with the rest, which matters in the forward hook.
 */
export type MarkUse = 'sets-byte' | 'whole-mark' | undefined

/**
 * True if the text of a rule of iptables, or the JSON of one of nftables, may read or write the connection's mark. nft
 * 1.0.6 does not say which extension of iptables a rule has.
 */
export const usesConnectionMark = (rule: string): boolean =>
  /connmark|"ct":\{"key":"mark"|"xt":null/i.test(rule)

const coversByte = (bits: unknown): boolean => (Number(bits) & forwardMarks.mask) !== 0

export function markUseInIptables(rule: string): MarkUse {
  const [, value] = /--set-xmark (\w+)/.exec(rule) ?? []
  if (coversByte(value)) return 'sets-byte'
  const uses = rule.matchAll(
    /(?:-m mark (?:! )?--mark|-j MARK --set-xmark) \w+(?:\/(\w+))?|--nfmask (\w+)/g,
  )
  return uses.some(([, mask, saved]) => coversByte(mask ?? saved ?? -1)) ? 'whole-mark' : undefined
}

/** `statements` are those of a rule in the output of `nft --json`. */
export function markUseInNftables(statements: readonly object[]): MarkUse {
  const mark = '{"meta":{"key":"mark"}}'
  const uses = statements.map((statement): MarkUse => {
    const text = JSON.stringify(statement)
    const numbers = text.match(/\d+/g) ?? []
    if (!text.includes('"key":"mark"')) return undefined
    if (text.startsWith('{"match"')) {
      const isMasked = text.includes(`"&":[${mark}`) && !numbers.some(coversByte)
      return text.includes(mark) && !isMasked ? 'whole-mark' : undefined
    }
    // A number with all bits of the byte is a mask that keeps it.
    if (numbers.some((each) => coversByte(each) && coversByte(~Number(each)))) return 'sets-byte'
    // `meta mark set meta mark | 1` names the mark twice, and keeps its other bits.
    return text.split(mark).length === 2 ? 'whole-mark' : undefined
  })
  return uses.includes('sets-byte') ? 'sets-byte' : uses.find(Boolean)
}
