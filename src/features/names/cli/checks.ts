/** Tells `starling doctor` which kernel modules the DNS redirect rules need. */

import type { Need, Setup } from '../../../cli/doctor/check.ts'
import { natModules } from '../../../cli/doctor/kernel-check.ts'

const need: Need = {
  modules: [...natModules, 'nft_nat', 'nft_masq', 'nft_ct'],
  loss: 'containers resolve no names',
}

export const needs = ({ written }: Setup): Need[] => (written.get('dns') === 'true' ? [need] : [])
