/** Tests which host an address is behind. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findAddressOwner } from '../../../../src/core/paths/explain/address-owner.ts'
import type { AgentView } from '../../../../src/core/vocabulary/view.ts'
import { healthyView, parseAddressOrThrow } from '../../../cli/fake-agent.ts'

const address = parseAddressOrThrow('172.16.4.9')
const attachment = { door: 'grpc', network: '', id: 'web-1', ifname: '' } as const
const keptIn = (lostTo: string): AgentView => ({
  ...healthyView(),
  kept: [{ lease: { address, name: '', attachment, sinceMs: 0 }, lostTo }] as never,
})

test('a lease makes its node the owner of the address, unless another node keeps it', () => {
  const { self } = healthyView()
  assert.equal(findAddressOwner(healthyView(), address)?.name, 'b')
  assert.equal(findAddressOwner(keptIn(''), address)?.origin, self)
  assert.equal(findAddressOwner(keptIn('b'), address)?.name, 'b')
})
