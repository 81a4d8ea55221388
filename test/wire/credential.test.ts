/** Tests what an operator signs, as bytes and as text. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Certificate } from '../../src/core/admission/credential.ts'
import {
  createCredentialVerifier,
  createJoinToken,
  formatCredential,
  formatJoinToken,
  formatOperatorKey,
  matchesNamePattern,
  parseCredentials,
  parseJoinToken,
  parseOperatorKey,
  signCertificate,
  signCertificateWithJoinToken,
  signRevocation,
} from '../../src/wire/credential.ts'
import { pack } from '../../src/wire/packing.ts'
import { isPrintable } from '../../src/wire/shape.ts'
import {
  certificateContentFor,
  certificateFor,
  certificateFromToken,
  makeJoinToken,
  makeRevocation,
  operatorKeyPair,
  untrustedOperatorKeyPair,
  verifyTestCredential,
} from '../core/admission/operator.ts'
import { anyPrefix } from '../core/arbitraries.ts'
import { parsePrefixOrThrow, testClusterName, testNode } from '../core/fixtures.ts'
import { fc } from '../seed.ts'
import { signedEnvelope } from './signed.ts'

const a = testNode(1)

function certificateIn(bytes: Uint8Array): Certificate {
  const credential = verifyTestCredential(bytes)
  assert.ok(typeof credential === 'object' && credential.kind === 'certificate', String(credential))
  return credential
}

const word = fc.string({ unit: 'grapheme', maxLength: 20 }).filter(isPrintable)

describe('a certificate', () => {
  it('contains what was signed', () => {
    fc.assert(
      fc.property(
        word,
        word,
        fc.nat(),
        fc.array(anyPrefix, { maxLength: 32 }),
        fc.option(fc.nat(), { nil: undefined }),
        (name, of, serial, announce, notAfterMs) => {
          const content = certificateContentFor(a, {
            name,
            cluster: of,
            serial,
            announce,
            notAfterMs,
          })
          const {
            bytes: _,
            hash: __,
            ...rest
          } = certificateIn(signCertificate(content, operatorKeyPair)) as Certificate & {
            bytes: unknown
            hash: unknown
          }
          assert.deepEqual(rest, { kind: 'certificate', token: undefined, ...content })
        },
      ),
    )
  })

  it('fits with all that it may contain', () => {
    const announce = Array.from({ length: 32 }, (_, index) =>
      parsePrefixOrThrow(`fd00:1111:2222:3333:4444:5555:6666:${(4096 + index).toString(16)}/128`),
    )
    const pinned = [
      parsePrefixOrThrow('172.16.252.0/22'),
      parsePrefixOrThrow('fd00:1111:2222:3333::/64'),
    ]
    const bytes = certificateFor(a, { name: 'n'.repeat(64), announce, pinned, notAfterMs: 2 ** 50 })
    assert.equal(certificateIn(bytes).announce.length, 32)
  })

  it('with any bit changed is invalid', () => {
    const bytes = certificateFor(a, { pinned: [parsePrefixOrThrow('172.16.4.0/22')] })
    for (let index = 0; index < bytes.length; index += 1) {
      const copy = new Uint8Array(bytes)
      copy[index] = (copy[index] ?? 0) ^ (1 << (index % 8))
      assert.equal(typeof verifyTestCredential(copy), 'string', `byte ${index}`)
    }
  })

  it('of another operator, or signed by a node, is invalid in this cluster', () => {
    assert.equal(
      verifyTestCredential(certificateFor(a, {}, untrustedOperatorKeyPair)),
      'foreign-operator',
    )
    assert.equal(verifyTestCredential(certificateFor(a, {}, a.keys)), 'foreign-operator')
    const both = createCredentialVerifier([
      operatorKeyPair.publicKey,
      untrustedOperatorKeyPair.publicKey,
    ])
    assert.equal(
      typeof both(certificateFor(a, {}, untrustedOperatorKeyPair)),
      'object',
      'one of several',
    )
  })

  it('is read in only one form', () => {
    const payload = pack([
      'certificate',
      1,
      testClusterName,
      1,
      a.id,
      a.name,
      [],
      [],
      undefined,
      null,
    ])
    assert.equal(
      verifyTestCredential(signedEnvelope({ ...a, keys: operatorKeyPair }, payload)),
      'malformed',
    )
    const longer = pack([
      'certificate',
      1,
      testClusterName,
      1,
      a.id,
      a.name,
      [],
      [],
      null,
      null,
      'more',
    ])
    assert.equal(
      verifyTestCredential(signedEnvelope({ ...a, keys: operatorKeyPair }, longer)),
      'malformed',
    )
  })

  it('pins at most one subnet of each family', () => {
    const pinned = [parsePrefixOrThrow('172.16.4.0/22'), parsePrefixOrThrow('172.16.8.0/22')]
    assert.equal(verifyTestCredential(certificateFor(a, { pinned })), 'malformed')
  })
})

describe('the reader of certificates, revocations and tokens', () => {
  it('never throws', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 4_000 }), (bytes) => {
        assert.equal(typeof verifyTestCredential(bytes), 'string')
        parseCredentials(Buffer.from(bytes).toString('latin1'))
        parseJoinToken(Buffer.from(bytes).toString('latin1'))
        parseOperatorKey(Buffer.from(bytes).toString('latin1'))
      }),
    )
  })

  it('never throws on signed contents, whatever they are', () => {
    fc.assert(
      fc.property(fc.anything(), (anything) => {
        let payload: Uint8Array
        try {
          payload = pack(anything)
        } catch {
          // Some values cannot be packed.
          return
        }
        assert.ok(
          typeof verifyTestCredential(signedEnvelope({ ...a, keys: operatorKeyPair }, payload)) ===
            'string',
        )
      }),
    )
  })

  it('distinguishes a revocation from a certificate', () => {
    const credential = verifyTestCredential(makeRevocation(a, 7))
    assert.ok(typeof credential === 'object' && credential.kind === 'revocation')
    assert.deepEqual(
      [credential.subject, credential.serial, credential.cluster],
      [a.id, 7, testClusterName],
    )
    assert.equal(
      verifyTestCredential(makeRevocation(a, 7, untrustedOperatorKeyPair)),
      'foreign-operator',
    )
  })
})

describe('a join token', () => {
  it('creates a certificate for the node that has it', () => {
    const token = makeJoinToken(3, { names: 'node-*', notAfterMs: 1_000 })
    const certificate = certificateIn(certificateFromToken(token, a))
    assert.deepEqual(
      [certificate.node, certificate.name, certificate.notAfterMs, certificate.token],
      [a.id, a.name, 1_000, token.keys.id],
    )
    assert.deepEqual(
      certificateFromToken(token, a),
      certificateFromToken(token, a),
      'always the same one',
    )
  })

  it('gives no more than the operator put into it', () => {
    const token = makeJoinToken(3, { names: 'h*', notAfterMs: 1_000 })
    assert.equal(verifyTestCredential(certificateFromToken(token, a)), 'forged', 'another name')
    const named = { ...a, name: 'h1' }
    assert.equal(typeof verifyTestCredential(certificateFromToken(token, named)), 'object')
    for (const grant of [
      { ...token.grant, serial: 2 },
      { ...token.grant, notAfterMs: undefined },
      { ...token.grant, notAfterMs: 9_000 },
      { ...token.grant, cluster: 'other' },
    ]) {
      assert.equal(
        verifyTestCredential(signCertificateWithJoinToken({ ...token, grant }, a.id, 'h1')),
        'forged',
      )
    }
    const payload = pack([
      ...['certificate', 1, testClusterName, 1, a.id, 'h1'],
      ...[['172.16.4.0/22'], ['10.0.0.0/8'], 1_000, token.bytes],
    ])
    assert.equal(
      verifyTestCredential(signedEnvelope({ ...a, keys: token.keys }, payload)),
      'forged',
      'prefixes',
    )
  })

  it('of another operator, or one created by a member, admits nobody', () => {
    const grant = { cluster: testClusterName, serial: 1, names: '*', notAfterMs: undefined }
    for (const signer of [untrustedOperatorKeyPair, a.keys]) {
      const token = createJoinToken(grant, signer, new Uint8Array(32).fill(4))
      assert.equal(verifyTestCredential(certificateFromToken(token, a)), 'foreign-operator')
    }
    const real = makeJoinToken(5)
    const stolen = { ...real, keys: makeJoinToken(6).keys }
    assert.equal(verifyTestCredential(certificateFromToken(stolen, a)), 'forged', 'without its key')
  })

  it('cannot sign revocations or further tokens', () => {
    const { keys } = makeJoinToken(3)
    assert.equal(
      verifyTestCredential(
        signRevocation({ cluster: testClusterName, serial: 9, subject: a.id }, keys),
      ),
      'foreign-operator',
    )
    const grant = { cluster: testClusterName, serial: 1, names: '*', notAfterMs: undefined }
    const child = createJoinToken(grant, keys, new Uint8Array(32).fill(9))
    assert.equal(verifyTestCredential(certificateFromToken(child, a)), 'foreign-operator')
  })
})

describe('the text form', () => {
  it('of certificates, tokens and keys is read as it was written', () => {
    const credentials = [certificateFor(a), makeRevocation(a)]
    const written = ['# for people', ...credentials.map(formatCredential), ''].join('\n')
    assert.deepEqual(parseCredentials(written), credentials)
    assert.equal(parseCredentials(`${written}\nsomething else`), undefined)
    const token = makeJoinToken(3)
    const parsed = parseJoinToken(`${formatJoinToken(token)}\n`)
    assert.deepEqual(parsed?.grant, token.grant)
    assert.deepEqual(parsed?.bytes, token.bytes)
    assert.equal(parsed?.keys.id, token.keys.id)
    assert.deepEqual(
      parseOperatorKey(formatOperatorKey(operatorKeyPair.publicKey)),
      operatorKeyPair.publicKey,
    )
    for (const wrong of [
      '',
      'starling-operator:',
      `${formatOperatorKey(operatorKeyPair.publicKey)}A`,
    ]) {
      assert.equal(parseOperatorKey(wrong), undefined)
    }
  })

  it('of a token with the wrong key is invalid', () => {
    const mixed = { ...makeJoinToken(3), keys: makeJoinToken(4).keys }
    assert.equal(parseJoinToken(formatJoinToken(mixed)), undefined)
  })
})

it('matches names with a pattern as documented', () => {
  for (const [name, pattern, expected] of [
    ['h7', 'h7', true],
    ['h7', 'h*', true],
    ['h7', '*', true],
    ['h7', '*7', true],
    ['rack-1-h7', 'rack-*-h*', true],
    ['h7', 'h', false],
    ['h7', 'g*', false],
    ['h', 'h*h', false],
    ['hh', 'h*h', true],
    ['ab', '*ba*', false],
    ['', '*', true],
  ] as const) {
    assert.equal(matchesNamePattern(name, pattern), expected, `${name} ${pattern}`)
  }
  const slow = 'a'.repeat(64)
  assert.equal(matchesNamePattern(slow, `${'*a'.repeat(31)}*b`), false)
})
