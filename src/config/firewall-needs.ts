/**
 * Lists what an agent with the given settings needs from the host's firewall. `up`, `set`, `status`, `doctor` and the
 * shipped firewall profiles all follow this list.
 */

import { type Prefix, parsePrefix } from '../core/ip/prefix.ts'
import type { FirewallNeed } from '../core/kernel/firewall-needs.ts'
import { wireguardDeviceNameFor } from '../core/text/device-names.ts'

/** Settings as text, which is how a running agent reports them too. */
type TextSettings = readonly { readonly key: string; readonly values: readonly string[] }[]

export interface FeatureWithFirewallNeeds {
  /** The traffic that the feature needs. `setting` returns the first value of a setting. */
  firewallNeeds?(
    setting: (key: string) => string,
    allowFrom: readonly Prefix[],
  ): readonly FirewallNeed[]
}

export function listFirewallNeeds(
  settings: TextSettings,
  features: readonly FeatureWithFirewallNeeds[],
): FirewallNeed[] {
  const valuesOf = (wanted: string) => settings.find(({ key }) => key === wanted)?.values ?? []
  const setting = (key: string): string => valuesOf(key)[0] ?? ''
  const port = (protocol: 'tcp' | 'udp', key: string) =>
    ({ kind: 'port', protocol, port: Number(setting(key)) }) as const
  const encrypts = !['', 'off'].includes(setting('encrypt'))
  const forbidsPlaintext =
    setting('encrypt') === 'required' && !valuesOf('staged').includes('encrypt')
  const device = wireguardDeviceNameFor(Number(setting('protocol')))
  const needs: readonly (FirewallNeed | false)[] = [
    port('tcp', 'port'),
    !['', 'never'].includes(setting('tunnel')) && !forbidsPlaintext && port('udp', 'tunnelPort'),
    encrypts && port('udp', 'wireguardPort'),
    setting('bridge') !== 'none' && { kind: 'forwarding' },
    encrypts && setting('refuseRelay') !== 'true' && { kind: 'relay', device },
  ]
  const allowFrom = valuesOf('allowFrom').flatMap((text) => parsePrefix(text) ?? [])
  const all: readonly FirewallNeed[] = [
    ...needs.filter((need) => need !== false),
    ...allowFrom.map((from) => ({ kind: 'listed', from }) as const),
    ...features.flatMap((feature) => feature.firewallNeeds?.(setting, allowFrom) ?? []),
  ]
  // Both hosts send probes, so a probe arrives as the reply to one that has left.
  const probes = { ...port('udp', 'port'), isInPool: true } as const
  const outgoing = [...all.filter((need) => need.kind === 'port'), probes]
  return [...all, ...outgoing.map((need) => ({ ...need, kind: 'outgoing' }) as const)]
}
