/** Tests the advice for missing modules. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  formatMissingModules,
  moduleInstallAdvice,
  parseMissingModules,
} from '../../../src/core/text/kernel-modules.ts'

for (const [release, command] of [
  ['6.1.0-40-cloud-amd64', 'apt-get install --reinstall linux-image-'],
  ['6.12.48+deb13-arm64', 'apt-get install --reinstall linux-image-'],
  ['6.6.51+rpt-rpi-v8', 'apt-get install --reinstall linux-image-'],
  ['5.15.0-1034-raspi', 'apt-get install linux-modules-extra-'],
  ['6.8.0-45-generic', 'apt-get install linux-modules-extra-'],
  ['6.12.0-55.9.1.el10_0.x86_64', 'dnf install kernel-modules-extra-'],
  ['6.11.4-301.fc41.aarch64', 'dnf install kernel-modules-extra-'],
] as const)
  test(`names the package for ${release}`, () =>
    assert.equal(moduleInstallAdvice(release), `run ${command}${release}`))

test('guesses no package for another kernel', () => {
  for (const release of ['6.8.12-4-pve', '6.11.5-arch1-1'])
    assert.doesNotMatch(moduleInstallAdvice(release), /^run/)
})

test('finds a lack again in a message, and none in another error', () => {
  const all = [
    'nf_conntrack',
    'nft_chain_nat',
    'nft_ct',
    'nft_masq',
    'nft_nat',
    'nft_fib_inet',
    'nft_meta_bridge',
  ]
  for (const modules of [['vxlan'], all.slice(0, 2), all]) {
    const lack = { release: '6.6.51+rpt-rpi-v8', modules }
    assert.deepEqual(
      parseMissingModules(`nft fails (${formatMissingModules(lack)}), so it goes`),
      lack,
    )
  }
  assert.equal(parseMissingModules('cannot create starling-x: EEXIST'), undefined)
})
