/** Checks that the kernel has the modules that the settings need. */

import type { Module, Presence } from '../../adapters/doctor/modules.ts'
import {
  installModules,
  type Lack,
  lackFix,
  lackIn,
  lackText,
  losses,
} from '../../core/text/kernel-modules.ts'
import { listed } from '../../core/text/listed.ts'
import {
  type Check,
  type Facts,
  type Findings,
  fail,
  type Need,
  ok,
  type Setup,
  unknown,
  warn,
} from './check.ts'

export const kernelCheck: Check = {
  code: 'kernel',
  wrong:
    'The kernel lacks a [module](../guides/troubleshooting.md#kernel-modules) that the settings need.',
  fix: 'Install the package that the line names, or reboot after a kernel upgrade.',
  judge,
}

/** The modules that every NAT table needs, in addition to `nft_masq` or `nft_nat`. */
export const natModules = ['nf_tables', 'nf_conntrack', 'nft_chain_nat'] as const

function needsOf({ bridge, masquerades, opens, wraps, wireguardPort, written }: Setup): Need[] {
  const guarding = [...natModules, 'nft_masq', 'nft_nat', 'nft_ct', 'nft_fib_inet'] as const
  const needs: (Need | false)[] = [
    bridge !== '' && { modules: ['bridge', 'veth'], loss: losses.bridge },
    masquerades && { modules: [...natModules, 'nft_masq'], loss: losses.masquerade },
    // Optional, because legacy iptables does not need nft_compat, and a host with an open firewall needs neither
    // module.
    opens && { modules: ['nft_compat', 'xt_comment'], loss: losses.opening, mayDoWithout: true },
    wraps && {
      modules: ['vxlan', ...guarding],
      loss: losses.tunnel,
      mayDoWithout: written.get('tunnel') !== 'always',
    },
    wireguardPort > 0 && { modules: guarding, loss: losses.encryption },
    wireguardPort > 0 && {
      modules: ['wireguard'],
      loss: 'encryption needs the slower wireguard-go',
      mayDoWithout: true,
    },
    written.get('kubernetes') === 'true' && {
      modules: ['br_netfilter'],
      loss: 'Pods cannot reach Services on their own node',
    },
  ]
  return needs.filter((need) => need !== false)
}

function judge({ setup, kernel, featureNeeds, agent }: Facts): Findings {
  const needs = [...needsOf(setup), ...featureNeeds]
  if (needs.length === 0) return []
  const { release } = kernel
  // Also count the modules that the agent reports as missing: the kernel may refuse to load a module whose file exists.
  // Skip reports of the form "module A or B", which do not say which module is missing.
  const refused = (agent?.status.problems ?? [])
    .filter(({ message }) => !/ module \w+ or /.test(message))
    .flatMap(({ message }) => lackIn(message)?.modules ?? [])
  const isMissing = (module: Module) =>
    refused.includes(module) || !['there', 'unknown'].includes(kernel.modules[module])
  const findings = needs.flatMap(({ modules: needed, loss, mayDoWithout }) => {
    const lack = { release, modules: needed.filter(isMissing) }
    if (lack.modules.length === 0) return []
    const fix = fixOf(
      lack,
      lack.modules.map((module) => kernel.modules[module]),
    )
    return (mayDoWithout ? warn : fail)(`${lackText(lack)}, so ${loss}`, fix)
  })
  const all = [...new Set(needs.flatMap(({ modules }) => modules))]
  const unsure = all.filter((module) => kernel.modules[module] === 'unknown' && !isMissing(module))
  if (unsure.length > 0)
    findings.push(
      unknown(
        `whether the kernel has ${listed(unsure)}: its modules are not visible here`,
        'run starling doctor on the host itself, and reboot first if its kernel was upgraded',
      ),
    )
  return findings.length > 0 ? findings : ok(`the kernel has ${listed(all)}`)
}

function fixOf(lack: Lack, presences: readonly Presence[]): string {
  if (presences.includes('replaced')) return "reboot: an upgrade has removed this kernel's modules"
  if (presences.includes('not-built')) return 'boot another kernel: this one was built without it'
  return presences.includes('not-installed') ? installModules(lack.release) : lackFix(lack)
}
