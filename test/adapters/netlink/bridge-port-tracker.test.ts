import assert from 'node:assert/strict'
import { beforeEach, describe, it } from 'node:test'
import { BridgePortTracker } from '../../../src/adapters/netlink/bridge-port-tracker.ts'
import type { LinkDetails } from '../../../src/ports/links.ts'

describe('ports of a bridge', () => {
  let ports: BridgePortTracker
  beforeEach(() => {
    ports = new BridgePortTracker('starling0')
    // As in a dump, a port may come before its bridge.
    ports.observeAll([link(3, 'a', 4), link(4, 'starling0'), link(5, 'b', 4), link(6, 'c')])
  })

  it('are loose when the bridge is deleted, whether they are reported before or after it', () => {
    ports.observe(link(3, 'a'))
    ports.observe({ ...link(4, 'starling0'), removed: true })
    ports.observe(link(5, 'b'))
    assert.deepEqual([...ports.detachedIndexes].sort(), [3, 5])
    assert.deepEqual(ports.takeRecentlyDetached(), [], 'the bridge is missed, not its ports')
  })

  it('are strays when somebody detaches them, but not when they end', () => {
    ports.observe(link(3, 'a'))
    ports.observe(link(5, 'b'))
    ports.observe({ ...link(5, 'b'), removed: true })
    assert.deepEqual(ports.takeRecentlyDetached(), [{ ifindex: 3, name: 'a' }])
    assert.deepEqual(ports.takeRecentlyDetached(), [])
    assert.deepEqual(ports.detachedIndexes, [3])
  })

  it('are not loose on another bridge', () => {
    ports.observe(link(3, 'a', 9))
    assert.deepEqual([ports.detachedIndexes, ports.takeRecentlyDetached()], [[], []])
    ports.observe(link(5, 'b'))
    ports.observe(link(5, 'b', 9))
    assert.deepEqual([ports.detachedIndexes, ports.takeRecentlyDetached()], [[], []])
  })

  it('are no longer loose once attached to the next one', () => {
    ports.observe({ ...link(4, 'starling0'), removed: true })
    ports.observe({ ...link(3, 'a'), removed: true })
    ports.observeAll([link(5, 'b', 7), link(7, 'starling0')])
    assert.deepEqual(ports.detachedIndexes, [])
    ports.observe({ ...link(7, 'starling0'), removed: true })
    assert.deepEqual(ports.detachedIndexes, [5])
  })
})

const link = (ifindex: number, name: string, master = 0): LinkDetails => ({
  ifindex,
  name,
  up: true,
  carrier: true,
  removed: false,
  kind: name === 'starling0' ? 'bridge' : 'veth',
  master,
  mac: new Uint8Array(),
  alternativeNames: [],
  mtu: 1_500,
  udpPort: 0,
})
