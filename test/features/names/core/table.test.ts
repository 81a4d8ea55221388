/** Tests what the table for DNS costs other packets. ../e2e/names.test.ts sends real ones through it. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dnsRedirectTable } from '../../../../src/features/names/core/table.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../../core/fixtures.ts'
import { findExpensiveRules } from '../../../core/kernel/costly-rules.ts'

const contents = dnsRedirectTable.contents({
  subnets: ['172.16.0.0/22', 'fd00:10::/64'].map(parsePrefixOrThrow),
  bridge: 'starling0',
  listeners: ['169.254.83.53', 'fd53:83::53'].map(parseAddressOrThrow),
})

test('a packet that is not DNS costs only comparisons', () => {
  const filterRules = contents.chains.flatMap(({ base, rules }) =>
    base?.includes('filter') ? rules : [],
  )
  assert.ok(filterRules.length >= 2, 'each hook has a rule')
  assert.deepEqual(findExpensiveRules(contents), [])
})

test('a packet passes one filter chain at each of two hooks', () => {
  const hooks = contents.chains.flatMap(
    ({ base = '' }) => /filter hook (\w+)/.exec(base)?.[1] ?? [],
  )
  assert.deepEqual(hooks.sort(), ['input', 'output'])
})
