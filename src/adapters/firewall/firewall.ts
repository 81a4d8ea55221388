/**
 * Implements the Firewall port with the host's programs: nft for tables, iptables for the rules that let packets pass.
 */

import type { FirewallResource, ResourceRequest } from '../../core/host/resources.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Firewall } from '../../ports/firewall.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { guardContents } from './guard.ts'
import { masqueradeContents } from './masquerade.ts'
import { watchNftables } from './monitor.ts'
import { OpeningRule } from './opening.ts'
import { ProgramError, type Write } from './program.ts'
import { guardName, remainsOf } from './remains.ts'
import type { TableOutcome } from './table.ts'
import { AbsentTable, KeptTable } from './table.ts'

export interface FirewallOptions {
  readonly name: string
  readonly clock: Clock
  /** Runs the programs that change the firewall. A dry run only records them. */
  readonly write?: Write
}

export function programFirewall({ name, clock, write }: FirewallOptions): Firewall {
  const keepers = {
    masquerade: new KeptTable(name, write),
    opening: new OpeningRule(name, write),
    guard: new KeptTable(guardName(name), write),
  }
  /** The resources that this run may have written. */
  const kept = new Set<FirewallResource>()
  let listing: Promise<readonly FirewallResource[]> | undefined
  let changed: (() => void) | undefined
  let stopWatching: (() => Promise<void>) | undefined
  const concerns = (line: string): boolean =>
    line.includes(` inet ${name}`) || /\bip6? filter\b/.test(line) || keepers.opening.concerns(line)
  const watch = (): void => {
    if (kept.size > 0 && changed) stopWatching ??= watchNftables({ concerns, changed, clock })
  }
  const stop = async (): Promise<void> => {
    const stopping = stopWatching?.()
    stopWatching = undefined
    await stopping
  }
  const remove = async (resource: FirewallResource): Promise<TableOutcome> => {
    // Requests that come together share one run of nft.
    listing ??= remainsOf(name).finally(() => {
      listing = undefined
    })
    if ((await listing).includes(resource) || kept.has(resource)) await keepers[resource].remove()
    kept.delete(resource)
    if (kept.size === 0) await stop()
    return 'as it was'
  }
  const apply = ({
    resource,
    desired,
  }: ResourceRequest<FirewallResource>): Promise<TableOutcome> => {
    if (!desired) return remove(resource)
    kept.add(resource)
    watch()
    if (resource === 'guard') return keepers.guard.keep(guardContents(desired))
    if (resource === 'opening') return keepers.opening.keep(checked(desired))
    return keepers.masquerade.keep(masqueradeContents(checked(desired)))
  }
  return {
    async reconcile(request) {
      try {
        const isRestored = (await apply(request)) === 'restored'
        return { error: '', restored: isRestored ? [request.resource] : [] }
      } catch (thrown) {
        const isProgramMissing = thrown instanceof ProgramError && thrown.isAbsent
        return {
          error: reasonOf(thrown),
          isAbsent: thrown instanceof AbsentTable,
          isProgramMissing,
        }
      }
    },
    watch(listener) {
      changed = listener
      watch()
    },
    stop,
  }
}

/** Neither nft nor iptables can express every interface name that the kernel allows. */
function checked<T extends { readonly bridge: string }>(wanted: T): T {
  if (/^[A-Za-z0-9_.@-]*$/.test(wanted.bridge)) return wanted
  throw new ProgramError(`no rule can name the bridge ${JSON.stringify(wanted.bridge)}`, false)
}
