/** Checks that keys, ids and signatures match those of libp2p. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import { encodeEntryBody } from '../../src/wire/body.ts'
import { createEntrySigner, keyPairFromSeed, nodeIdOf } from '../../src/wire/signature.ts'
import { SignerIdentity, verifySignature } from '../../src/wire/signer-identity.ts'
import { makeRecord, testNode } from '../core/fixtures.ts'
import { fc } from '../seed.ts'

const seed = fc.uint8Array({ minLength: 32, maxLength: 32 })

describe('a key pair from a seed', () => {
  it('has the peer id and the public key that libp2p derives', async () => {
    await fc.assert(
      fc.asyncProperty(seed, async (bytes) => {
        const ours = keyPairFromSeed(bytes)
        const theirs = await generateKeyPairFromSeed('Ed25519', bytes)
        // An Ed25519 key prints as the peer id that contains it.
        assert.equal(ours.id, theirs.publicKey.toString())
        assert.deepEqual(ours.publicKey, new Uint8Array(theirs.publicKey.raw))
        assert.deepEqual(ours.seed, bytes)
      }),
      { numRuns: 30 },
    )
  })

  it('signs for libp2p to verify, and verifies what libp2p signed', async () => {
    await fc.assert(
      fc.asyncProperty(seed, fc.uint8Array({ maxLength: 100 }), async (bytes, payload) => {
        const ours = keyPairFromSeed(bytes)
        const theirs = await generateKeyPairFromSeed('Ed25519', bytes)
        const signature = await theirs.sign(payload)
        assert.ok(verifySignature(payload, new SignerIdentity(ours.publicKey), signature))
        const other = new Uint8Array([...payload, 0])
        assert.ok(!verifySignature(other, new SignerIdentity(ours.publicKey), signature))
      }),
      { numRuns: 20 },
    )
  })

  it('seals with a signature that libp2p accepts', async () => {
    const node = testNode(1)
    const record = makeRecord(node)
    const { envelope } = createEntrySigner(node.keys)(record)
    const theirs = await generateKeyPairFromSeed('Ed25519', node.keys.seed)
    const payload = encodeEntryBody(record)
    const signature = envelope.subarray(envelope.length - 64)
    assert.ok(await theirs.publicKey.verify(payload, signature))
  })

  it('has an id that determines its order among nodes', () => {
    assert.equal(nodeIdOf(testNode(1).keys.publicKey), testNode(1).id)
    assert.match(testNode(1).id, /^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/)
  })
})
