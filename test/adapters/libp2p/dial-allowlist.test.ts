import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DialAllowlist } from '../../../src/adapters/libp2p/dial-allowlist.ts'
import { parsePrefixOrThrow } from '../../core/fixtures.ts'

test('private, shared and link-local addresses are dialled, public and loopback ones are not', () => {
  const networks = new DialAllowlist(undefined)
  for (const ip of [
    '10.1.2.3',
    '172.31.0.1',
    '192.168.0.1',
    '100.64.0.1',
    '169.254.1.1',
    'fd00::1',
  ])
    assert.ok(networks.allows(ip), ip)
  for (const ip of ['203.0.113.9', '127.0.0.1', '172.32.0.1', '2001:db8::1', '::1', 'x', ''])
    assert.equal(networks.allows(ip), false, ip)
})

test('addresses near a seed are dialled, distant ones are not', () => {
  const networks = new DialAllowlist(undefined)
  networks.allowSeedNetwork('203.0.113.5')
  networks.allowSeedNetwork('2001:db8:0:1::5')
  assert.ok(networks.allows('203.0.113.255') && networks.allows('2001:db8:0:1:9::9'))
  assert.equal(networks.allows('203.0.114.1') || networks.allows('2001:db8:0:2::1'), false)
})

test('a configured value replaces the defaults', () => {
  const networks = new DialAllowlist([parsePrefixOrThrow('203.0.113.0/24')])
  networks.allowSeedNetwork('10.0.0.1')
  assert.ok(networks.allows('203.0.113.9'))
  assert.equal(networks.allows('10.0.0.1'), false)
})
