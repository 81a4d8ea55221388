/** Tests connections between nodes that need a certificate. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { HandshakeCredentials } from '../../../src/adapters/libp2p/encrypters.ts'
import { keyPairsInIdOrder, publishUntilGossipArrives, startTestNode } from './test-nodes.ts'

const pass = new Uint8Array([1, 2, 3])

const credentials = (
  own: Uint8Array | undefined,
  required: boolean,
  more: Partial<HandshakeCredentials> = {},
): { credentials: HandshakeCredentials } => ({
  credentials: {
    required,
    ownCertificate: () => own,
    refusalReason: (_peer, shown) =>
      !required || Buffer.compare(shown, pass) === 0 ? undefined : 'it has no certificate',
    ...more,
  },
})

const [low, high] = keyPairsInIdOrder(2) as [
  ReturnType<typeof keyPairsInIdOrder>[0],
  ReturnType<typeof keyPairsInIdOrder>[0],
]

describe('a node that needs certificates', () => {
  it('connects to a node that has one, and both exchange records', async (t) => {
    const b = await startTestNode(t, high, credentials(pass, true))
    const a = await startTestNode(t, low, {
      ...credentials(pass, true),
      seeds: [`127.0.0.1:${b.port}`],
    })
    await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
    await publishUntilGossipArrives(a, b)
    for (const each of [a, b])
      assert.deepEqual(each.eventsOfType('peer-connected')[0]?.certificate, pass)
  })

  for (const [who, dials] of [
    ['that comes to it', false],
    ['that it comes to', true],
  ] as const) {
    it(`connects to one ${who}, and needs none itself if the other has one`, async (t) => {
      const b = await startTestNode(t, high, credentials(pass, !dials))
      const a = await startTestNode(t, low, {
        ...credentials(pass, dials),
        seeds: [`127.0.0.1:${b.port}`],
      })
      await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
    })
  }

  it('refuses a node without one, says why, and exchanges nothing', async (t) => {
    const b = await startTestNode(t, high, credentials(pass, true))
    const a = await startTestNode(t, low, {
      ...credentials(undefined, false),
      seeds: [`127.0.0.1:${b.port}`],
    })
    const { report } = await a.waitForEvent('problem-reported')
    assert.deepEqual([report.code, report.reason], ['not-admitted', 'it has no certificate'])
    const refused = await b.waitForEvent('peer-refused')
    assert.equal(refused.peer, a.id)
    assert.match(refused.address, /^127\.0\.0\.1:[0-9]+$/)
    assert.equal(refused.certificate.length, 0)
    assert.deepEqual([...a.eventsOfType('peer-connected'), ...b.eventsOfType('peer-connected')], [])
  })

  it('refuses a node that does not know certificates', async (t) => {
    const b = await startTestNode(t, high, credentials(pass, true))
    const a = await startTestNode(t, low, { seeds: [`127.0.0.1:${b.port}`] })
    await a.waitForEvent('problem-reported')
    assert.deepEqual([...a.eventsOfType('peer-connected'), ...b.eventsOfType('peer-connected')], [])
  })

  it('accepts a node that gets its certificate later', async (t) => {
    let own: Uint8Array | undefined
    const b = await startTestNode(t, high, credentials(pass, true))
    const a = await startTestNode(t, low, {
      ...credentials(undefined, true, { ownCertificate: () => own }),
      seeds: [`127.0.0.1:${b.port}`],
    })
    await b.waitForEvent('peer-refused')
    own = pass
    await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
  })

  it('disconnects a node that is no longer admitted', async (t) => {
    let admits = true
    const refusalReason = () => (admits ? undefined : 'the operator revoked it')
    const b = await startTestNode(t, high, credentials(pass, true, { refusalReason }))
    const a = await startTestNode(t, low, {
      ...credentials(pass, true),
      seeds: [`127.0.0.1:${b.port}`],
    })
    await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
    admits = false
    b.transport.disconnect(a.id)
    await Promise.all([a.waitForDisconnect(b), b.waitForDisconnect(a)])
    await b.waitForEvent('peer-refused')
    assert.equal(b.eventsOfType('peer-connected').length, 1)
  })
})
