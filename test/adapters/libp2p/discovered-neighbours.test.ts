/** Tests that nodes discovered on the LAN are dialled, and that their problems are reported. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parsePrefixOrThrow } from '../../core/fixtures.ts'
import { findFreePort } from '../free-port.ts'
import { keyPairsInIdOrder, startTestNode } from './test-nodes.ts'

const [first, second] = keyPairsInIdOrder(2) as [never, never]
const address = '127.0.0.1'

describe('a neighbour', () => {
  it('is dialled until it is connected', async (t) => {
    const port = await findFreePort()
    const one = await startTestNode(t, first)
    one.transport.setDiscoveredHosts([{ address, port }])
    const { report } = await one.waitForEvent('problem-reported')
    assert.deepEqual(
      [report.code, report.subject, report.heard],
      ['seed-unreachable', `127.0.0.1:${port} (heard on the LAN)`, true],
    )
    const other = await startTestNode(t, second, { port })
    await one.waitForConnect(other)
    await one.waitForEvent('problem-reported', (event) => !event.report.active)
  })

  it('outside dialNetworks is not dialled', async (t) => {
    const other = await startTestNode(t, second)
    const one = await startTestNode(t, first, { dialNetworks: [parsePrefixOrThrow('10.0.0.0/8')] })
    one.transport.setDiscoveredHosts([{ address, port: other.port }])
    const { report } = await one.waitForEvent('problem-reported')
    assert.equal(report.code, 'dial-forbidden')
    assert.deepEqual(other.eventsOfType('peer-connected'), [])
  })

  it('with another key is reported until nobody announces it any more', async (t) => {
    const other = await startTestNode(t, second, {
      clusterKeys: () => [new Uint8Array(32).fill(1)],
    })
    const one = await startTestNode(t, first, { clusterKeys: () => [new Uint8Array(32).fill(2)] })
    one.transport.setDiscoveredHosts([{ address, port: other.port }])
    const { report } = await one.waitForEvent('problem-reported', (event) => event.report.active)
    assert.deepEqual([report.code, report.heard], ['handshake-failed', true])
    one.transport.setDiscoveredHosts([])
    await one.waitForEvent('problem-reported', (event) => !event.report.active)
  })
})
