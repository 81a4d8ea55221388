/**
 * Implements the Firewall port with the host's programs: nft for tables, iptables for the rules that let packets pass.
 */

import type {
  FirewallResource,
  OwnTables,
  ResourceOutcome,
  ResourceRequest,
  Survey,
  TunnelGuard,
} from '../../core/kernel/resources.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Firewall } from '../../ports/firewall.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { dnsRedirectContents } from './dns-redirect.ts'
import { guardContents } from './guard.ts'
import { HostRules } from './host-rules.ts'
import { killSwitchContents } from './kill-switch.ts'
import { masqueradeContents } from './masquerade.ts'
import { type NftWatch, trustMs, watchNftables } from './monitor.ts'
import { OpeningRule } from './opening.ts'
import { ProgramError, run, type Write } from './program.ts'
import { dnsRedirectName, guardName, killSwitchName, remainsOf } from './remains.ts'
import { survey } from './survey.ts'
import type { TableOutcome } from './table.ts'
import { AbsentTable, KeptTable } from './table.ts'

export interface FirewallOptions {
  readonly name: string
  readonly clock: Clock
  /** Runs the programs that change the firewall. A dry run only records them. */
  readonly write?: Write
}

export function programFirewall({ name, clock, write = run }: FirewallOptions): Firewall {
  const rules = new HostRules(clock, () => changed?.())
  const keepers = {
    masquerade: new KeptTable(name, write),
    // Legacy iptables sends no notification of our own writes either.
    opening: new OpeningRule(name, (...args) => write(...args).finally(() => rules.markDirty())),
    guard: new KeptTable(guardName(name), write),
    killSwitch: new KeptTable(killSwitchName(name), write),
    dnsRedirect: new KeptTable(dnsRedirectName(name), write),
  }
  /** The resources that this run may have written. */
  const kept = new Set<FirewallResource>()
  let listing: Promise<readonly FirewallResource[]> | undefined
  let changed: (() => void) | undefined
  let monitor: NftWatch | undefined
  let isSurveying = false
  let tables: OwnTables = {}
  let guardListedAt = Number.NEGATIVE_INFINITY
  const watchedSince = () => monitor?.since() ?? Number.POSITIVE_INFINITY
  const concerns = (line: string): boolean => {
    if (line.includes(guardName(name))) guardListedAt = Number.NEGATIVE_INFINITY
    if (isSurveying && rules.concerns(line)) {
      rules.markDirty()
      return true
    }
    return (
      line.includes(` inet ${name}`) ||
      /\bip6? filter\b/.test(line) ||
      keepers.opening.concerns(line)
    )
  }
  const isWatching = (): boolean => kept.size > 0 || isSurveying
  const watch = (): void => {
    if (isWatching() && changed) monitor ??= watchNftables({ concerns, changed, clock })
  }
  const stop = async (): Promise<void> => {
    const stopping = monitor?.stop()
    monitor = undefined
    await stopping
  }
  const inspect = async (asked: Survey | undefined): Promise<ResourceOutcome> => {
    isSurveying = asked !== undefined
    if (!asked) {
      rules.markDirty()
      if (!isWatching()) await stop()
      return { error: '' }
    }
    watch()
    await rules.refresh(watchedSince())
    return { error: '', findings: await survey(rules, asked) }
  }
  const remove = async (resource: FirewallResource): Promise<TableOutcome> => {
    // Requests that come together share one run of nft.
    listing ??= remainsOf(name).finally(() => {
      listing = undefined
    })
    if ((await listing).includes(resource) || kept.has(resource)) await keepers[resource].remove()
    kept.delete(resource)
    if (!isWatching()) await stop()
    return 'as it was'
  }
  const keepGuard = (guard: TunnelGuard): Promise<TableOutcome> => {
    // nft needs 150 ms to list the chains of 1,000 senders.
    const isUntouched = watchedSince() <= guardListedAt && clock.now() < guardListedAt + trustMs
    if (!isUntouched) guardListedAt = clock.now()
    return keepers.guard.keep(guardContents(nameable(guard)), { isUntouched }).catch((thrown) => {
      guardListedAt = Number.NEGATIVE_INFINITY
      throw thrown
    })
  }
  const apply = ({
    resource,
    desired,
  }: ResourceRequest<FirewallResource>): Promise<TableOutcome> => {
    if (!desired) return remove(resource)
    kept.add(resource)
    watch()
    if (resource === 'guard') return keepGuard(desired)
    if (resource === 'killSwitch')
      return keepers.killSwitch.keep(killSwitchContents(checked(desired)))
    if (resource === 'dnsRedirect')
      return keepers.dnsRedirect.keep(dnsRedirectContents(checked(desired)))
    if (resource === 'opening') return keepers.opening.keep(checked(desired))
    return keepers.masquerade.keep(masqueradeContents(checked(desired)))
  }
  return {
    async reconcile(request) {
      try {
        if (request.resource === 'survey') return await inspect(request.desired)
        const outcome = await apply(request)
        if (request.resource !== 'opening' && request.resource !== 'dnsRedirect')
          tables = { ...tables, [request.resource]: request.desired }
        return { error: '', restored: outcome === 'restored' ? [request.resource] : [] }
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
    tables: () => tables,
    stop,
  }
}

/** Neither nft nor iptables can express every interface name that the kernel allows. */
const isNameable = (link: string): boolean => /^[A-Za-z0-9_.@-]*$/.test(link)

/** Only the rules for foreign sources name the bridge, and the tunnel works without them. */
const nameable = (guard: TunnelGuard): TunnelGuard =>
  isNameable(guard.bridge) ? guard : { ...guard, gateways: [] }

function checked<T extends { readonly bridge: string }>(wanted: T): T {
  if (isNameable(wanted.bridge)) return wanted
  throw new ProgramError(`no rule can name the bridge ${JSON.stringify(wanted.bridge)}`, false)
}
