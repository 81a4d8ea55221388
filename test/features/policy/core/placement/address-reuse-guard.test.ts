/** Tests how long a container with a reused address is held back from other hosts. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LeaseRequest } from '../../../../../src/core/addresses/lease.ts'
import { parseReservedRange } from '../../../../../src/core/addresses/reserved-range.ts'
import type { TestHostOptions } from '../../../../core/agent/harness.ts'
import { parseAddressOrThrow } from '../../../../core/fixtures.ts'
import { fakeBridgeAndPortsEvent } from '../../fake-bridge.ts'
import {
  findContainerInAppliedPolicy,
  runContainer,
  startHostPair,
  stopContainer,
} from '../hosts.ts'

/** `web.shop` has the address at first. */
function reusing(options: TestHostOptions = {}) {
  const [cluster, host] = startHostPair(options)
  const subnet = host.agent.view().ipam.subnets[0]?.prefix.text ?? ''
  const address = subnet.replace(/0\/\d+$/, '9')
  const start = (name: string, request: Partial<LeaseRequest> = {}) => {
    runContainer([cluster, host], name, { addresses: [parseAddressOrThrow(address)], ...request })
    host.push(
      fakeBridgeAndPortsEvent({ ports: [{ name: 'port', mac: 'm', isVeth: true, siblings: [] }] }),
    )
  }
  start('web.shop')
  cluster.advance(60_000)
  return {
    start,
    sides: () => findContainerInAppliedPolicy(host, address)?.otherNetworks.addresses.length,
    stop(name = 'web.shop') {
      stopContainer(host, name)
      cluster.settle()
    },
    restart(downMs = 0) {
      host.kill()
      cluster.advance(downMs)
      host.restart().push(fakeBridgeAndPortsEvent())
      cluster.connectAll()
      cluster.advance(600)
    },
    isHeldAfter(ms: number) {
      cluster.advance(ms)
      return findContainerInAppliedPolicy(host, address)?.isBlockedAfterReuse
    },
  }
}

const kinds = { usual: {}, reserved: { reserve: [parseReservedRange('+9') ?? assert.fail()] } }

for (const [kind, more] of Object.entries(kinds)) {
  test(`a ${kind} address waits for the other hosts, unless its container is the same to them`, () => {
    const { start, stop, isHeldAfter } = reusing(more)
    stop()
    start('web.shop')
    assert.equal(isHeldAfter(100), false)
    stop()
    start('web.blog')
    assert.deepEqual([isHeldAfter(1_900), isHeldAfter(200)], [true, false])
  })

  test(`a restart does not end the wait for a ${kind} address, nor begin it again`, () => {
    const { start, stop, restart, isHeldAfter } = reusing(more)
    stop()
    start('web.blog')
    restart(60_000)
    assert.deepEqual([isHeldAfter(1_000), isHeldAfter(2_000)], [true, false])
    restart()
    assert.equal(isHeldAfter(0), false)
  })

  test(`a ${kind} address waits if the last run has released it`, () => {
    const { start, stop, restart, isHeldAfter } = reusing(more)
    stop()
    restart(60_000)
    start('web.blog')
    assert.deepEqual([isHeldAfter(1_000), isHeldAfter(2_000)], [true, false])
  })
}

test('a short-lived holder does not end the wait for the one before it', () => {
  const { start, stop, isHeldAfter } = reusing()
  stop()
  start('web.blog')
  stop('web.blog')
  start('web.blog')
  assert.equal(isHeldAfter(100), true)
})

test('an address that has rested needs no wait', () => {
  const { start, stop, isHeldAfter } = reusing()
  stop()
  isHeldAfter(2_100)
  start('web.blog')
  assert.equal(isHeldAfter(100), false)
})

test('a held container does not get its address for calls from another network either', () => {
  const { start, stop, isHeldAfter, sides } = reusing()
  stop()
  start('blog', { mac: 'm', workload: { name: 'blog', sideAddresses: ['192.168.9.2'] } })
  assert.deepEqual([isHeldAfter(100), sides(), isHeldAfter(2_000), sides()], [true, 0, false, 1])
})
