/** Tells `starling doctor` which kernel modules the DNS redirect rules need. */

import type { DoctorSettings, ModuleRequirement } from '../../../cli/doctor/check.ts'
import { natModules } from '../../../cli/doctor/kernel-check.ts'

const need: ModuleRequirement = {
  modules: [...natModules, 'nft_nat', 'nft_masq', 'nft_ct'],
  loss: 'containers resolve no names',
}

export const requiredModules = ({ written }: DoctorSettings): ModuleRequirement[] =>
  written.get('dns') === 'true' ? [need] : []
