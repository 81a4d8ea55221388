/** Reads the rules of iptables. */

import { type Flavour, flavoursOf } from '../firewall/flavours.ts'
import { ProgramError } from '../firewall/program.ts'
import { asRoot, type Fact, known, unknown } from './fact.ts'

/** Reads all variants and both families. Unknown if one cannot be read or none is installed. */
export async function readIptables(): Promise<Fact<readonly Flavour[]>> {
  try {
    const all = await Promise.all(([4, 6] as const).map((family) => flavoursOf(family)))
    const unread = all.find((each) => each.unread !== undefined)?.unread
    const found = all.flatMap((each) => each.found)
    if (unread === undefined && found.length > 0) return known(found)
    return unknown(unread ?? 'the program iptables is not there', installIptables)
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    return unknown(thrown.message, asRoot)
  }
}

const installIptables = 'apt-get install iptables'
