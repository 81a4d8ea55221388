/**
 * Implements the Firewall port with the host's programs: nft for tables, iptables for the rules that let packets pass.
 */

import { unlink, writeFile } from 'node:fs/promises'
import type { FirewallAnswer, FirewallPart, HostFirewall } from '../../core/host/route.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Firewall } from '../../ports/firewall.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { guardContents } from './guard.ts'
import { masqueradeContents } from './masquerade.ts'
import { watchNftables } from './monitor.ts'
import { OpeningRule } from './opening.ts'
import { ProgramError, type Write } from './program.ts'
import { type FirewallNames, guardName, partsInNftables } from './remains.ts'
import { KeptTable, type TableOutcome } from './table.ts'

export interface FirewallOptions extends FirewallNames {
  readonly clock: Clock
}

export function programFirewall({ name, marker, clock }: FirewallOptions): Firewall {
  const keepers = keepersOf(name)
  /** Parts that were removed or have never existed. */
  const gone = new Set<FirewallPart>()
  let changed: (() => void) | undefined
  let stopWatching: (() => Promise<void>) | undefined
  let isWanted = false
  /** Watches only while a part exists. */
  const watch = async (): Promise<void> => {
    if (isWanted && changed) stopWatching ??= watchNftables({ concerns, changed, clock })
    if (isWanted) return
    const stop = stopWatching
    stopWatching = undefined
    await stop?.()
  }
  const concerns = (line: string): boolean =>
    line.includes(` inet ${name}`) || /\bip6? filter\b/.test(line) || keepers.concerns(line)
  const settle = async (part: FirewallPart, wanted: HostFirewall): Promise<TableOutcome> => {
    if (wanted[part]) {
      gone.delete(part)
      return keepers[part].keep(wanted)
    }
    // Removed rules may return when another program restores a saved rule set.
    const isThere = !gone.has(part) || (await partsInNftables(name)).includes(part)
    if (isThere) await keepers[part].remove()
    gone.add(part)
    return 'as it was'
  }
  return {
    configure: async (wanted) => {
      isWanted = parts.some((part) => typeof wanted[part] === 'object')
      await watch()
      const answers: FirewallAnswer[] = []
      for (const part of parts) {
        answers.push(
          await answerOf(part, async () => {
            if (isWanted) await writeFile(marker, '')
            return settle(part, wanted)
          }),
        )
      }
      const answer = {
        restored: answers.flatMap(({ restored }) => restored),
        failed: answers.flatMap(({ failed }) => failed),
      }
      if (!isWanted && answer.failed.length === 0) await unlink(marker).catch(() => {})
      return answer
    },
    watch: (listener) => {
      changed = listener
      void watch()
    },
    stop: async () => stopWatching?.(),
  }
}

export const parts: readonly FirewallPart[] = ['masquerade', 'opening', 'tunnel']

/** Returns a keeper for each part. `write`: runs programs that change the firewall. */
export function keepersOf(name: string, write?: Write) {
  const table = new KeptTable(name, write)
  const guard = new KeptTable(guardName(name), write)
  const rule = new OpeningRule(name, write)
  return {
    masquerade: {
      keep: async ({ masquerade }: HostFirewall) =>
        masquerade ? table.keep(masqueradeContents(checked(masquerade))) : 'as it was',
      remove: () => table.remove(),
    },
    opening: {
      keep: async ({ opening }: HostFirewall) =>
        opening ? rule.keep(checked(opening)) : 'as it was',
      remove: () => rule.remove(),
    },
    tunnel: {
      keep: async ({ tunnel }: HostFirewall) =>
        typeof tunnel === 'object' ? guard.keep(guardContents(tunnel)) : 'as it was',
      remove: () => guard.remove(),
    },
    concerns: (line: string) => rule.concerns(line),
  }
}

export async function answerOf(
  part: FirewallPart,
  perform: () => Promise<TableOutcome>,
): Promise<FirewallAnswer> {
  try {
    return { restored: (await perform()) === 'restored' ? [part] : [], failed: [] }
  } catch (thrown) {
    const error = reasonOf(thrown)
    return { restored: [], failed: [{ part, error }] }
  }
}

/** Neither nft nor iptables can express every interface name that the kernel allows. */
function checked<T extends { readonly bridge: string }>(wanted: T): T {
  if (/^[A-Za-z0-9_.@-]*$/.test(wanted.bridge)) return wanted
  throw new ProgramError(`no rule can name the bridge ${JSON.stringify(wanted.bridge)}`, false)
}
