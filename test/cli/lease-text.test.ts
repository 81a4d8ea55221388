/** Tests how a subnet's usage is printed. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatSubnetUsage } from '../../src/cli/lease-text.ts'

const usageOf = (prefix: string, free: number): string =>
  formatSubnetUsage({ prefix, gateway: '', size: free, used: 2, resting: 1, withheld: 0, free })

test('the number of free addresses is exact, unless the API has capped it', () => {
  assert.equal(usageOf('fd00::/96', 2 ** 32 - 5), 'fd00::/96: 2 used, 1 resting, 4294967291 free')
  assert.equal(
    usageOf('fd00::/64', Number.MAX_SAFE_INTEGER),
    'fd00::/64: 2 used, 1 resting, over 10^15 free',
  )
})
