/** Checks that the kernel has the modules that the settings need. */

import type {
  KernelModule,
  KernelModules,
  ModuleAvailability,
} from '../../adapters/doctor/modules.ts'
import { stringifySetting } from '../../config/config.ts'
import type { EffectiveSetting } from '../../config/source.ts'
import { formatShortList } from '../../core/text/format-list.ts'
import {
  consequencesOfMissingModules,
  formatMissingModules,
  type MissingModules,
  missingModulesAdvice,
  moduleInstallAdvice,
  natModules,
  parseMissingModules,
} from '../../core/text/kernel-modules.ts'
import {
  type CheckFinding,
  type DoctorCheck,
  type DoctorFacts,
  type DoctorSettings,
  type FeatureWithModules,
  failureFinding,
  inconclusiveFinding,
  type KernelModuleRequirement,
  type OneOrMoreFindings,
  okFinding,
  parseDoctorSettings,
  warningFinding,
} from './check.ts'

export const kernelModulesCheck: DoctorCheck = {
  code: 'kernel',
  failureDescription:
    'The kernel lacks IPv6 or a [module](../reference/requirements.md#kernel-modules) that the settings need.',
  fix: 'Install the package that the line names, or reboot after a kernel upgrade.',
  evaluate: checkKernelModules,
}

export function listModuleRequirements(
  settings: readonly EffectiveSetting[],
  features: readonly FeatureWithModules[],
): KernelModuleRequirement[] {
  const setup = parseDoctorSettings(settings.map(stringifySetting))
  return [
    ...moduleRequirementsOf(setup),
    ...features.flatMap(({ requiredModules }) => requiredModules?.(setup) ?? []),
  ]
}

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
    (valuesByKey.get('allowFrom') || 'any') !== 'any' && {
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
  const need = { modules: ['veth'], consequence: consequencesOfMissingModules.bridge } as const
  return (setup.bridge !== '' && checkRequirement(need, kernel)) || []
}

function checkKernelModules({
  setup,
  kernel,
  featureNeeds,
  missingIpv6,
  agent,
}: DoctorFacts): OneOrMoreFindings {
  if (missingIpv6) return failureFinding(missingIpv6.cause, missingIpv6.fix)
  const needs = [...moduleRequirementsOf(setup), ...featureNeeds]
  if (needs.length === 0) return []
  // Also count the modules that the agent reports as missing: the kernel may refuse to load a module whose file exists.
  // Skip reports of the form "module A or B", which do not say which module is missing.
  const refused = (agent?.status.problems ?? [])
    .filter(({ message }) => !/ module \w+ or /.test(message))
    .flatMap(({ message }) => parseMissingModules(message)?.modules ?? [])
  const findings = needs.flatMap((need) => checkRequirement(need, kernel, refused) ?? [])
  const all = [...new Set(needs.flatMap(({ modules }) => modules))]
  const unsure = all.filter(
    (module) => kernel.modules[module] === 'unknown' && !refused.includes(module),
  )
  if (unsure.length > 0)
    findings.push(
      inconclusiveFinding(
        `whether the kernel has ${formatShortList(unsure)}: its modules are not visible here`,
        'run starling doctor on the host itself, and reboot first if its kernel was upgraded',
      ),
    )
  return findings.length > 0 ? findings : okFinding(`the kernel has ${formatShortList(all)}`)
}

/** Returns undefined unless one of the modules is known to be missing, or is among those that the kernel has `refused`. */
export function checkRequirement(
  { modules: needed, consequence, isOptional }: KernelModuleRequirement,
  { release, modules: availability }: KernelModules,
  refused: readonly string[] = [],
): CheckFinding | undefined {
  const isMissing = (module: KernelModule) =>
    refused.includes(module) || !['there', 'unknown'].includes(availability[module])
  const missing = { release, modules: needed.filter(isMissing) }
  if (missing.modules.length === 0) return undefined
  return (isOptional ? warningFinding : failureFinding)(
    `${formatMissingModules(missing)}, so ${consequence}`,
    adviceForModuleAvailability(
      missing,
      missing.modules.map((module) => availability[module]),
    ),
  )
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
