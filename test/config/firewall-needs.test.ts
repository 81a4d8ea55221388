/** Tests which traffic the settings need, and that the shipped profiles and the manual name the same ports. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadConfig, stringifySetting } from '../../src/config/config.ts'
import { listFirewallNeeds } from '../../src/config/firewall-needs.ts'
import { settingsSchemaOf } from '../../src/config/schema.ts'
import { features } from '../../src/features/features.ts'
import { projectRoot } from '../project-root.ts'

function portsOf(...args: readonly string[]): string[] {
  const key = ['--cluster-key', '5a'.repeat(32)]
  const loaded = loadConfig({
    schema: settingsSchemaOf(features),
    args: [...key, ...args],
    env: {},
  })
  assert.ok(loaded.ok)
  return listFirewallNeeds(loaded.settings.map(stringifySetting), features).flatMap((need) =>
    need.kind === 'port' ? `${need.port}/${need.protocol}` : [],
  )
}

test('the ports follow the settings', () => {
  assert.deepEqual(portsOf(), ['7871/tcp', '4790/udp'])
  assert.deepEqual(portsOf('--port=9', '--tunnel=never'), ['9/tcp'])
  assert.deepEqual(portsOf('--encrypt=required'), ['7871/tcp', '7873/udp'])
  assert.ok(portsOf('--encrypt=required', '--staged=encrypt').includes('4790/udp'))
})

test('the profiles for ufw and firewalld, and the manual, have all default ports', () => {
  const read = (file: string) => readFileSync(join(projectRoot, file), 'utf8')
  const ports = portsOf('--encrypt=on')
  assert.deepEqual(/^ports=(.*)/m.exec(read('deploy/ufw/starling'))?.[1]?.split('|'), ports)
  const inService = read('deploy/firewalld/starling.xml').matchAll(/protocol="(\w+)" port="(\d+)"/g)
  assert.deepEqual(
    [...inService].map(([, protocol, port]) => `${port}/${protocol}`),
    ports,
  )
  const inManual = read('docs/guides/firewall.md').matchAll(/^\| each host \| (\w+) (\d+) \(/gm)
  assert.deepEqual(
    [...inManual].map(([, name, port]) => `${port}/${name?.toLowerCase()}`),
    ports,
  )
})
