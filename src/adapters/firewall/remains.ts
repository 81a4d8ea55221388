/** Finds out whether rules of an earlier run may still exist. */

import type { FirewallResource } from '../../core/kernel/resources.ts'
import { ownRulesOf } from './filter.ts'
import { legacyTables } from './flavours.ts'
import { openingChain } from './nft-opening.ts'
import { attempt, ProgramError } from './program.ts'

/** Asks the kernel, because rules also come back when another program restores a saved rule set. */
export async function remainsOf(name: string): Promise<FirewallResource[]> {
  const found = await inNftables(name)
  return (await isInLegacy()) ? [...found, 'opening'] : found
}

export const guardName = (name: string): string => `${name}-tunnel`
export const killSwitchName = (name: string): string => `${name}-encrypt`
export const dnsRedirectName = (name: string): string => `${name}-dns`

/** Reading the rules is expensive, and few hosts have legacy tables. */
async function isInLegacy(): Promise<boolean> {
  const tables = await Promise.all([legacyTables(4), legacyTables(6)])
  return tables.flat().includes('filter')
}

/** Reads only the names of chains, which is fast even for a large firewall. */
async function inNftables(name: string): Promise<FirewallResource[]> {
  const signs: readonly (readonly [FirewallResource, string])[] = [
    ['masquerade', `table inet ${name} {`],
    ['guard', `table inet ${guardName(name)} {`],
    ['killSwitch', `table inet ${killSwitchName(name)} {`],
    ['dnsRedirect', `table inet ${dnsRedirectName(name)} {`],
    ['opening', `chain ${ownRulesOf(name).chain} {`],
    ['opening', `chain ${openingChain(name)} {`],
  ]
  try {
    const { stdout } = await attempt(['nft', 'list', 'chains'])
    const lines = new Set(stdout.split('\n').map((line) => line.trim()))
    return signs.flatMap(([part, line]) => (lines.has(line) ? [part] : []))
  } catch (thrown) {
    if (!(thrown instanceof ProgramError && thrown.isAbsent)) throw thrown
    // iptables may be installed without nft.
    return ['opening']
  }
}
