/** Checks that the kernel has the modules that the settings need. */

import type { KernelModule, ModuleAvailability } from '../../adapters/doctor/modules.ts'
import { formatShortList } from '../../core/text/format-list.ts'
import {
  consequencesOfMissingModules,
  formatMissingModules,
  type MissingModules,
  missingModulesAdvice,
  moduleInstallAdvice,
  parseMissingModules,
} from '../../core/text/kernel-modules.ts'
import {
  type DoctorCheck,
  type DoctorFacts,
  type DoctorSettings,
  failureFinding,
  inconclusiveFinding,
  type KernelModuleRequirement,
  type OneOrMoreFindings,
  okFinding,
  warningFinding,
} from './check.ts'

export const kernelModulesCheck: DoctorCheck = {
  code: 'kernel',
  failureDescription:
    'The kernel lacks a [module](../reference/requirements.md#kernel-modules) that the settings need.',
  fix: 'Install the package that the line names, or reboot after a kernel upgrade.',
  evaluate: checkKernelModules,
}

/** The modules that every NAT table needs, in addition to `nft_masq` or `nft_nat`. */
export const natModules = ['nf_tables', 'nf_conntrack', 'nft_chain_nat'] as const

function moduleRequirementsOf({
  bridge,
  masquerades,
  opensForwarding,
  isTunnelEnabled,
  wireguardPort,
  valuesByKey,
}: DoctorSettings): KernelModuleRequirement[] {
  const tunnelFilterModules = [
    ...natModules,
    'nft_masq',
    'nft_nat',
    'nft_ct',
    'nft_fib_inet',
  ] as const
  const needs: (KernelModuleRequirement | false)[] = [
    bridge !== '' && {
      modules: ['bridge', 'veth'],
      consequence: consequencesOfMissingModules.bridge,
    },
    masquerades && {
      modules: [...natModules, 'nft_masq'],
      consequence: consequencesOfMissingModules.masquerade,
    },
    // A host may work without these modules. Legacy iptables does not need nft_compat. If the firewall already
    // passes container traffic, none of them is needed.
    opensForwarding && {
      modules: ['nft_compat', 'xt_mark', 'xt_conntrack', 'nft_ct'],
      consequence: consequencesOfMissingModules.opening,
      isOptional: true,
    },
    Boolean(valuesByKey.get('allowFrom')?.length) && {
      modules: tunnelFilterModules,
      consequence: 'containers get no addresses, because allowFrom cannot be enforced',
    },
    isTunnelEnabled && {
      modules: ['vxlan', ...tunnelFilterModules],
      consequence: consequencesOfMissingModules.tunnel,
      isOptional: valuesByKey.get('tunnel') !== 'always',
    },
    wireguardPort > 0 && {
      modules: tunnelFilterModules,
      consequence: consequencesOfMissingModules.encryption,
    },
    wireguardPort > 0 && {
      modules: ['wireguard'],
      consequence: 'encryption needs the slower wireguard-go',
      isOptional: true,
    },
    valuesByKey.get('kubernetes') === 'true' && {
      modules: ['br_netfilter'],
      consequence: 'Pods cannot reach Services on their own node',
    },
  ]
  return needs.filter((need) => need !== false)
}

/** Checks the module that only container runtimes use. The agent notices by itself if one of the others is missing. */
export function checkModulesForContainers({
  setup,
  kernel,
}: Pick<DoctorFacts, 'setup' | 'kernel'>): OneOrMoreFindings {
  const { veth } = kernel.modules
  if (setup.bridge === '' || veth === 'there' || veth === 'unknown') return []
  const missing = { release: kernel.release, modules: ['veth'] }
  return failureFinding(
    `${formatMissingModules(missing)}, so ${consequencesOfMissingModules.bridge}`,
    adviceForModuleAvailability(missing, [veth]),
  )
}

function checkKernelModules({
  setup,
  kernel,
  featureNeeds,
  agent,
}: DoctorFacts): OneOrMoreFindings {
  const needs = [...moduleRequirementsOf(setup), ...featureNeeds]
  if (needs.length === 0) return []
  const { release } = kernel
  // Also count the modules that the agent reports as missing: the kernel may refuse to load a module whose file exists.
  // Skip reports of the form "module A or B", which do not say which module is missing.
  const refused = (agent?.status.problems ?? [])
    .filter(({ message }) => !/ module \w+ or /.test(message))
    .flatMap(({ message }) => parseMissingModules(message)?.modules ?? [])
  const isMissing = (module: KernelModule) =>
    refused.includes(module) || !['there', 'unknown'].includes(kernel.modules[module])
  const findings = needs.flatMap(({ modules: needed, consequence, isOptional }) => {
    const missing = { release, modules: needed.filter(isMissing) }
    if (missing.modules.length === 0) return []
    const fix = adviceForModuleAvailability(
      missing,
      missing.modules.map((module) => kernel.modules[module]),
    )
    return (isOptional ? warningFinding : failureFinding)(
      `${formatMissingModules(missing)}, so ${consequence}`,
      fix,
    )
  })
  const all = [...new Set(needs.flatMap(({ modules }) => modules))]
  const unsure = all.filter((module) => kernel.modules[module] === 'unknown' && !isMissing(module))
  if (unsure.length > 0)
    findings.push(
      inconclusiveFinding(
        `whether the kernel has ${formatShortList(unsure)}: its modules are not visible here`,
        'run starling doctor on the host itself, and reboot first if its kernel was upgraded',
      ),
    )
  return findings.length > 0 ? findings : okFinding(`the kernel has ${formatShortList(all)}`)
}

function adviceForModuleAvailability(
  missing: MissingModules,
  presences: readonly ModuleAvailability[],
): string {
  if (presences.includes('replaced')) return "reboot: an upgrade has removed this kernel's modules"
  if (presences.includes('not-built')) return 'boot another kernel: this one was built without it'
  return presences.includes('not-installed')
    ? moduleInstallAdvice(missing.release)
    : missingModulesAdvice(missing)
}
