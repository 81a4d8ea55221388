/** Tests what the dialler concludes, and how much it starts, when this process or the other one is slow. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Connection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { Dialler, type DiallerDeps } from '../../../src/adapters/libp2p/dialler.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import { FakeClock } from './fake-clock.ts'

const peer = 'peer' as NodeId
const at = (port: number) => [multiaddr(`/ip4/127.0.0.1/tcp/${port}`)]

/** A dialler whose dials advance only when the test says so. */
function world() {
  const clock = new FakeClock()
  const dials: { begin(): void; accept(): void; finish(): void; signal?: AbortSignal }[] = []
  const dial: DiallerDeps['dial'] = (_addresses, { onProgress, signal }) =>
    new Promise((resolve, reject) => {
      signal?.addEventListener('abort', () => reject(signal.reason))
      dials.push({
        begin: () => onProgress({ type: 'tcp:open-connection' }),
        accept: () => onProgress({ type: 'upgrader:encrypt-outbound-connection' }),
        finish: () => resolve({ remotePeer: peer } as unknown as Connection),
        ...(signal && { signal }),
      })
    })
  const hungPeers = { openSentinel: () => undefined, checkStillHung: () => undefined }
  const dialler = new Dialler({
    clock,
    hungPeers,
    self: 'self' as NodeId,
    keyCount: () => 1,
    dial,
    awaitMembershipProof: async () => undefined,
  })
  return { clock, dials, dialler }
}

test('a host is silent if TCP gets no answer in time', async () => {
  const { clock, dials, dialler } = world()
  const answer = dialler.probe(peer, at(1), 1_200)
  dials[0]?.begin()
  await clock.advance(1_200)
  assert.deepEqual(await answer, { type: 'silent' })
})

test('the time before this process has asked is not silence', async () => {
  const { clock, dials, dialler } = world()
  const answer = dialler.probe(peer, at(1), 1_200)
  await clock.advance(2_000)
  dials[0]?.begin()
  await clock.advance(1_000)
  dials[0]?.accept()
  dials[0]?.finish()
  assert.deepEqual(await answer, { type: 'connected' })
})

test('an answer that is read right after the time limit counts', async () => {
  const { clock, dials, dialler } = world()
  const answer = dialler.probe(peer, at(1), 1_200)
  dials[0]?.begin()
  // The event loop reads sockets between its timers and its immediates.
  await clock.stall(1_199)
  setImmediate(() => setImmediate(() => dials[0]?.accept()))
  await clock.stall(1)
  dials[0]?.finish()
  assert.deepEqual(await answer, { type: 'connected' })
})

test('a probe ends without a verdict when the peer answers on its old connection', async () => {
  const { dials, dialler } = world()
  const answer = dialler.probe(peer, at(1), 1_200)
  dials[0]?.accept()
  dialler.handlePeerRecovered(peer)
  assert.deepEqual(await answer, { type: 'unknown' })
  assert.ok(dials[0]?.signal?.aborted)
})

test('16 dials run at a time, and two while handshakes are slow', async () => {
  const { clock, dials, dialler } = world()
  const finish = async (count: number) => {
    for (const dial of dials.splice(0, count)) dial.finish()
    await clock.advance(0)
  }
  for (let port = 1; port <= 60; port += 1) void dialler.dial(at(port))
  await clock.advance(0)
  assert.equal(dials.length, 16)
  dials[0]?.accept()
  await clock.advance(1_500)
  await finish(16)
  assert.equal(dials.length, 2)
  await clock.advance(10_000)
  await finish(1)
  assert.equal(dials.length, 16)
})
