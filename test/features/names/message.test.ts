/** Compares our way of reading a query with the library's way of writing it. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import packet, { type Answer } from 'dns-packet'
import { decodeQuery } from '../../../src/features/names/message.ts'
import { fc } from '../../seed.ts'

const label = fc.string({ unit: fc.constantFrom(...'aZ0-_ ü'), minLength: 1, maxLength: 20 })
const question = fc.record({
  name: fc.array(label, { maxLength: 5 }).map((labels) => labels.join('.') || '.'),
  type: fc.constantFrom('A', 'AAAA', 'MX'),
  class: fc.constantFrom('IN', 'CH'),
})
const edns = fc.record({
  udpBytes: fc.integer({ min: 1, max: 65_535 }),
  flags: fc.constantFrom(0, packet.DNSSEC_OK),
})

it('reads every query as the library wrote it', () => {
  fc.assert(
    fc.property(question, fc.option(edns, { nil: undefined }), (asked, opt) => {
      const record = { type: 'OPT', name: '.', udpPayloadSize: opt?.udpBytes, flags: opt?.flags }
      const query = decodeQuery(
        packet.encode({ questions: [asked], additionals: opt ? [record as Answer] : [] }),
      )
      assert.ok(!Buffer.isBuffer(query))
      assert.deepEqual(
        [query.name || '.', query.type, query.isInternetClass, query.edns],
        [asked.name, asked.type, asked.class === 'IN', opt && { ...opt }],
      )
    }),
    { numRuns: 1_000 },
  )
})
