/** Finds the rules that cost an unrelated packet more than a comparison of its own bytes. */

import type { TableContents } from '../../../src/core/kernel/tables/table.ts'

/** The kernel evaluates these inline. `udp dport` first calls a function for the protocol. */
const comparison = /^(th [sd]port|@th,\d+,16) \d+ /
const exit = /^th [sd]port != \d+ return$/

/** Chains of the type `nat` do not count, because they see only the first packet of a connection. */
export const costlyRules = ({ chains }: TableContents): string[] =>
  chains
    .filter(({ base }) => base?.startsWith('type filter'))
    .flatMap(({ rules }) => {
      const end = rules.findIndex((rule) => exit.test(rule))
      return (end < 0 ? rules : rules.slice(0, end)).filter((rule) => !comparison.test(rule))
    })
