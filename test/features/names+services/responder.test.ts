/** Tests the answers for the names of services. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addressOf } from '../../core/specimens.ts'
import { noContainers, serve } from '../names/serve.ts'
import { addressIn, createPart, run } from '../services/core/hosts.ts'

const full = (name: string): string => `${name}.starling.internal`

test("a service's name gives its address, in its project even before the asker's other networks", async () => {
  const onOwnNetwork = {
    leased: undefined,
    resolve: (name: string) => (name === 'api' ? [addressOf('192.0.2.3')] : []),
  }
  const docker = { ...noContainers, at: () => onOwnNetwork }
  const { ask, containerOf, table, host } = serve('172.20.0.2 api api.shop', docker, [createPart])
  const own = run(table, host, 'api.shop')
  const address = addressIn(host, 'api.shop') ?? ''
  const [shop, blog] = [{ from: containerOf('shop') }, { from: containerOf('blog') }]
  for (const name of ['api', full('api'), full('API.shop')])
    assert.deepEqual(await ask(name, 'A', shop), [address])
  assert.deepEqual(await ask(full('api.shop'), 'A', blog), [address])
  assert.deepEqual(await ask('api', 'A', blog), ['192.0.2.3'])
  assert.match(`${await ask(full('api.shop'), 'AAAA')}`, /^fd00:10:ff:ffff::\w+$/)
  assert.deepEqual(await ask(full('shop-api-1')), [own.address.split(' ')[0]])
  assert.deepEqual(await ask(`${address.split('.').reverse().join('.')}.in-addr.arpa`, 'PTR'), [
    full('api.shop'),
  ])
  own.stop()
  assert.deepEqual(await ask('api', 'A', shop), [address])
})
