/** Tests the signed health reports. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type HealthReport, healthReportLimits } from '../../src/core/vocabulary/health.ts'
import { decodeEnvelope, encodeEnvelope } from '../../src/wire/body.ts'
import { createHealthReportCodec } from '../../src/wire/health.ts'
import { messageCatalogue } from '../all-features.ts'
import { makeRecord, testNode } from '../core/fixtures.ts'

const author = testNode(1)
const relay = testNode(2)
const written = createHealthReportCodec(author.keys, messageCatalogue.describe)
const { verify, sign } = createHealthReportCodec(relay.keys, messageCatalogue.describe)

const longest = '€'.repeat(healthReportLimits.textLength)
const report: HealthReport = {
  node: author.id,
  query: 'q'.repeat(32),
  convergence: {
    claimed: true,
    digestsEqual: false,
    kernelEqual: true,
    pathsTested: false,
    converged: false,
  },
  problems: Array.from({ length: healthReportLimits.problems }, () => ({
    code: 'c'.repeat(64),
    level: 'error',
    message: longest,
    fix: longest,
  })),
  problemCount: 9,
}

test('the longest report fits its limit, and arrives unchanged', () => {
  const envelope = written.sign(report)
  assert.ok(envelope.length <= healthReportLimits.reportBytes, `${envelope.length} bytes`)
  assert.deepEqual(verify(envelope), report)
})

test("a relay can neither change a report nor write one in another node's name", () => {
  const forged = decodeEnvelope(sign({ ...report, problems: [], problemCount: 0 }))
  const genuine = decodeEnvelope(written.sign(report))
  assert.equal(verify(encodeEnvelope(forged))?.node, relay.id)
  assert.equal(verify(encodeEnvelope({ ...forged, publicKey: genuine.publicKey })), undefined)
  assert.equal(verify(encodeEnvelope({ ...genuine, payload: forged.payload })), undefined)
})

test('a signed record and random bytes are no reports', () => {
  assert.equal(verify(author.signer(makeRecord(author)).envelope), undefined)
  assert.equal(verify(new Uint8Array([0x93, 1, 2])), undefined)
})
