import assert from 'node:assert/strict'
import { sign } from 'node:crypto'
import { describe, it } from 'node:test'
import { keyPairFromSeed } from '../../src/wire/signature.ts'
import { deriveWireguardKey, verifyWireguardKeyOwnership } from '../../src/wire/wireguard-key.ts'

const bytes = (fill: number) => new Uint8Array(32).fill(fill)
const owner = keyPairFromSeed(bytes(1))
const thief = keyPairFromSeed(bytes(2))
const { publicKeyWithProof } = deriveWireguardKey(bytes(3), owner.id)

describe('a WireGuard key', () => {
  it('is proven for its own node, whatever the secret', () => {
    for (let fill = 0; fill < 50; fill += 1)
      assert.ok(
        verifyWireguardKeyOwnership(
          deriveWireguardKey(bytes(fill), owner.id).publicKeyWithProof,
          owner.id,
        ),
      )
  })

  it('differs between nodes with a cloned secret', () => {
    assert.notEqual(
      deriveWireguardKey(bytes(3), thief.id).publicKeyWithProof.publicKey,
      publicKeyWithProof.publicKey,
    )
  })

  it("is not proven for another node by a copy, by that node's own proof, or by its signature", () => {
    assert.ok(verifyWireguardKeyOwnership(publicKeyWithProof, owner.id))
    assert.ok(!verifyWireguardKeyOwnership(publicKeyWithProof, thief.id))
    const signature = sign(
      null,
      Buffer.from(`starling wireguard key of ${thief.id}`),
      thief.privateKey,
    )
    const resigned = Buffer.concat([
      Buffer.from(publicKeyWithProof.proof, 'base64').subarray(0, 32),
      signature,
    ])
    const junk = [0, 1, 255].map((fill) => Buffer.alloc(96, fill))
    for (const proof of [
      deriveWireguardKey(bytes(4), thief.id).publicKeyWithProof.proof,
      ...[resigned, ...junk].map((one) => one.toString('base64')),
    ])
      assert.ok(!verifyWireguardKeyOwnership({ ...publicKeyWithProof, proof }, thief.id))
  })
})
