/** Tests what `starling status` says about machines outside the cluster. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { strangersStatusRows } from '../../src/messages/status/strangers.ts'
import type { StrangersInfo } from '../../src/wire/proto/starling.ts'

const rowsOf = (strangers: Partial<StrangersInfo>): string =>
  strangersStatusRows({
    strangers: { allowFrom: ['none'], refused: [], unrouted: [], ...strangers },
  })
    .map(([, text]) => text)
    .join('\n')

test('a host that has refused nobody says nothing', () => {
  assert.equal(rowsOf({}), '')
})

test('the command admits the latest stranger, and keeps the listed machines', () => {
  assert.match(rowsOf({ refused: ['10.0.1.50', '10.0.1.51'] }), /set allowFrom=10.0.1.50\/32$/)
  assert.match(
    rowsOf({ allowFrom: ['10.9.0.0/24'], refused: ['fd00::7'] }),
    /set allowFrom=10.9.0.0\/24,fd00::7\/128$/,
  )
})

test("without allowFrom, the command is firewalld's", () => {
  assert.match(
    rowsOf({ allowFrom: [], refused: ['10.0.1.50'] }),
    /firewall-cmd .*=10.0.1.50; firewall-cmd --permanent .*=10.0.1.50$/,
  )
})

test('a machine that wants a router is named, with the sysctl of its family', () => {
  assert.match(rowsOf({ unrouted: ['10.8.0.2'] }), /10.8.0.2 .* net.ipv4.ip_forward=1/)
  assert.match(rowsOf({ unrouted: ['fd00::7'] }), /net.ipv6.conf.all.forwarding=1/)
})
