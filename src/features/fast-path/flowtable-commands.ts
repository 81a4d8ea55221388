/** Turns the desired flowtable into commands for nft. */

import { scriptToApplyTableDiff } from '../../adapters/firewall/table-script.ts'
import type { DesiredFlowtable } from './core/flowtable.ts'
import { flowtableName } from './core/rules.ts'

/**
 * The kernel takes 255 devices in one message, but reports a message to those who monitor nftables only if it fits into
 * a page.
 */
const devicesPerMessageMax = 128

/** `table` is the family and name of an empty table. */
export function flowtableCommands(table: string, { devices, rules }: DesiredFlowtable): string[] {
  // The operator's own ingress chains come first, and so keep seeing every packet.
  const addFlowtable = (body: string) =>
    `add flowtable ${table} ${flowtableName} { hook ingress priority 2147483647; ${body}}`
  const batches = Map.groupBy(devices, (_, at) => Math.floor(at / devicesPerMessageMax))
  return [
    addFlowtable(''),
    ...batches
      .values()
      .map((batch) =>
        addFlowtable(`devices = { ${batch.map(({ name }) => `"${name}"`).join(', ')} }; `),
      ),
    ...scriptToApplyTableDiff(table, { sets: [], chains: [] }, rules).trim().split('\n'),
  ]
}
