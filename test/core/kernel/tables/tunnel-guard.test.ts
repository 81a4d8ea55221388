/** Tests what the tunnel's table costs other packets. test/e2e/tunnel*.test.ts send real ones through it. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { tunnelGuardTable } from '../../../../src/core/kernel/tables/tunnel-guard.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../fixtures.ts'
import { findExpensiveRules } from '../costly-rules.ts'

test("a packet for another port than the tunnel's costs one comparison in each chain", () => {
  const address = parseAddressOrThrow('10.2.0.72')
  for (const isTracked of [true, false]) {
    const contents = tunnelGuardTable.contents({
      port: 4790,
      probePort: 7871,
      device: 'starling-x',
      bridge: 'starling0',
      senders: [{ address, prefix: parsePrefixOrThrow('172.16.4.0/22') }],
      hosts: [address],
      sources: [parsePrefixOrThrow('172.16.0.0/22')],
      inside: [parsePrefixOrThrow('172.16.0.0/21')],
      gateways: [parseAddressOrThrow('172.16.0.1')],
      isTracked,
    })
    assert.deepEqual(findExpensiveRules(contents), [])
  }
})
