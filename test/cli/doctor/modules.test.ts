/** Tests what the doctor concludes about a module from the files that it can see. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type KernelModuleFiles,
  type ModuleAvailability,
  moduleAvailabilityOf,
} from '../../../src/adapters/doctor/modules.ts'

const blind: KernelModuleFiles = {
  config: undefined,
  loaded: '',
  installed: undefined,
  builtIn: undefined,
  hasOtherKernel: false,
}
const built = (value: string) => ({ config: new Map([['NF_CONNTRACK', value]]) })
const other = 'kernel/net/netfilter/nf_conntrack_netlink.ko.xz:'

const cases: readonly (readonly [string, Partial<KernelModuleFiles>, ModuleAvailability])[] = [
  ['a container that sees nothing', {}, 'unknown'],
  ['a container that sees the configuration', built('m'), 'unknown'],
  [
    'a container, after a similar name was loaded',
    { loaded: 'nf_conntrack_netlink 1 0' },
    'unknown',
  ],
  ['a container, after it was loaded', { loaded: 'veth 1 0\nnf_conntrack 1 0' }, 'there'],
  ['a kernel with it built in', built('y'), 'there'],
  [
    'the same without a configuration',
    { installed: '', builtIn: 'kernel/nf_conntrack.ko' },
    'there',
  ],
  ['a compressed file', { ...built('m'), installed: 'kernel/nf_conntrack.ko.zst:' }, 'there'],
  [
    'a file from outside the kernel',
    { config: new Map(), installed: 'updates/nf_conntrack.ko:' },
    'there',
  ],
  ['a kernel without the option', { config: new Map() }, 'not-built'],
  ['a package that is missing', { ...built('m'), installed: other }, 'not-installed'],
  ['the same without a configuration', { installed: other, builtIn: '' }, 'not-installed'],
  ['no list of what is built in', { installed: other }, 'unknown'],
  ['an upgrade', { ...built('m'), hasOtherKernel: true }, 'replaced'],
  ['an upgrade that took the configuration too', { hasOtherKernel: true }, 'unknown'],
]

for (const [name, files, presence] of cases)
  test(`${name}: ${presence}`, () =>
    assert.equal(moduleAvailabilityOf('nf_conntrack', { ...blind, ...files }), presence))
