/** Removes an agent's rules without the agent. */

import { OpeningRule } from './opening.ts'
import { dnsRedirectName, guardName, killSwitchName } from './remains.ts'
import { KeptTable } from './table.ts'

/** Rejects with a ProgramError. */
export async function removeRules(name: string): Promise<void> {
  for (const table of [name, guardName(name), killSwitchName(name), dnsRedirectName(name)])
    await new KeptTable(table).remove()
  await new OpeningRule(name).remove()
}
