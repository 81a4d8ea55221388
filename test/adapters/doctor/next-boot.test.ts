/** Reads boot configurations as operators and distributions write them. */

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import {
  findFileThatDisablesIpv6,
  findForbiddenModules,
  isLoadedAtBoot,
  isServiceStartedAtBoot,
} from '../../../src/adapters/doctor/next-boot.ts'

const directory = mkdtempSync(join(tmpdir(), 'starling-next-boot-'))
after(() => rmSync(directory, { recursive: true }))

function rootWith(file: string, text: string): string {
  const root = mkdtempSync(join(directory, 'root-'))
  mkdirSync(dirname(join(root, file)), { recursive: true })
  writeFileSync(join(root, file), text)
  return root
}

const enabled = 'etc/systemd/system/multi-user.target.wants'

test('a module comes back if a list or an enabled service names it', () => {
  const cases = [
    ['etc/modules-load.d/k8s.conf', 'overlay\r\nbr_netfilter\r\n', true],
    ['etc/modules', '  br-netfilter', true],
    [`${enabled}/k3s.service`, 'ExecStartPre=-/sbin/modprobe br_netfilter\n', true],
    ['etc/systemd/system/k3s.service', 'ExecStartPre=-/sbin/modprobe br_netfilter\n', false],
    ['etc/modules-load.d/k8s.conf', '# br_netfilter\n', false],
    ['etc/modules-load.d/k8s', 'br_netfilter\n', false],
  ] as const
  for (const [file, text, expected] of cases)
    assert.equal(isLoadedAtBoot('br_netfilter', rootWith(file, text)), expected, `${file}: ${text}`)
})

test('a module is forbidden by an install line, or by a blacklist unless another module uses it', () => {
  const file = '/etc/modprobe.d/hardening.conf'
  const lines = [
    'install nf-tables /bin/true',
    'blacklist vxlan',
    'blacklist bridge',
    '#blacklist veth',
    'blacklist sctp',
  ]
  const modules = ['nf_tables', 'bridge', 'vxlan', 'veth'].map((name, at) => ({
    name,
    isDependency: at < 2,
  }))
  const forbidden = findForbiddenModules(modules, rootWith(file, lines.join('\n')))
  assert.deepEqual(Object.fromEntries(forbidden), { nf_tables: file, vxlan: file })
})

test("the boot loader's options show that IPv6 will be off", () => {
  const line = 'GRUB_CMDLINE_LINUX="quiet ipv6.disable=1"'
  assert.equal(findFileThatDisablesIpv6(rootWith('etc/default/grub', line)), '/etc/default/grub')
  assert.equal(findFileThatDisablesIpv6(rootWith('etc/default/grub', `#${line}`)), undefined)
})

test('the service starts if it is enabled, or if another service pulls it in', () => {
  const dropIn = 'etc/systemd/system/docker.service.d/own.conf'
  assert.ok(isServiceStartedAtBoot(rootWith(`${enabled}/starling.service`, '')))
  assert.ok(isServiceStartedAtBoot(rootWith(dropIn, '[Unit]\nWants=a.service starling.service')))
  assert.ok(!isServiceStartedAtBoot(rootWith(dropIn, '[Unit]\nAfter=starling.service')))
})
