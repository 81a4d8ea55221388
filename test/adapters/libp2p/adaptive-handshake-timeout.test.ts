/** Tests the time limit of handshakes in a real libp2p node, whose hidden fields it sets. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { tcp } from '@libp2p/tcp'
import { createLibp2p } from 'libp2p'
import { AdaptiveHandshakeTimeout } from '../../../src/adapters/libp2p/adaptive-handshake-timeout.ts'
import { FakeClock } from './fake-clock.ts'

test('the limit grows while the process stays starved, and returns after 30 s of calm', async () => {
  const clock = new FakeClock()
  const connectionManager = { addressDialTimeout: 5_000, inboundUpgradeTimeout: 5_000 }
  const node = await createLibp2p({ start: false, transports: [tcp()], connectionManager })
  const limit = new AdaptiveHandshakeTimeout(clock, node)
  const { upgrader, connectionManager: manager } = Reflect.get(node, 'components')
  const assertLimit = (ms: number) =>
    assert.deepEqual(
      [limit.currentMs, upgrader.inboundUpgradeTimeout, manager.dialQueue.addressDialTimeout],
      [ms, ms, ms],
    )
  assertLimit(5_000)
  for (const expected of [5_000, 15_000, 25_000, 25_000]) {
    await clock.advance(10_000)
    limit.handleCpuStarvation()
    assertLimit(expected)
  }
  await clock.advance(30_000)
  assertLimit(5_000)
  limit.handleCpuStarvation()
  assertLimit(5_000)
})
