/** Tests the rule that turns what runtimes call their containers into DNS names. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import {
  clusterDomain,
  containerDnsNames,
  toDnsNames,
} from '../../../src/core/addresses/dns-names.ts'
import { userDefinedAliases } from '../../../src/core/addresses/workload.ts'
import { fc } from '../../seed.ts'

for (const [text, name] of [
  ['Web', 'web'],
  ['shop_db_1', 'shop_db_1'],
  ['api.v2', 'api.v2'],
  ['batch/dispatch-17', 'batch-dispatch-17'],
  [' Köln  2! ', 'k-ln-2'],
  ['-a--b-..c.', 'a--b.c'],
  ['x'.repeat(70), 'x'.repeat(63)],
  [`${'x'.repeat(62)}-y`, 'x'.repeat(62)],
  ['東京', undefined],
  ['a.'.repeat(101), undefined],
] as const) {
  it(`${JSON.stringify(text.slice(0, 20))} becomes ${name?.slice(0, 20) ?? 'no name'}`, () => {
    assert.equal(toDnsNames([text])?.names[0], name)
  })
}

it('any text gives a name that fits into DNS and into a list, and stays as it is', () => {
  fc.assert(
    fc.property(fc.array(fc.string({ unit: 'binary-ascii', size: 'large' })), (texts) => {
      const naming = toDnsNames(texts, texts[0])
      for (const name of naming?.names ?? []) {
        assert.match(name, /^[\w-]{1,63}(\.[\w-]{1,63})*$/)
        assert.ok(`${name}.${clusterDomain}`.length <= 253)
      }
      if (naming) assert.deepEqual(toDnsNames(naming.names, naming.project), naming)
    }),
  )
})

it('aliases belong to the project, and the short id is no name', () => {
  const aliases = ['shop-db-1', 'db', 'SQL', '4f2a9c001122', '???']
  const naming = (name: string, given: readonly string[], project: string) =>
    containerDnsNames({
      name,
      project,
      aliases: userDefinedAliases(given, { id: '4f2a9c0011223344', name, project }),
    })
  assert.deepEqual(naming('shop-db-1', aliases, 'shop'), {
    names: ['shop-db-1', 'db.shop', 'sql.shop'],
    project: 'shop',
  })
  assert.deepEqual(naming('db', ['db'], 'shop')?.names, ['db', 'db.shop'])
  assert.deepEqual(naming('shop-db-1', aliases, '')?.names, ['shop-db-1', 'db', 'sql'])
})
