/** Tests the names that a host publishes for isolation. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toDnsNames } from '../../../../../../src/core/addresses/dns-names.ts'
import type { Lease } from '../../../../../../src/core/addresses/lease.ts'
import {
  parseProjectMember,
  serializeProjectMember,
} from '../../../../../../src/features/policy/core/identities/projects/member-list.ts'
import { parseAddressOrThrow } from '../../../../../core/fixtures.ts'

test("the name that Docker gives the driver does not count as another container's", () => {
  const lease = {
    address: parseAddressOrThrow('172.16.8.2'),
    attachment: { door: 'docker' },
    name: 'db-',
    naming: toDnsNames(['db-']),
  } as Lease
  const [member] = serializeProjectMember([lease]).map(parseProjectMember)
  assert.deepEqual([member?.exactNames, member?.dnsNames], [['db-'], ['db']])
})
