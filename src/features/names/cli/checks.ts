/** Tells `starling doctor` which kernel modules the DNS redirect rules need. */

import type { DoctorSettings, ModuleRequirement } from '../../../cli/doctor/check.ts'
import { natModules } from '../../../cli/doctor/kernel-check.ts'

const dnsRedirectModules: ModuleRequirement = {
  modules: [...natModules, 'nft_nat', 'nft_masq', 'nft_ct'],
  consequence: 'containers resolve no names',
}

export const requiredModules = ({ valuesByKey }: DoctorSettings): ModuleRequirement[] =>
  valuesByKey.get('dns') === 'true' ? [dnsRedirectModules] : []
