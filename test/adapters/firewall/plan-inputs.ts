/** The inputs of the planners for an ordinary host. */

import {
  type IptablesSnapshot,
  parseIptablesTable,
} from '../../../src/adapters/firewall/iptables-variants.ts'
import type { Family } from '../../../src/core/ip/address.ts'
import type { ForwardTableState } from '../../../src/core/kernel/tables/forward.ts'
import { usualRules } from '../../e2e/drawn-firewalls/agent.ts'

export const usualState: ForwardTableState = {
  ...usualRules,
  docker: undefined,
  firewalld: undefined,
  runtimeBridges: [],
  closedFamilies: [],
  markCarrier: 'connection',
  uplinkMacs: [],
}

/** `lines` are those of the table `filter` in the output of `iptables-save`. */
export function iptablesWith(lines: readonly string[], family: Family = 4): IptablesSnapshot {
  const saveOutput = ['*filter', ...lines, 'COMMIT'].join('\n')
  const filter = parseIptablesTable(saveOutput, 'filter')
  return { family, program: 'iptables', saveOutput, filter, raw: parseIptablesTable('', 'raw') }
}
