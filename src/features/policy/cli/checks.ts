/** Tells `starling doctor` which kernel modules network policy needs. */

import type { DoctorSettings, KernelModuleRequirement } from '../../../cli/doctor/check.ts'
import { natModules } from '../../../cli/doctor/kernel-check.ts'

const policyModules: KernelModuleRequirement = {
  modules: [
    ...(['br_netfilter', 'nf_conntrack_netlink', ...natModules] as const),
    ...(['nft_nat', 'nft_ct', 'nft_fib_inet', 'nft_meta_bridge'] as const),
  ],
  consequence: 'no container starts that should be isolated',
}

export const requiredModules = ({ valuesByKey }: DoctorSettings): KernelModuleRequirement[] =>
  (valuesByKey.get('isolate') ?? 'off') === 'off' ? [] : [policyModules]
