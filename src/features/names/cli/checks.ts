/** Tells `starling doctor` which kernel modules the DNS redirect rules need. */

import type { DoctorSettings, KernelModuleRequirement } from '../../../cli/doctor/check.ts'
import { natModules } from '../../../cli/doctor/kernel-check.ts'

const dnsRedirectModules: KernelModuleRequirement = {
  modules: [...natModules, 'nft_nat', 'nft_masq', 'nft_ct'],
  consequence: 'containers resolve no names',
}

export const requiredModules = ({ valuesByKey }: DoctorSettings): KernelModuleRequirement[] =>
  valuesByKey.get('dns') === 'true' ? [dnsRedirectModules] : []
