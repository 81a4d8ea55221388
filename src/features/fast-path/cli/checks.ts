/** Tells `starling doctor` which kernel modules the fast path needs. */

import type { DoctorSettings, KernelModuleRequirement } from '../../../cli/doctor/check.ts'

const fastPathModules: KernelModuleRequirement = {
  modules: [
    ...(['nf_flow_table_inet', 'nft_flow_offload'] as const),
    ...(['nf_tables', 'nf_conntrack', 'nf_conntrack_netlink', 'nft_ct', 'nft_fib_inet'] as const),
  ],
  consequence: 'the fast path is not in use',
  isOptional: true,
}

export const requiredModules = ({ valuesByKey }: DoctorSettings): KernelModuleRequirement[] =>
  valuesByKey.get('fastPath') === 'true' ? [fastPathModules] : []
